//! Who trusts whom: the authorities of a server and the certificate of this client, read again when their files change.

use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use kuorum_certificates::{Identity, Roots};
use kuorum_schema::text::plain;
use parking_lot::Mutex;

use super::tls::TrustError;

/// How often, at most, the files are looked at.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);

/// PEM, in a configuration or in a file of its own, which may be renewed.
#[derive(Clone)]
pub enum Pem {
    Text(Vec<u8>),
    File(PathBuf),
}

impl std::fmt::Debug for Pem {
    /// Without the text, which may be a key.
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
                Ok(Cow::Owned(plain(&read).into_owned()))
            }
        }
    }

    /// What tells that a file has changed.
    fn stamp(&self) -> Option<(SystemTime, u64)> {
        let Pem::File(path) = self else { return None };
        let metadata = std::fs::metadata(path).ok()?;
        Some((metadata.modified().ok()?, metadata.len()))
    }
}

/// Where both come from.
#[derive(Clone, Debug)]
pub enum Source {
    /// These, for as long as the client lives. Without roots every server is trusted.
    Fixed(Option<Arc<Roots>>),
    /// The authorities, or those of the host; a chain and its key.
    Pem { authority: Option<Pem>, identity: Option<(Pem, Pem)>, trusts_any: bool },
}

/// What connections are made with.
#[derive(Debug)]
pub struct Trust {
    pub roots: Option<Arc<Roots>>,
    pub identity: Option<Identity>,
}

impl Source {
    fn read(&self) -> Result<Trust, TrustError> {
        let (authority, identity, trusts_any) = match self {
            Source::Fixed(roots) => return Ok(Trust { roots: roots.clone(), identity: None }),
            Source::Pem { authority, identity, trusts_any } => (authority, identity, trusts_any),
        };
        let roots = match authority {
            _ if *trusts_any => None,
            Some(pem) => Some(Arc::new(Roots::from_pem(&pem.read()?)?)),
            None => Some(Roots::system()),
        };
        let identity = match identity {
            Some((chain, key)) => Some(kuorum_certificates::identity(&chain.read()?, &key.read()?)?),
            None => None,
        };
        Ok(Trust { roots, identity })
    }

    fn stamps(&self) -> Vec<Option<(SystemTime, u64)>> {
        let Source::Pem { authority, identity, .. } = self else { return Vec::new() };
        let identity = identity.iter().flat_map(|(chain, key)| [chain, key]);
        authority.iter().chain(identity).map(Pem::stamp).collect()
    }
}

/// A source with what was read of it last.
pub struct Followed {
    source: Source,
    last: Mutex<Last>,
}

struct Last {
    trust: Arc<Trust>,
    stamps: Vec<Option<(SystemTime, u64)>>,
    looked: Instant,
}

impl Followed {
    pub fn new(source: Source) -> Result<Self, TrustError> {
        let stamps = source.stamps();
        let trust = Arc::new(source.read()?);
        Ok(Followed { source, last: Mutex::new(Last { trust, stamps, looked: Instant::now() }) })
    }

    /// As the files are now. Those that cannot be used are logged, and the old ones stay: a renewal may be half done.
    pub fn current(&self) -> Arc<Trust> {
        self.after(LOOK_INTERVAL)
    }

    fn after(&self, interval: Duration) -> Arc<Trust> {
        let mut last = self.last.lock();
        if last.looked.elapsed() < interval {
            return last.trust.clone();
        }
        last.looked = Instant::now();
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
    fn renewed_files_count() {
        let dir = tempfile::tempdir().unwrap();
        let made = || rcgen::generate_simple_self_signed(vec!["a".to_owned()]).unwrap();
        let [ca, cert, key] = ["ca", "cert", "key"].map(|name| dir.path().join(name));
        let write = |own: &rcgen::CertifiedKey<rcgen::KeyPair>, pad: usize| {
            std::fs::write(&ca, own.cert.pem()).unwrap();
            std::fs::write(&cert, own.cert.pem()).unwrap();
            // Times may be the same: lengths must not be.
            std::fs::write(&key, own.signing_key.serialize_pem() + &"\n".repeat(pad)).unwrap();
        };
        let file = |path: &PathBuf| Pem::File(path.clone());
        let source =
            Source::Pem { authority: Some(file(&ca)), identity: Some((file(&cert), file(&key))), trusts_any: false };
        assert!(Followed::new(source.clone()).is_err());
        write(&made(), 1);
        let followed = Followed::new(source).unwrap();
        let first = followed.after(Duration::ZERO);
        assert!(Arc::ptr_eq(&first, &followed.after(Duration::ZERO)));
        let new = made();
        write(&new, 200);
        assert!(Arc::ptr_eq(&first, &followed.current()), "not looked at again so soon");
        let renewed = followed.after(Duration::ZERO);
        assert_eq!(renewed.identity.as_ref().unwrap().cert[0], *new.cert.der());
        std::fs::write(&key, "half").unwrap();
        assert!(Arc::ptr_eq(&renewed, &followed.after(Duration::ZERO)), "what cannot be used does not count");
    }
}
