//! Mutual TLS. Changed certificate files are reloaded for new connections.

mod allowed;
mod certificate_expiry;
mod identity;
pub mod subject;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use kuorum_certificates::ciphers::Protocols;
use kuorum_certificates::expiry::Expiry;
use kuorum_platform::reloading::Reloading;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

pub use self::allowed::Allowed;
use self::allowed::{Filter, FilteredClients};
pub use self::certificate_expiry::Certificates;
pub use self::identity::{Identity, Role};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("read {}: {source}", path.display())]
    File { path: PathBuf, source: BoxError },
    #[error("certificate: {0}")]
    Certificate(#[source] BoxError),
    #[error("TLS settings: {0}")]
    Settings(#[from] rustls::Error),
}

/// Paths of a PEM certificate and its private key.
#[derive(Debug, Clone)]
pub struct KeyPair {
    pub certificate: PathBuf,
    pub key: PathBuf,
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

/// Minimum interval between checks for changed files.
const RELOAD_CHECK: Duration = Duration::from_secs(1);

/// TLS configuration that reloads when its files change.
pub struct Tls {
    settings: Settings,
    loaded: Reloading<LoadedConfig>,
}

struct LoadedConfig {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    filter: Arc<Filter>,
    expiries: [Expiry; 2],
}

impl Tls {
    /// Loads the files.
    ///
    /// # Errors
    /// If a file cannot be read, or the certificate and key do not match.
    pub fn new(settings: Settings) -> Result<Self, Error> {
        let mut files = Files { mtimes: mtimes(&settings), invalid: None, settings: settings.clone() };
        Ok(Self { loaded: Reloading::new(load(&settings)?, RELOAD_CHECK, move || files.reload()), settings })
    }

    /// Checks a server's verified chain against the allowed names and the revocation list. A client's chain is checked
    /// during the handshake.
    ///
    /// # Errors
    /// If the certificate is not allowed.
    pub fn check_server(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<(), rustls::Error> {
        self.loaded.current().filter.check(leaf, intermediates)
    }

    /// Returns the identity in a verified certificate.
    ///
    /// # Errors
    /// If the certificate cannot be parsed.
    pub fn identify(&self, der: &[u8]) -> Result<Identity, Error> {
        let identity = Identity::from_certificate(der)?;
        Ok(Identity { role: identity.role.or(self.settings.default_role), ..identity })
    }

    pub fn server(&self) -> Arc<ServerConfig> {
        self.loaded.current().server.clone()
    }

    pub fn client(&self) -> Arc<ClientConfig> {
        self.loaded.current().client.clone()
    }

    /// Returns when the certificate and the CA bundle that are in use expire, in this order.
    pub fn expiries(&self) -> [Expiry; 2] {
        self.loaded.current().expiries.clone()
    }
}

/// What is known of the files.
struct Files {
    settings: Settings,
    mtimes: Vec<Option<SystemTime>>,
    /// The modification times of the files that last failed to load, which are reported once.
    invalid: Option<Vec<Option<SystemTime>>>,
}

impl Files {
    /// Loads the files if they have changed. If that fails, the old configuration stays, because a rotation may be in
    /// progress.
    fn reload(&mut self) -> Option<LoadedConfig> {
        let mtimes = Some(mtimes(&self.settings)).filter(|mtimes| *mtimes != self.mtimes)?;
        let loaded = load(&self.settings);
        match &loaded {
            Ok(_) => {
                tracing::info!(certificate = %self.settings.server.certificate.display(), "certificate reloaded");
                (self.mtimes, self.invalid) = (mtimes, None);
            }
            // The attempt is repeated, because a change of the permissions leaves the times as they are.
            Err(error) if self.invalid.replace(mtimes.clone()).as_ref() != Some(&mtimes) => {
                tracing::warn!(%error, "failed to reload certificates; keeping the old ones");
            }
            Err(_) => {}
        }
        loaded.ok()
    }
}

fn mtimes(Settings { server, client, ca, allowed, .. }: &Settings) -> Vec<Option<SystemTime>> {
    let paths =
        [&server.certificate, &server.key, &client.certificate, &client.key, ca].into_iter().chain(&allowed.crl);
    paths.map(|p| std::fs::metadata(p).and_then(|m| m.modified()).ok()).collect()
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    PrivateKeyDer::from_pem_file(path).map_err(|e| Error::File { path: path.into(), source: e.into() })
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let pem = std::fs::read(path).map_err(|e| Error::File { path: path.into(), source: e.into() })?;
    let chain = kuorum_certificates::pem::certificates(&pem);
    if chain.is_empty() {
        return Err(Error::File { path: path.into(), source: "no certificate".into() });
    }
    Ok(chain)
}

fn first_expiry(path: &Path, certificates: &[CertificateDer<'_>]) -> Result<Expiry, Error> {
    Expiry::of(path, certificates)
        .ok_or_else(|| Error::File { path: path.into(), source: "no valid certificate".into() })
}

fn load(settings: &Settings) -> Result<LoadedConfig, Error> {
    let Protocols { provider, versions } = &settings.protocols;
    let server_chain = certificates(&settings.server.certificate)?;
    let client_chain = certificates(&settings.client.certificate)?;
    let cas = certificates(&settings.ca)?;
    let own_expiry = std::cmp::min_by_key(
        first_expiry(&settings.server.certificate, &server_chain)?,
        first_expiry(&settings.client.certificate, &client_chain)?,
        Expiry::not_after,
    );
    let expiries = [own_expiry, first_expiry(&settings.ca, &cas)?];
    let filter = Arc::new(Filter::load(&settings.allowed)?);
    let mut roots = RootCertStore::empty();
    for root in cas {
        roots.add(root)?;
    }
    let roots = Arc::new(roots);
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
        .build()
        .map_err(|e| Error::Certificate(e.into()))?;
    let mut server = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(versions)?
        .with_client_cert_verifier(Arc::new(FilteredClients { verifier, filter: filter.clone() }))
        .with_single_cert(server_chain, private_key(&settings.server.key)?)?;
    server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let mut client = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(versions)?
        .with_root_certificates(roots)
        .with_client_auth_cert(client_chain, private_key(&settings.client.key)?)?;
    client.alpn_protocols = vec![b"h2".to_vec()];
    Ok(LoadedConfig { server: Arc::new(server), client: Arc::new(client), filter, expiries })
}
