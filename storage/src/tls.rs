//! Mutual TLS. A certificate's organization gives the role and its common name the member name. Changed certificate
//! files are reloaded for new connections.

mod restrictions;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use kuorum_proto::Prefix;
use parking_lot::Mutex;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use x509_parser::certificate::X509Certificate;

pub use self::restrictions::{Allowed, Protocols, Version};
use self::restrictions::{Filter, FilteredClients};
use crate::confinement::{self, Malformed};
use crate::expiry::Expiry;

/// The role that a certificate grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A front-end, which may call the `Store` service.
    FrontEnd,
    /// A front-end that may use only the keys under [`Identity::prefix`].
    Confined,
    /// A certificate whose role or prefix is unclear. It has no permissions, even where roles are not required.
    Malformed,
    /// A member, which may call the `Raft` service, and the `Cluster` service on the peer listener.
    Peer,
    /// An operator, who may call the `Cluster` service.
    Operator,
    /// A continuous backup, which may read all keys and change nothing.
    Backup,
    /// A client whose certificate has no role, if that is allowed. It has both front-end and operator permissions.
    Client,
    /// A peer whose certificate has no role, if that is allowed. As in etcd, it may act as any member, because
    /// installers do not put member names into their certificates.
    AnyPeer,
    /// A connection without TLS, in-process or on loopback. It has all permissions.
    Local,
}

/// The authenticated identity of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// `None` for a trusted certificate without a role.
    pub role: Option<Role>,
    /// The common name.
    pub name: String,
    /// Set for [`Role::Confined`].
    pub prefix: Option<Prefix>,
}

impl Identity {
    /// A connection that never left the process or the machine.
    pub fn local() -> Self {
        Self { role: Some(Role::Local), name: "local".into(), prefix: None }
    }

    /// Reads role and name from a certificate's subject.
    ///
    /// # Errors
    /// A certificate that does not parse.
    fn from_certificate(der: &[u8]) -> Result<Self, Error> {
        let (_, certificate) =
            x509_parser::parse_x509_certificate(der).map_err(|e| Error::Certificate(e.to_string()))?;
        let subject = certificate.subject();
        let name = common_name(&certificate);
        let role = subject.iter_organization().filter_map(|a| a.as_str().ok()).find_map(|o| match o {
            "kuorum:front-end" => Some(Role::FrontEnd),
            "kuorum:peer" => Some(Role::Peer),
            "kuorum:operator" => Some(Role::Operator),
            "kuorum:backup" => Some(Role::Backup),
            _ => None,
        });
        let (role, prefix) =
            match confinement::from_organizations(subject.iter_organization().map(|a| a.attr_value().data)) {
                Ok(None) => (role, None),
                Ok(prefix) => (Some(Role::Confined), prefix),
                Err(Malformed) => (Some(Role::Malformed), None),
            };
        Ok(Self { role, name: name.to_string(), prefix })
    }
}

fn common_name<'a>(certificate: &'a X509Certificate<'_>) -> &'a str {
    certificate.subject().iter_common_name().next().and_then(|a| a.as_str().ok()).unwrap_or_default()
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("read {}: {message}", path.display())]
    File { path: PathBuf, message: String },
    #[error("certificate: {0}")]
    Certificate(String),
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
    loaded: Mutex<LoadedConfig>,
}

struct LoadedConfig {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    filter: Arc<Filter>,
    expiries: [Expiry; 2],
    mtimes: Vec<Option<SystemTime>>,
    /// The modification times of the files that last failed to load, which are reported once.
    invalid: Option<Vec<Option<SystemTime>>>,
    checked: Instant,
}

impl Tls {
    /// Loads the files.
    ///
    /// # Errors
    /// If a file cannot be read, or the certificate and key do not match.
    pub fn new(settings: Settings) -> Result<Self, Error> {
        let loaded = load(&settings)?;
        Ok(Self { settings, loaded: Mutex::new(loaded) })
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
        self.with_current(|l| l.filter.clone()).check(leaf, intermediates)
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
        self.with_current(|l| l.server.clone())
    }

    pub fn client(&self) -> Arc<ClientConfig> {
        self.with_current(|l| l.client.clone())
    }

    /// Returns when the certificate and the CA bundle that are in use expire, in this order.
    pub fn expiries(&self) -> [Expiry; 2] {
        self.with_current(|l| l.expiries.clone())
    }

    /// Reloads changed files, then calls `pick`. If they fail to load, the old configuration stays, because a rotation
    /// may be in progress.
    fn with_current<T>(&self, pick: impl FnOnce(&LoadedConfig) -> T) -> T {
        let mut loaded = self.loaded.lock();
        if loaded.checked.elapsed() >= RELOAD_CHECK {
            loaded.checked = Instant::now();
            let mtimes = mtimes(&self.settings);
            if mtimes != loaded.mtimes {
                match load(&self.settings) {
                    Ok(new) => {
                        let certificate = self.settings.server.certificate.display();
                        tracing::info!(%certificate, "certificate reloaded");
                        *loaded = new;
                    }
                    // The attempt is repeated, because a change of the permissions leaves the times as they are.
                    Err(error) if loaded.invalid.replace(mtimes.clone()).as_ref() != Some(&mtimes) => {
                        tracing::warn!(%error, "failed to reload certificates; keeping the old ones");
                    }
                    Err(_) => {}
                }
            }
        }
        pick(&loaded)
    }
}

fn mtimes(Settings { server, client, ca, allowed, .. }: &Settings) -> Vec<Option<SystemTime>> {
    let paths =
        [&server.certificate, &server.key, &client.certificate, &client.key, ca].into_iter().chain(&allowed.crl);
    paths.map(|p| std::fs::metadata(p).and_then(|m| m.modified()).ok()).collect()
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    PrivateKeyDer::from_pem_file(path).map_err(|e| Error::File { path: path.into(), message: e.to_string() })
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let failed = |e: rustls::pki_types::pem::Error| Error::File { path: path.into(), message: e.to_string() };
    let chain: Vec<_> =
        CertificateDer::pem_file_iter(path).map_err(failed)?.collect::<Result<_, _>>().map_err(failed)?;
    if chain.is_empty() {
        return Err(Error::File { path: path.into(), message: "no certificate".into() });
    }
    Ok(chain)
}

fn first_expiry(path: &Path, certificates: &[CertificateDer<'_>]) -> Result<Expiry, Error> {
    let parsed = certificates.iter().filter_map(|der| x509_parser::parse_x509_certificate(der).ok());
    let not_after = parsed.map(|(_, certificate)| certificate.validity().not_after.to_datetime()).min();
    let not_after =
        not_after.ok_or_else(|| Error::File { path: path.into(), message: "no valid certificate".into() })?;
    Ok(Expiry { path: path.into(), not_after })
}

fn load(settings: &Settings) -> Result<LoadedConfig, Error> {
    let mtimes = mtimes(settings);
    let Protocols { provider, versions } = &settings.protocols;
    let server_chain = certificates(&settings.server.certificate)?;
    let client_chain = certificates(&settings.client.certificate)?;
    let cas = certificates(&settings.ca)?;
    let own_expiry = std::cmp::min_by_key(
        first_expiry(&settings.server.certificate, &server_chain)?,
        first_expiry(&settings.client.certificate, &client_chain)?,
        |expiry| expiry.not_after,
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
        .map_err(|e| Error::Certificate(e.to_string()))?;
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
    Ok(LoadedConfig {
        server: Arc::new(server),
        client: Arc::new(client),
        filter,
        expiries,
        mtimes,
        invalid: None,
        checked: Instant::now(),
    })
}
