//! The client's side of a TLS connection.

use std::io;
use std::path::Path;
use std::sync::Arc;

use http::Uri;
use kuorum_certificates::ciphers::Protocols;
use kuorum_certificates::tls::{AnyServer, TrustedServers};
use kuorum_certificates::{Identity, Purpose, RevocationList, Roots, VerifiedPath};
use kuorum_platform::clock::unix_now;
use kuorum_platform::reloading::Reloading;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, CommonState};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::files::{KeyPair, LoadError, load_server_ca};
use crate::pem::Pem;
use crate::revocable::Revocable;
use crate::revocation::RevocationFile;

/// Builds a configuration that trusts `roots` and presents `identity`, if any. Without `roots`, server certificates are
/// not verified.
pub fn client_config(
    protocols: &Protocols,
    roots: Option<Arc<Roots>>,
    identity: Option<Identity>,
) -> Result<ClientConfig, rustls::Error> {
    let builder = ClientConfig::builder_with_provider(protocols.provider.clone());
    let builder = builder.with_protocol_versions(&protocols.versions)?.dangerous();
    let builder = match roots {
        Some(roots) => builder.with_custom_certificate_verifier(Arc::new(TrustedServers(roots))),
        None => builder.with_custom_certificate_verifier(Arc::new(AnyServer)),
    };
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
        None => builder.with_no_client_auth(),
    };

    // A resumed session skips the verifier, so it would outlive the server's certificate. An OpenSSL server that
    // verifies clients and sets no session ID context also fails the handshake of a client that tries.
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Mutual TLS for gRPC to a member or to etcd. tonic's own TLS cannot load every certificate that etcd accepts.
#[derive(Clone, Debug)]
pub struct GrpcClient {
    pub protocols: Protocols,
    pub roots: Reloading<Roots>,
    pub revocations: Reloading<RevocationList>,
    pub identity: Reloading<Identity>,
}

impl GrpcClient {
    pub fn load(ca: &Path, pair: &KeyPair) -> Result<Self, LoadError> {
        let roots = load_server_ca(&Pem::File(ca.to_owned()))?;
        Ok(GrpcClient {
            protocols: Protocols::default(),
            roots,
            revocations: RevocationFile::beside(ca).load()?,
            identity: pair.load()?,
        })
    }

    /// Runs the handshake on a connection to the host of `url`. The stream fails once the server's certificate is
    /// revoked.
    pub async fn handshake<S>(&self, url: &Uri, stream: S) -> io::Result<Revocable<TlsStream<S>>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let server = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let config = self.config().map_err(io::Error::other)?;
        let stream = TlsConnector::from(Arc::new(config)).connect(server, stream).await?;

        let (_, session) = stream.get_ref();
        let path = self.server_path(session)?;
        if path.is_revoked_by(&self.revocations.current()) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the server's certificate is revoked"));
        }
        Ok(Revocable::new(stream, self.revocations.clone(), path, url.to_string()))
    }

    /// The handshake has verified the chain, but has not kept the path to the CA, on which a revocation depends.
    fn server_path(&self, session: &CommonState) -> io::Result<VerifiedPath> {
        let chain = session.peer_certificates().unwrap_or_default();
        let (leaf, intermediates) = chain.split_first().ok_or_else(|| io::Error::other("no certificate"))?;
        let path = self.roots.current().verify(leaf, intermediates, Purpose::Server, unix_now());
        path.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))
    }

    fn config(&self) -> Result<ClientConfig, rustls::Error> {
        let identity = Identity::clone(&self.identity.current());
        let mut config = client_config(&self.protocols, Some(self.roots.current()), Some(identity))?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    }
}
