//! The CA bundle and client certificate of an outbound client, reloaded when their files change.

use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use kuorum_certificates::{Identity, Roots};
use kuorum_schema::text::to_utf8_bytes;
use parking_lot::Mutex;

use super::tls::TrustError;

/// The minimum interval between checks of the files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// PEM data, either inline in a configuration or in a file that may be rotated.
#[derive(Clone)]
pub enum Pem {
    Text(Vec<u8>),
    File(PathBuf),
}

impl std::fmt::Debug for Pem {
    /// Omits the text, which may be a private key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Pem::Text(_) => f.write_str("Text(…)"),
            Pem::File(path) => f.debug_tuple("File").field(path).finish(),
        }
    }
}

impl Pem {
    pub fn read(&self) -> Result<Cow<'_, [u8]>, TrustError> {
        match self {
            Pem::Text(text) => Ok(Cow::Borrowed(text)),
            Pem::File(path) => {
                let read = std::fs::read(path);
                let read = read.map_err(|source| TrustError::Unreadable { path: path.clone(), source })?;
                Ok(Cow::Owned(to_utf8_bytes(&read).into_owned()))
            }
        }
    }

    /// Returns the file's modification time and size, which are used to detect changes.
    fn stamp(&self) -> Option<(SystemTime, u64)> {
        let Pem::File(path) = self else { return None };
        let metadata = std::fs::metadata(path).ok()?;
        Some((metadata.modified().ok()?, metadata.len()))
    }
}

/// The source of the CA bundle and the client certificate.
#[derive(Clone, Debug)]
pub enum TrustSource {
    /// Fixed for the lifetime of the client. Without roots, server certificates are not verified.
    Fixed(Option<Arc<Roots>>),
    /// A CA bundle (the system's CAs if unset), and a client certificate chain with its key.
    Pem { ca: Option<Pem>, identity: Option<(Pem, Pem)>, skip_verify: bool },
}

/// The loaded CAs and client certificate.
#[derive(Debug)]
pub struct Trust {
    pub roots: Option<Arc<Roots>>,
    pub identity: Option<Identity>,
}

impl TrustSource {
    fn read(&self) -> Result<Trust, TrustError> {
        let (ca, identity, skip_verify) = match self {
            TrustSource::Fixed(roots) => return Ok(Trust { roots: roots.clone(), identity: None }),
            TrustSource::Pem { ca, identity, skip_verify } => (ca, identity, skip_verify),
        };
        let roots = match ca {
            _ if *skip_verify => None,
            Some(pem) => Some(Arc::new(Roots::from_pem_lossy(&pem.read()?)?)),
            None => Some(Roots::system()),
        };
        let identity = match identity {
            Some((chain, key)) => Some(kuorum_certificates::identity(&chain.read()?, &key.read()?)?),
            None => None,
        };
        Ok(Trust { roots, identity })
    }

    fn stamps(&self) -> Vec<Option<(SystemTime, u64)>> {
        let TrustSource::Pem { ca, identity, .. } = self else { return Vec::new() };
        let identity = identity.iter().flat_map(|(chain, key)| [chain, key]);
        ca.iter().chain(identity).map(Pem::stamp).collect()
    }
}

/// Caches the certificates of a source and reloads them when the files change.
pub struct TrustReloader {
    source: TrustSource,
    last: Mutex<LoadedTrust>,
}

struct LoadedTrust {
    trust: Arc<Trust>,
    stamps: Vec<Option<(SystemTime, u64)>>,
    checked_at: Instant,
}

impl TrustReloader {
    pub fn new(source: TrustSource) -> Result<Self, TrustError> {
        let stamps = source.stamps();
        let trust = Arc::new(source.read()?);
        Ok(TrustReloader { source, last: Mutex::new(LoadedTrust { trust, stamps, checked_at: Instant::now() }) })
    }

    /// Returns the current certificates. If a reload fails, for example in the middle of a rotation, the error is
    /// logged and the old certificates are kept.
    pub fn current(&self) -> Arc<Trust> {
        self.reload_if_older_than(RELOAD_INTERVAL)
    }

    fn reload_if_older_than(&self, interval: Duration) -> Arc<Trust> {
        let mut last = self.last.lock();
        if last.checked_at.elapsed() < interval {
            return last.trust.clone();
        }
        last.checked_at = Instant::now();
        let stamps = self.source.stamps();
        if stamps != last.stamps {
            match self.source.read() {
                Ok(trust) => last.trust = Arc::new(trust),
                Err(error) => {
                    tracing::error!(%error, "webhook client certificates failed to reload; keeping the old ones")
                }
            }
            last.stamps = stamps;
        }
        last.trust.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotated_files_are_reloaded() {
        let dir = tempfile::tempdir().unwrap();
        let generate = || rcgen::generate_simple_self_signed(vec!["a".to_owned()]).unwrap();
        let [ca, cert, key] = ["ca", "cert", "key"].map(|name| dir.path().join(name));
        let write = |certified: &rcgen::CertifiedKey<rcgen::KeyPair>, pad: usize| {
            std::fs::write(&ca, certified.cert.pem()).unwrap();
            std::fs::write(&cert, certified.cert.pem()).unwrap();
            // Modification times may be equal, so the sizes must differ.
            std::fs::write(&key, certified.signing_key.serialize_pem() + &"\n".repeat(pad)).unwrap();
        };
        let file = |path: &PathBuf| Pem::File(path.clone());
        let source =
            TrustSource::Pem { ca: Some(file(&ca)), identity: Some((file(&cert), file(&key))), skip_verify: false };
        assert!(TrustReloader::new(source.clone()).is_err());
        write(&generate(), 1);
        let reloader = TrustReloader::new(source).unwrap();
        let first = reloader.reload_if_older_than(Duration::ZERO);
        assert!(Arc::ptr_eq(&first, &reloader.reload_if_older_than(Duration::ZERO)));
        let new = generate();
        write(&new, 200);
        assert!(Arc::ptr_eq(&first, &reloader.current()), "no reload within the interval");
        let renewed = reloader.reload_if_older_than(Duration::ZERO);
        assert_eq!(renewed.identity.as_ref().unwrap().cert[0], *new.cert.der());
        std::fs::write(&key, "half").unwrap();
        assert!(
            Arc::ptr_eq(&renewed, &reloader.reload_if_older_than(Duration::ZERO)),
            "an invalid file keeps the old certificates"
        );
    }
}
