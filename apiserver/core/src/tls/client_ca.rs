//! The CA bundle that verifies client certificates.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwapOption;
use kuorum_certificates::{Purpose, Roots};
use rustls_pki_types::CertificateDer;

use super::{TlsError, read};

/// A CA bundle file, reloaded when it changes.
pub struct ClientCa {
    file: Option<PathBuf>,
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
        let ca = ClientCa { file: file.map(Path::to_owned), current: ArcSwapOption::empty() };
        ca.reload(|_| Ok(()))?;
        Ok(ca)
    }

    /// Uses the file's content if it has changed and `check` accepts it, and then returns the path. The content is
    /// compared, because two CAs often have the same length, and a copy may keep the time.
    pub fn reload(&self, check: impl FnOnce(&Roots) -> Result<(), TlsError>) -> Result<Option<&Path>, TlsError> {
        static GENERATIONS: AtomicU64 = AtomicU64::new(1);
        let Some(path) = &self.file else { return Ok(None) };
        let pem = read(path)?;
        if self.current.load().as_ref().is_some_and(|bundle| bundle.pem == pem) {
            return Ok(None);
        }
        let roots = Roots::from_pem(&pem).map_err(|source| TlsError::BadCa { path: path.clone(), source })?;
        check(&roots)?;
        let generation = GENERATIONS.fetch_add(1, Ordering::Relaxed);
        self.current.store(Some(Arc::new(Bundle { pem, roots: Arc::new(roots), generation })));
        Ok(Some(path))
    }

    pub fn file(&self) -> Option<&Path> {
        self.file.as_deref()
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

    /// Verifies a client certificate at `now`, and returns when its chain expires. Both are Unix times in seconds.
    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: i64,
    ) -> Result<i64, String> {
        let current = self.current.load();
        let bundle = current.as_ref().ok_or("no client CA is configured")?;
        bundle.roots.verify(leaf, intermediates, Purpose::Client, now).map_err(|error| error.to_string())
    }

    /// Returns the CA certificates, if any.
    pub fn roots(&self) -> Option<Arc<Roots>> {
        self.current.load().as_ref().map(|bundle| bundle.roots.clone())
    }
}
