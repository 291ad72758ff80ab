//! TLS client configuration for outbound connections.

use std::path::PathBuf;
use std::sync::Arc;

use kuorum_certificates::tls::{AnyServer, TrustedServers};
use kuorum_certificates::{BundleError, Identity, IdentityError, Roots};
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::sign::SingleCertAndKey;

/// An error creating a client.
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
    #[error("credentials contain characters that are invalid in an HTTP header")]
    BadCredentials,
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

/// Builds a TLS configuration that trusts `roots` and presents `identity`, if any. Without `roots`, server certificates
/// are not verified.
pub fn client_config(roots: Option<Arc<Roots>>, identity: Option<Identity>) -> Result<ClientConfig, TrustError> {
    let provider = Arc::new(kuorum_certificates::provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?.dangerous();
    let builder = match roots {
        Some(roots) => builder.with_custom_certificate_verifier(Arc::new(TrustedServers(roots))),
        None => builder.with_custom_certificate_verifier(Arc::new(AnyServer)),
    };
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
        None => builder.with_no_client_auth(),
    };
    // client-go never resumes sessions. An OpenSSL server that verifies clients and sets no session ID context fails
    // the handshake of a client that tries.
    config.resumption = Resumption::disabled();
    Ok(config)
}
