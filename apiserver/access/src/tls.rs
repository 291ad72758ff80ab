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
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use kuorum_apiserver_options::ConfigError;
use kuorum_apiserver_options::backends::BackendOptions;
use kuorum_apiserver_options::sni::SniCertKey;
use kuorum_certificates::expiry::Expiry;
use kuorum_certificates::{BundleError, Identity};
use kuorum_platform::reloading::{ReadError, Reloading};
use kuorum_tls::{KeyPair, LoadError};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

pub use client_ca::ClientCa;
pub use handshakes::{TlsAcceptor, TlsAcceptors};

/// An error in loading the TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error(transparent)]
    Unreadable(#[from] ReadError),
    #[error(transparent)]
    Unusable(#[from] LoadError),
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

/// Loads the certificate for extension API servers, so that an unusable one fails at startup rather than on first use.
pub fn load_proxy_identity(options: &BackendOptions) -> Result<Option<Reloading<Identity>>, ConfigError> {
    options
        .proxy_identity()
        .map(|pair| pair.load())
        .transpose()
        .map_err(ConfigError::load("proxy-client-cert-file"))
}

/// The serving certificates.
#[derive(Debug)]
pub struct Certificates {
    cert: PathBuf,
    default: Reloading<Identity>,
    sni: Vec<(SniCertKey, Reloading<Identity>)>,
    index: ArcSwap<NameIndex>,
}

/// The names in the certificates, which are parsed once for each reload.
#[derive(Debug, Default)]
struct NameIndex {
    /// The certificates that it was built from.
    sources: Vec<Arc<Identity>>,
    sni: sni::SniCertificates,
    /// The DNS names of all certificates.
    names: HashSet<String>,
}

impl Certificates {
    pub fn load(cert: &Path, key: &Path, sni: Vec<SniCertKey>) -> Result<Self, TlsError> {
        let default = KeyPair::from_files(cert, key).load()?;
        let load = |spec: SniCertKey| KeyPair::from_files(&spec.cert, &spec.key).load().map(|loaded| (spec, loaded));
        let sni = sni.into_iter().map(load).collect::<Result<_, _>>()?;
        Ok(Certificates {
            cert: cert.to_owned(),
            default,
            sni,
            index: ArcSwap::default(),
        })
    }

    /// Returns when the certificates that are in use expire, by label.
    fn expiries(&self) -> [(&'static str, Option<Expiry>); 2] {
        let sni = self
            .sni
            .iter()
            .filter_map(|(spec, identity)| Expiry::of_chain(&spec.cert, &identity.current().cert));
        [
            ("serving", Expiry::of_chain(&self.cert, &self.default.current().cert)),
            ("serving-sni", sni.min_by_key(Expiry::not_after)),
        ]
    }

    fn index(&self) -> Arc<NameIndex> {
        let all = self.sni.iter().map(|(_, identity)| identity).chain([&self.default]);
        let sources: Vec<_> = all.map(Reloading::current).collect();
        let index = self.index.load_full();
        if sources.iter().map(Arc::as_ptr).eq(index.sources.iter().map(Arc::as_ptr)) {
            return index;
        }

        let pairs = self
            .sni
            .iter()
            .map(|(spec, identity)| (spec.clone(), Identity::clone(&identity.current())));
        let sni = sni::SniCertificates::new(&pairs.collect::<Vec<_>>());
        let names = sni
            .names()
            .cloned()
            .chain(sni::certificate_names(&self.default.current()))
            .collect();

        let index = Arc::new(NameIndex { sources, sni, names });
        self.index.store(index.clone());
        index
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let named = hello.server_name().and_then(|name| self.index().sni.get(name).cloned());
        named.or_else(|| Some(Identity::clone(&self.default.current())))
    }
}
