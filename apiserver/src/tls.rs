//! TLS: the serving certificates and the CAs of client certificates, all read again when their files change.
//!
//! A client certificate is asked for and never demanded. That the client has its key is checked in the handshake; whether
//! it leads to a CA is decided by the authenticator ([`ClientCa::verify`]), so that a request with a foreign certificate
//! and a good token is served, as kube-apiserver does.

mod client_ca;
mod handshakes;
pub mod sni;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use kuorum_certificates::{BundleError, Identity, IdentityError};
use kuorum_schema::text::plain;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::options::sni::Spec;

pub use client_ca::ClientCa;
pub use handshakes::Handshakes;

/// Why certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("{} with the key {}: {source}", cert.display(), key.display())]
    Unusable { cert: PathBuf, key: PathBuf, source: IdentityError },
    #[error("client CA {}: {source}", path.display())]
    BadCa { path: PathBuf, source: BundleError },
    #[error(transparent)]
    Protocol(#[from] rustls::Error),
}

/// How often the files are looked at.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// The certificates that a server shows, shared by its connections and by the task that reads them again.
#[derive(Debug)]
pub struct Certificates {
    cert: PathBuf,
    key: PathBuf,
    named: Vec<Spec>,
    current: ArcSwap<Keys>,
}

impl Certificates {
    /// Reads the files once.
    pub fn load(cert: &Path, key: &Path, named: Vec<Spec>) -> Result<Self, TlsError> {
        let current = ArcSwap::from_pointee(Keys::read(cert, key, &named)?);
        Ok(Certificates { cert: cert.to_owned(), key: key.to_owned(), named, current })
    }

    /// Reads the files again whenever they change, for as long as it is polled. Files that cannot be used are logged and
    /// the old certificates stay.
    pub async fn watch_files(&self) {
        let mut seen = self.stamps();
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let now = self.stamps();
            if now == seen {
                continue;
            }
            match Keys::read(&self.cert, &self.key, &self.named) {
                Ok(keys) => {
                    self.current.store(Arc::new(keys));
                    tracing::info!(path = %self.cert.display(), "serving certificates reloaded");
                }
                Err(error) => tracing::error!(%error, "serving certificates failed to reload; keeping the old ones"),
            }
            seen = now;
        }
    }

    fn stamps(&self) -> Vec<Option<(SystemTime, u64)>> {
        let named = self.named.iter().flat_map(|spec| [&spec.cert, &spec.key]);
        [&self.cert, &self.key].into_iter().chain(named).map(|file| stamp(file)).collect()
    }
}

/// What tells that a file has changed: its time and length.
pub fn stamp(path: &Path) -> Option<(SystemTime, u64)> {
    let metadata = fs::metadata(path).ok()?;
    Some((metadata.modified().ok()?, metadata.len()))
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let read = fs::read(path).map_err(|source| TlsError::Unreadable { path: path.to_owned(), source })?;
    Ok(plain(&read).into_owned())
}

fn read_pair(cert: &Path, key: &Path) -> Result<Identity, TlsError> {
    let unusable = |source| TlsError::Unusable { cert: cert.to_owned(), key: key.to_owned(), source };
    kuorum_certificates::identity(&read(cert)?, &read(key)?).map_err(unusable)
}

/// The certificates of all names.
#[derive(Debug)]
struct Keys {
    default: Identity,
    by_name: sni::ByName,
}

impl Keys {
    fn read(cert: &Path, key: &Path, named: &[Spec]) -> Result<Self, TlsError> {
        let mut pairs = Vec::with_capacity(named.len());
        for spec in named {
            pairs.push((spec.clone(), read_pair(&spec.cert, &spec.key)?));
        }
        Ok(Keys { default: read_pair(cert, key)?, by_name: sni::ByName::new(&pairs) })
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let keys = self.current.load();
        let named = hello.server_name().and_then(|name| keys.by_name.get(name));
        Some(named.unwrap_or(&keys.default).clone())
    }
}
