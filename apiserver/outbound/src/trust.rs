//! The CA bundle and client certificate of an outbound client, reloaded when their files change.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kuorum_certificates::{Identity, Roots};
use kuorum_platform::reloading::Reloading;
use kuorum_schema::text::to_utf8_bytes;
use parking_lot::Mutex;

use super::tls::TrustError;

/// The minimum interval between checks of the files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// PEM data, either inline in a configuration or in a file that may be rotated.
#[derive(Clone, PartialEq, Eq)]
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

    fn inlined(&self) -> Result<Pem, TrustError> {
        Ok(Pem::Text(self.read()?.into_owned()))
    }

    /// Like [`Pem::inlined`], but a file that has been read before cannot fail, and is awaited only briefly. The clients
    /// of webhooks and extension API servers are built on worker threads, from files that were read at the start.
    pub(crate) fn inlined_or_last(&self) -> Result<Pem, TrustError> {
        static FILES: Mutex<BTreeMap<PathBuf, Arc<Reloading<Pem>>>> = Mutex::new(BTreeMap::new());
        let Pem::File(path) = self else { return Ok(self.clone()) };
        let known = FILES.lock().get(path).cloned();
        if let Some(file) = known {
            return Ok(Pem::clone(&file.current()));
        }
        let (content, file) = (self.inlined()?, self.clone());
        let reloading = Reloading::new(content.clone(), Duration::ZERO, move || file.inlined().ok());
        FILES.lock().insert(path.clone(), Arc::new(reloading));
        Ok(content)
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

    /// Returns a copy that needs no files.
    fn inlined(&self, inline: fn(&Pem) -> Result<Pem, TrustError>) -> Result<Self, TrustError> {
        let mut copy = self.clone();
        if let TrustSource::Pem { ca, identity, skip_verify } = &mut copy {
            let ca = ca.iter_mut().filter(|_| !*skip_verify);
            for pem in ca.chain(identity.iter_mut().flat_map(|(chain, key)| [chain, key])) {
                *pem = inline(pem)?;
            }
        }
        Ok(copy)
    }
}

/// Loads the certificates of a source, and follows its files. If a reload fails, for example in the middle of a rotation,
/// the error is logged and the old certificates are kept.
pub fn follow(source: TrustSource) -> Result<Reloading<Trust>, TrustError> {
    let loaded = source.inlined(Pem::inlined_or_last)?;
    let has_files = source.pems().any(|pem| matches!(pem, Pem::File(_)));
    let interval = if has_files { RELOAD_INTERVAL } else { Duration::MAX };
    Ok(Reloading::new(loaded.read()?, interval, reloader(source, loaded)))
}

/// The result acts once on each change, including the one to unreadable files.
fn reloader(source: TrustSource, loaded: TrustSource) -> impl FnMut() -> Option<Trust> {
    let pems = |source: &TrustSource| source.pems().cloned().collect::<Vec<_>>();
    let mut last = Some(pems(&loaded));
    move || {
        let current = source.inlined(Pem::inlined);
        let contents = current.as_ref().ok().map(pems);
        let read = (std::mem::replace(&mut last, contents) != last).then(|| current?.read())?;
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
        let write = |certified: &rcgen::CertifiedKey<rcgen::KeyPair>| {
            std::fs::write(&ca, certified.cert.pem()).unwrap();
            std::fs::write(&cert, certified.cert.pem()).unwrap();
            std::fs::write(&key, certified.signing_key.serialize_pem()).unwrap();
        };
        let file = |path: &PathBuf| Pem::File(path.clone());
        let source =
            TrustSource::Pem { ca: Some(file(&ca)), identity: Some((file(&cert), file(&key))), skip_verify: false };
        assert!(follow(source.clone()).is_err());
        write(&generate());
        let mut reload = reloader(source.clone(), source.inlined(Pem::inlined).unwrap());
        assert!(reload().is_none());
        let new = generate();
        write(&new);
        assert_eq!(reload().unwrap().identity.unwrap().cert[0], *new.cert.der());
        std::fs::write(&key, "half").unwrap();
        assert!(reload().is_none(), "an invalid file keeps the old certificates");
    }

    #[test]
    fn a_further_client_is_built_while_its_file_hangs() {
        let dir = tempfile::tempdir().unwrap();
        let ca = dir.path().join("ca");
        std::fs::write(&ca, rcgen::generate_simple_self_signed(vec!["a".to_owned()]).unwrap().cert.pem()).unwrap();
        let source = TrustSource::Pem { ca: Some(Pem::File(ca.clone())), identity: None, skip_verify: false };
        follow(source.clone()).unwrap();
        std::fs::remove_file(&ca).unwrap();
        assert!(std::process::Command::new("mkfifo").arg(&ca).status().unwrap().success());
        assert!(follow(source).unwrap().current().roots.is_some());
    }
}
