//! The CA bundle and client certificate of an outbound client, reloaded when their files change.

use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use kuorum_certificates::{Identity, Roots};
use kuorum_platform::reloading::Reloading;
use kuorum_schema::text::to_utf8_bytes;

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
    pub fn read(&self) -> Result<Trust, TrustError> {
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

    fn pems(&self) -> impl Iterator<Item = &Pem> {
        let (ca, identity) = match self {
            TrustSource::Fixed(_) => (&None, &None),
            TrustSource::Pem { ca, identity, .. } => (ca, identity),
        };
        ca.iter().chain(identity.iter().flat_map(|(chain, key)| [chain, key]))
    }

    fn stamps(&self) -> Vec<Option<(SystemTime, u64)>> {
        self.pems().map(Pem::stamp).collect()
    }
}

/// Loads the certificates of a source, and follows its files. If a reload fails, for example in the middle of a rotation,
/// the error is logged and the old certificates are kept.
pub fn follow(source: TrustSource) -> Result<Reloading<Trust>, TrustError> {
    let (reload, trust) = (reloader(source.clone()), source.read()?);
    let has_files = source.pems().any(|pem| matches!(pem, Pem::File(_)));
    Ok(Reloading::new(trust, if has_files { RELOAD_INTERVAL } else { Duration::MAX }, reload))
}

fn reloader(source: TrustSource) -> impl FnMut() -> Option<Trust> {
    let mut stamps = source.stamps();
    move || {
        let current = source.stamps();
        let read = (std::mem::replace(&mut stamps, current) != stamps).then(|| source.read())?;
        read.inspect_err(
            |error| tracing::error!(%error, "webhook client certificates failed to reload; keeping the old ones"),
        )
        .ok()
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
        assert!(follow(source.clone()).is_err());
        write(&generate(), 1);
        let mut reload = reloader(source);
        assert!(reload().is_none());
        let new = generate();
        write(&new, 200);
        assert_eq!(reload().unwrap().identity.unwrap().cert[0], *new.cert.der());
        std::fs::write(&key, "half").unwrap();
        assert!(reload().is_none(), "an invalid file keeps the old certificates");
    }
}
