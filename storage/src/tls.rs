//! A member's mutual TLS: its certificates, which follow their files, and the verification of the other side.

mod allowed;
mod certificate_expiry;
mod identity;
mod refusal;
pub mod subject;
mod verifier;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use kuorum_certificates::ciphers::Protocols;
use kuorum_certificates::expiry::Expiry;
use kuorum_certificates::tls::RequiredClient;
use kuorum_certificates::{Purpose, Roots};
use kuorum_platform::reloading::{ReadError, Reloading};
use kuorum_tls::{GrpcClient, KeyPair, LoadError, Revocable};
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use rustls::{CommonState, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

pub use self::allowed::Allowed;
pub use self::certificate_expiry::Certificates;
pub use self::identity::{Identity, Role};
pub use self::refusal::Refusal;
pub use self::verifier::{Remote, Verifier};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Unreadable(#[from] ReadError),
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error("{}: {reason}", path.display())]
    Invalid { path: PathBuf, reason: String },
}

/// The TLS settings of a member's client connections, or of its peer connections.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Presented on incoming connections.
    pub server: KeyPair,
    /// Presented on outgoing connections.
    pub client: KeyPair,
    pub ca: PathBuf,
    pub protocols: Protocols,
    pub allowed: Allowed,
    /// The role of certificates that specify none.
    pub default_role: Option<Role>,
}

impl Settings {
    /// Loads what verifies the other side, for which no key is needed.
    ///
    /// # Errors
    /// If a file cannot be read or parsed.
    pub fn verifier(&self) -> Result<Verifier, Error> {
        Verifier::load(&self.ca, self.allowed.clone(), self.default_role)
    }
}

/// The loaded [`Settings`]. Each file is reloaded by itself, so that a bad certificate does not hold up a revocation.
pub struct Tls {
    settings: Settings,
    verifier: Verifier,
    server: Reloading<kuorum_certificates::Identity>,
    client: GrpcClient,
}

impl Tls {
    /// Loads the files.
    ///
    /// # Errors
    /// If a file cannot be read, or the certificate and key do not match.
    pub fn new(settings: Settings) -> Result<Self, Error> {
        let server = settings.server.load()?;
        let verifier = settings.verifier()?;
        let client = GrpcClient {
            protocols: settings.protocols.clone(),
            roots: verifier.roots.clone(),
            revocations: verifier.revocations.clone(),
            identity: settings.client.load()?,
        };
        Ok(Self { settings, verifier, server, client })
    }

    pub fn client(&self) -> &GrpcClient {
        &self.client
    }

    /// Runs the handshake of an incoming connection, and returns the client that it has verified.
    pub async fn accept<S>(self: &Arc<Self>, stream: S) -> io::Result<(TlsStream<S>, Remote)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let verified = Arc::new(Mutex::new(None));
        let config = self.server_config(verified.clone()).map_err(io::Error::other)?;
        let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await?;

        // Only the finished handshake proves that the client has the certificate's key.
        let client = verified.lock().take().ok_or_else(|| io::Error::other("no certificate"))?;
        Ok((stream, client))
    }

    /// Returns the configuration for one incoming connection. Its verifier leaves the client in `verified`.
    fn server_config(self: &Arc<Self>, verified: Arc<Mutex<Option<Remote>>>) -> Result<ServerConfig, rustls::Error> {
        let this = self.clone();
        let verifier = RequiredClient {
            ca_names: Roots::subjects([&*self.verifier.roots.current()]),
            verify: move |leaf: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]| {
                let client = this.verifier.verify(leaf, intermediates, Purpose::Client)?;
                *verified.lock() = Some(client);
                Ok::<(), rustls::Error>(())
            },
        };
        let certificate = SingleCertAndKey::from(Arc::unwrap_or_clone(self.server.current()));

        let Protocols { provider, versions } = &self.settings.protocols;
        let mut config = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(versions)?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(Arc::new(certificate));
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];

        // A resumed session skips the verifier, so it would outlive the client's certificate.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// Identifies the server after an outgoing handshake. That has checked its chain and host as for any client, but
    /// its role depends on the path to the CA, which is therefore built again.
    pub fn identify_server(&self, session: &CommonState) -> io::Result<Remote> {
        let chain = session.peer_certificates().unwrap_or_default();
        let (leaf, intermediates) = chain.split_first().ok_or_else(|| io::Error::other("no certificate"))?;
        self.verifier
            .verify(leaf, intermediates, Purpose::Server)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, rustls::Error::from(error)))
    }

    /// Makes the connection to `remote` fail once its certificate is revoked.
    pub fn until_revoked<S>(&self, stream: S, remote: &Remote) -> Revocable<S> {
        Revocable::new(stream, self.verifier.revocations.clone(), remote.path.clone(), remote.identity.name.clone())
    }

    /// Returns when the first of the member's own certificates expires.
    fn own_expiry(&self) -> Option<Expiry> {
        let server = Expiry::of_chain(self.settings.server.path(), &self.server.current().cert);
        let client = Expiry::of_chain(self.settings.client.path(), &self.client.identity.current().cert);
        server.into_iter().chain(client).min_by_key(Expiry::not_after)
    }

    fn ca_expiry(&self) -> Option<Expiry> {
        Expiry::of_bundle(&self.settings.ca, self.verifier.roots.current().certificates())
    }
}
