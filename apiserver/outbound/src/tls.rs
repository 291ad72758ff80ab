//! What this server trusts when it is the client.

use std::path::PathBuf;
use std::sync::Arc;

use kuorum_certificates::tls::{AnyServer, TrustedServers};
use kuorum_certificates::{BundleError, Identity, IdentityError, Roots};
use rustls::ClientConfig;
use rustls::sign::SingleCertAndKey;

/// Why a client cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error(transparent)]
    BadCa(#[from] BundleError),
    #[error("server {0}")]
    BadServer(String),
    #[error("client certificate: {0}")]
    BadCertificate(#[from] IdentityError),
    #[error("credentials have characters that a header cannot have")]
    BadCredentials,
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

/// A client that trusts `roots`, and shows a certificate if there is one. Without roots no certificate of a server is
/// checked.
pub fn client_config(roots: Option<Arc<Roots>>, identity: Option<Identity>) -> Result<ClientConfig, TrustError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?.dangerous();
    let builder = match roots {
        Some(roots) => builder.with_custom_certificate_verifier(Arc::new(TrustedServers(roots))),
        None => builder.with_custom_certificate_verifier(Arc::new(AnyServer)),
    };
    Ok(match identity {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
        None => builder.with_no_client_auth(),
    })
}
