//! TLS handshake configuration: versions, cipher suites, key exchanges, and the CAs that are advertised to clients.

use std::sync::Arc;

use arc_swap::ArcSwap;
use kuorum_apiserver_options::{Config, ConfigError};
use kuorum_certificates::Roots;
use kuorum_certificates::ciphers::{self, Protocols};
use kuorum_certificates::tls::AnyClient;
use rustls::crypto::CryptoProvider;
use rustls::{CipherSuite, ServerConfig, SupportedProtocolVersion};
use tokio::net::TcpStream;
use tokio_rustls::{Accept, StartHandshake};

use super::{Certificates, ClientCa, TlsError};

/// Accepts TLS connections, and chooses their cipher suite as Go does.
#[derive(Clone)]
pub struct TlsAcceptor {
    client_order: Arc<ServerConfig>,
    /// Prefers AES-128, which takes less CPU time than the AES-256 that OpenSSL lists first.
    server_order: Arc<ServerConfig>,
}

impl TlsAcceptor {
    /// Computes the key exchange and the signature, and returns the rest of the handshake.
    pub fn accept(&self, start: StartHandshake<TcpStream>) -> Accept<TcpStream> {
        let in_client_order = prefers_chacha(start.client_hello().cipher_suites());
        let config = if in_client_order { &self.client_order } else { &self.server_order };
        start.into_stream(config.clone())
    }
}

/// A client lists ChaCha20 first if its CPU has no AES instructions.
fn prefers_chacha(offered: &[CipherSuite]) -> bool {
    offered
        .iter()
        .find_map(|suite| suite.as_str())
        .is_some_and(|name| name.contains("CHACHA20"))
}

/// What a client can choose from in a handshake.
struct Offer {
    /// Has the cipher suites and the key exchange groups.
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
    alpn_protocols: Vec<Vec<u8>>,
}

impl Offer {
    fn from_config(config: &Config) -> Result<Self, ConfigError> {
        let Protocols { provider, mut versions } = config.serving.tls_protocols()?;
        if config.tls_min_version == "VersionTLS13" {
            versions = vec![&rustls::version::TLS13];
        }

        let alpn_protocols = if config.serving.disable_http2_serving {
            vec![b"http/1.1".to_vec()]
        } else {
            vec![b"h2".to_vec(), b"http/1.1".to_vec()]
        };
        Ok(Offer { provider, versions, alpn_protocols })
    }
}

/// Provides the TLS acceptor, rebuilding it when a client CA is reloaded.
pub struct TlsAcceptors {
    certificates: Arc<Certificates>,
    /// The client CA and the front proxy CA.
    client_cas: Vec<Arc<ClientCa>>,
    offer: Offer,
    current: ArcSwap<Built>,
}

/// An acceptor, and the generations of the client CAs that it was built for.
struct Built {
    generations: Vec<u64>,
    acceptor: TlsAcceptor,
}

impl TlsAcceptors {
    pub fn new(
        certificates: Arc<Certificates>,
        client_cas: Vec<Arc<ClientCa>>,
        config: &Config,
    ) -> Result<Self, TlsError> {
        let offer = Offer::from_config(config).map_err(|error| rustls::Error::General(error.to_string()))?;
        for name in ciphers::weak_suites(&config.serving.tls_cipher_suites) {
            tracing::warn!(name, "cipher suite is weak; not offering it");
        }

        let generations = generations(&client_cas);
        let acceptor = build_acceptor(&certificates, &client_cas, &offer)?;
        let current = ArcSwap::from_pointee(Built { generations, acceptor });
        Ok(TlsAcceptors { certificates, client_cas, offer, current })
    }

    /// Whether a serving certificate lists `name`, not counting wildcards.
    pub fn serves_name(&self, name: &str) -> bool {
        self.certificates.index().names.contains(name)
    }

    /// Returns the acceptor for the next handshake.
    pub fn acceptor(&self) -> TlsAcceptor {
        let current = self.current.load();
        let generations = generations(&self.client_cas);
        if current.generations == generations {
            return current.acceptor.clone();
        }

        match build_acceptor(&self.certificates, &self.client_cas, &self.offer) {
            Ok(acceptor) => {
                self.current.store(Arc::new(Built { generations, acceptor: acceptor.clone() }));
                acceptor
            }
            Err(error) => {
                tracing::error!(%error, "TLS settings failed to reload; handshakes still name the previous client CAs");
                current.acceptor.clone()
            }
        }
    }
}

fn generations(client_cas: &[Arc<ClientCa>]) -> Vec<u64> {
    client_cas.iter().map(|ca| ca.generation()).collect()
}

fn build_acceptor(
    certificates: &Arc<Certificates>,
    client_cas: &[Arc<ClientCa>],
    offer: &Offer,
) -> Result<TlsAcceptor, TlsError> {
    let builder =
        ServerConfig::builder_with_provider(offer.provider.clone()).with_protocol_versions(&offer.versions)?;
    let bundles: Vec<Arc<Roots>> = client_cas.iter().filter_map(|ca| ca.roots()).collect();
    let builder = if bundles.is_empty() {
        // Without a CA a certificate is useless, and requesting one would make browsers prompt for it.
        builder.with_no_client_auth()
    } else {
        let ca_names = Roots::subjects(bundles.iter().map(|roots| &**roots));
        builder.with_client_cert_verifier(Arc::new(AnyClient { ca_names }))
    };
    let mut config = builder.with_cert_resolver(certificates.clone());
    config.alpn_protocols.clone_from(&offer.alpn_protocols);

    let client_order = Arc::new(config.clone());
    config.ignore_client_order = true;
    Ok(TlsAcceptor { client_order, server_order: Arc::new(config) })
}
