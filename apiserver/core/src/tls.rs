//! TLS: the serving certificates and client CAs, which are reloaded when their files change.
//!
//! A client certificate is requested but never required. The handshake only proves that the client has the key; the
//! authenticator verifies the chain ([`ClientCa::verify`]). As in kube-apiserver, a request with an untrusted
//! certificate and a valid token therefore succeeds.

mod client_ca;
pub mod expiry;
mod handshakes;
pub mod sni;

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use kuorum_apiserver_options::sni::SniCertKey;
use kuorum_certificates::expiry::Expiry;
use kuorum_certificates::{BundleError, Identity, IdentityError};
use kuorum_schema::text::to_utf8_bytes;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

pub use client_ca::ClientCa;
pub use handshakes::{TlsAcceptor, TlsAcceptors};

/// An error in loading the TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("{} with the key {}: {source}", cert.display(), key.display())]
    Unusable { cert: PathBuf, key: PathBuf, source: IdentityError },
    #[error("client CA {}: {source}", path.display())]
    BadCa { path: PathBuf, source: BundleError },
    #[error(
        "--requestheader-client-ca-file trusts the certificates of {subject}, which is in --client-ca-file, so any client \
         could name its own user and groups: set --requestheader-allowed-names, or give the front proxy a CA of its own"
    )]
    SharedCa { subject: String },
    #[error(transparent)]
    Protocol(#[from] rustls::Error),
}

/// How often the files are checked for changes.
pub(crate) const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The serving certificates, shared by the connections and the reload task.
#[derive(Debug)]
pub struct Certificates {
    cert: PathBuf,
    key: PathBuf,
    sni: Vec<SniCertKey>,
    current: ArcSwap<Keys>,
}

impl Certificates {
    /// Reads the files once.
    pub fn load(cert: &Path, key: &Path, sni: Vec<SniCertKey>) -> Result<Self, TlsError> {
        let current = ArcSwap::from_pointee(Keys::read(cert, key, &sni)?);
        Ok(Certificates { cert: cert.to_owned(), key: key.to_owned(), sni, current })
    }

    /// Reloads the files whenever they change. If they are invalid, logs the error and keeps the old certificates.
    pub async fn watch_files(&self) {
        let mut last = self.file_stamps();
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let now = self.file_stamps();
            if now == last {
                continue;
            }
            match Keys::read(&self.cert, &self.key, &self.sni) {
                Ok(keys) => {
                    self.current.store(Arc::new(keys));
                    tracing::info!(path = %self.cert.display(), "serving certificates reloaded");
                }
                Err(error) => tracing::error!(%error, "serving certificates failed to reload; keeping the old ones"),
            }
            last = now;
        }
    }

    /// Returns when the certificates that are in use expire, by label.
    fn expiries(&self) -> [(&'static str, Option<Expiry>); 2] {
        let keys = self.current.load();
        [("serving", Expiry::of(&self.cert, &keys.default.cert)), ("serving-sni", keys.sni_expiry.clone())]
    }

    fn file_stamps(&self) -> Vec<Option<(SystemTime, u64)>> {
        let sni = self.sni.iter().flat_map(|spec| [&spec.cert, &spec.key]);
        [&self.cert, &self.key].into_iter().chain(sni).map(|file| file_stamp(file)).collect()
    }
}

/// Returns a file's modification time and length, for detecting changes.
fn file_stamp(path: &Path) -> Option<(SystemTime, u64)> {
    let metadata = fs::metadata(path).ok()?;
    Some((metadata.modified().ok()?, metadata.len()))
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let read = fs::read(path).map_err(|source| TlsError::Unreadable { path: path.to_owned(), source })?;
    Ok(to_utf8_bytes(&read).into_owned())
}

fn read_pair(cert: &Path, key: &Path) -> Result<Identity, TlsError> {
    let unusable = |source| TlsError::Unusable { cert: cert.to_owned(), key: key.to_owned(), source };
    kuorum_certificates::identity(&read(cert)?, &read(key)?).map_err(unusable)
}

/// The default and SNI certificates.
#[derive(Debug)]
struct Keys {
    default: Identity,
    by_name: sni::SniCertificates,
    /// The DNS names of all certificates.
    names: HashSet<String>,
    /// Of the SNI certificate that expires first.
    sni_expiry: Option<Expiry>,
}

impl Keys {
    fn read(cert: &Path, key: &Path, sni: &[SniCertKey]) -> Result<Self, TlsError> {
        let mut pairs = Vec::with_capacity(sni.len());
        for spec in sni {
            pairs.push((spec.clone(), read_pair(&spec.cert, &spec.key)?));
        }
        let expiries = pairs.iter().filter_map(|(spec, identity)| Expiry::of(&spec.cert, &identity.cert));
        let sni_expiry = expiries.min_by_key(Expiry::not_after);
        let (default, by_name) = (read_pair(cert, key)?, sni::SniCertificates::new(&pairs));
        let names = by_name.names().cloned().chain(sni::certificate_names(&default)).collect();
        Ok(Keys { default, by_name, names, sni_expiry })
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let keys = self.current.load();
        let sni = hello.server_name().and_then(|name| keys.by_name.get(name));
        Some(sni.unwrap_or(&keys.default).clone())
    }
}
