//! The CA bundle that verifies client certificates.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwapOption;
use kuorum_certificates::{Purpose, Roots, VerifiedPath};
use kuorum_platform::reloading::{Contents, WatchedFiles};
use kuorum_tls::pem_text;
use rustls_pki_types::CertificateDer;

use super::TlsError;

/// A CA bundle file, reloaded when it changes.
pub struct ClientCa {
    path: PathBuf,
    pub(crate) file: WatchedFiles,
    current: ArcSwapOption<Bundle>,
}

struct Bundle {
    pem: Vec<u8>,
    roots: Arc<Roots>,
    /// Unique among the bundles of this process.
    generation: u64,
}

impl ClientCa {
    /// Loads the file. Without a file, no certificate is accepted.
    pub fn load(file: Option<&Path>) -> Result<Self, TlsError> {
        let ca = ClientCa {
            path: file.map(Path::to_owned).unwrap_or_default(),
            file: WatchedFiles::new("client CA", file),
            current: ArcSwapOption::empty(),
        };
        if file.is_some() {
            ca.apply(&ca.file.contents(), |_| Ok(()))?;
        }
        Ok(ca)
    }

    /// Uses a content of the file, if `check` accepts it.
    pub(crate) fn apply(
        &self,
        contents: &Contents,
        check: impl FnOnce(&Roots) -> Result<(), TlsError>,
    ) -> Result<(), TlsError> {
        static GENERATIONS: AtomicU64 = AtomicU64::new(1);

        let pem = pem_text(contents.single()?).into_owned();
        let roots = Roots::from_pem(&pem).map_err(|source| TlsError::BadCa { path: self.path.clone(), source })?;
        check(&roots)?;

        let generation = GENERATIONS.fetch_add(1, Ordering::Relaxed);
        self.current
            .store(Some(Arc::new(Bundle { pem, roots: Arc::new(roots), generation })));
        Ok(())
    }

    /// Returns the content of the file that is in use.
    pub fn pem(&self) -> Option<Vec<u8>> {
        self.current.load().as_ref().map(|bundle| bundle.pem.clone())
    }

    /// Returns a number that changes on every reload, or 0 if there is no CA.
    pub fn generation(&self) -> u64 {
        self.current.load().as_ref().map_or(0, |bundle| bundle.generation)
    }

    /// Whether a CA is configured.
    pub fn is_set(&self) -> bool {
        self.current.load().is_some()
    }

    /// Verifies a client certificate at the Unix time `now`.
    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: i64,
    ) -> Result<VerifiedPath, String> {
        let current = self.current.load();
        let bundle = current.as_ref().ok_or("no client CA is configured")?;
        bundle
            .roots
            .verify(leaf, intermediates, Purpose::Client, now)
            .map_err(|error| error.to_string())
    }

    /// Returns the CA certificates, if any.
    pub fn roots(&self) -> Option<Arc<Roots>> {
        self.current.load().as_ref().map(|bundle| bundle.roots.clone())
    }
}
