//! The CA bundle that verifies client certificates.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwapOption;
use kuorum_certificates::{Purpose, Roots};
use rustls_pki_types::CertificateDer;

use super::{RELOAD_INTERVAL, TlsError, read};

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
        if let Some(path) = file {
            ca.replace(path, read(path)?)?;
        }
        Ok(ca)
    }

    fn replace(&self, path: &Path, pem: Vec<u8>) -> Result<(), TlsError> {
        static GENERATIONS: AtomicU64 = AtomicU64::new(1);
        let roots = Roots::from_pem(&pem).map_err(|source| TlsError::BadCa { path: path.to_owned(), source })?;
        let generation = GENERATIONS.fetch_add(1, Ordering::Relaxed);
        self.current.store(Some(Arc::new(Bundle { pem, roots: Arc::new(roots), generation })));
        Ok(())
    }

    /// Reloads the file whenever its content changes. Two CAs often have the same length, and a copy may keep the time.
    pub async fn watch_file(&self) {
        let Some(path) = &self.file else { return std::future::pending().await };
        let mut last = self.pem();
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let content = read(path);
            if content.as_ref().ok() == last.as_ref() {
                continue;
            }
            last = content.as_ref().ok().cloned();
            match content.and_then(|pem| self.replace(path, pem)) {
                Ok(()) => tracing::info!(path = %path.display(), "client CA reloaded"),
                Err(error) => tracing::error!(%error, "client CA failed to reload; keeping the old one"),
            }
        }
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
