//! Turns a member's TLS flags into the settings of its client and peer connections.

use std::path::PathBuf;
use std::sync::Arc;

use kuorum_certificates::ciphers::{self, Protocols};
use kuorum_go_syntax::Host;
use kuorum_tls::{KeyPair, RevocationFile};
use rustls::pki_types::ServerName;
use rustls::version::{TLS12, TLS13};

use super::{Config, Error, flag_error};
use crate::tls::{Allowed, Certificates, Role, Settings, Tls};

/// The TLS flags besides the certificates that every member needs.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "TLS")]
pub struct TlsOptions {
    /// Certificate (PEM) presented when connecting to other members. Defaults to --peer-cert-file
    #[arg(long, value_name = "FILE", requires = "peer_client_key_file")]
    pub peer_client_cert_file: Option<PathBuf>,
    /// Private key (PEM) for --peer-client-cert-file
    #[arg(long, value_name = "FILE", requires = "peer_client_cert_file")]
    pub peer_client_key_file: Option<PathBuf>,
    /// Minimum TLS version of client and peer connections
    // The ID differs from that of the front-end's flag, because `kuorum standalone` has both.
    #[arg(id = "member_tls_min_version", long = "tls-min-version", value_name = "VERSION", default_value = "TLS1.2")]
    pub tls_min_version: Version,
    /// Maximum TLS version of client and peer connections
    #[arg(long, value_name = "VERSION", default_value = "TLS1.3")]
    pub tls_max_version: Version,
    /// TLS 1.2 cipher suites, by their Go names. Defaults to all secure suites
    #[arg(long, value_name = "SUITES", value_delimiter = ',')]
    pub cipher_suites: Vec<String>,
    /// Accept only client certificates with one of these common names
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub client_cert_allowed_cn: Vec<String>,
    /// Accept only client certificates that are valid for one of these host names or IP addresses
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', value_parser = parse_host)]
    pub client_cert_allowed_hostname: Vec<ServerName<'static>>,
    /// Revocation list (PEM or DER) of client certificates. Reloaded when it changes. Defaults to NAME.crl beside the
    /// CA file NAME.crt, whenever that exists
    #[arg(long, value_name = "FILE")]
    pub client_crl_file: Option<PathBuf>,
    /// Accept only peer certificates with one of these common names
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub peer_cert_allowed_cn: Vec<String>,
    /// Accept only peer certificates that are valid for one of these host names or IP addresses
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', value_parser = parse_host)]
    pub peer_cert_allowed_hostname: Vec<ServerName<'static>>,
    /// Revocation list (PEM or DER) of peer certificates. Reloaded when it changes. Defaults to NAME.crl beside the
    /// CA file NAME.crt, whenever that exists
    #[arg(long, value_name = "FILE")]
    pub peer_crl_file: Option<PathBuf>,
}

/// A TLS version, by etcd's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Version {
    #[value(name = "TLS1.2")]
    Tls12,
    #[value(name = "TLS1.3")]
    Tls13,
}

fn parse_host(text: &str) -> Result<ServerName<'static>, String> {
    ServerName::try_from(text.parse::<Host>()?.to_string()).map_err(|error| error.to_string())
}

impl TlsOptions {
    pub(super) fn protocols(&self) -> Result<Protocols, Error> {
        if self.tls_min_version > self.tls_max_version {
            return Err(flag_error("tls-min-version", "must not be greater than --tls-max-version"));
        }

        let suites = &self.cipher_suites;
        if !suites.is_empty() && ciphers::weak_suites(suites).len() == suites.len() {
            let message = "all of these suites are weak; name one with ECDHE, and GCM or CHACHA20";
            return Err(flag_error("cipher-suites", message));
        }

        let allowed: &[_] = match (self.tls_min_version, self.tls_max_version) {
            (Version::Tls13, _) => &[&TLS13],
            (_, Version::Tls12) => &[&TLS12],
            (Version::Tls12, Version::Tls13) => &[&TLS13, &TLS12],
        };
        Protocols::select(allowed, suites).map_err(|message| flag_error("cipher-suites", message))
    }

    pub(super) fn allowed_clients(&self) -> Allowed {
        Allowed {
            common_names: self.client_cert_allowed_cn.clone(),
            hosts: self.client_cert_allowed_hostname.clone(),
            crl: self.client_crl_file.clone(),
        }
    }

    pub(super) fn allowed_peers(&self) -> Allowed {
        Allowed {
            common_names: self.peer_cert_allowed_cn.clone(),
            hosts: self.peer_cert_allowed_hostname.clone(),
            crl: self.peer_crl_file.clone(),
        }
    }
}

impl Config {
    /// Returns the certificates, keys and revocation lists that a start would read.
    pub fn tls_files(&self) -> Vec<PathBuf> {
        let list = |named: &Option<PathBuf>, ca: &Option<PathBuf>| {
            RevocationFile::select(named.as_deref(), ca.as_deref())?.needed_path()
        };
        let client_list = list(&self.tls.client_crl_file, &self.trusted_ca_file);
        let peer_list = list(&self.tls.peer_crl_file, &self.peer_trusted_ca_file);

        let for_clients = [&self.cert_file, &self.key_file, &self.trusted_ca_file, &client_list];
        let for_peers = [&self.peer_cert_file, &self.peer_key_file, &self.peer_trusted_ca_file, &peer_list];
        let as_peer_client = [&self.tls.peer_client_cert_file, &self.tls.peer_client_key_file];
        for_clients
            .into_iter()
            .chain(for_peers)
            .chain(as_peer_client)
            .flatten()
            .cloned()
            .collect()
    }

    /// Fails if a member would refuse one of [`Self::tls_files`] at its start.
    pub fn check_tls_files(&self) -> Result<(), Error> {
        self.load_certificates().map(drop)
    }

    pub(crate) fn load_certificates(&self) -> Result<Certificates, Error> {
        let load = |settings: Option<Settings>| settings.map(|settings| Tls::new(settings).map(Arc::new)).transpose();
        Ok(Certificates {
            client: load(self.client_tls()?)?,
            peer: load(self.peer_tls()?)?,
        })
    }

    pub fn client_tls(&self) -> Result<Option<Settings>, Error> {
        let files = [&self.cert_file, &self.key_file, &self.trusted_ca_file];
        self.tls_settings("cert-file", files, self.tls.allowed_clients(), Role::Client)
    }

    pub fn peer_tls(&self) -> Result<Option<Settings>, Error> {
        let files = [&self.peer_cert_file, &self.peer_key_file, &self.peer_trusted_ca_file];
        let mut settings = self.tls_settings("peer-cert-file", files, self.tls.allowed_peers(), Role::AnyPeer)?;
        if let Some(settings) = &mut settings
            && let Some(certificate) = &self.tls.peer_client_cert_file
            && let Some(key) = &self.tls.peer_client_key_file
        {
            settings.client = KeyPair::from_files(certificate, key);
        }
        Ok(settings)
    }

    fn tls_settings(
        &self,
        flag: &'static str,
        files: [&Option<PathBuf>; 3],
        allowed: Allowed,
        default_role: Role,
    ) -> Result<Option<Settings>, Error> {
        match files.map(Option::clone) {
            [None, None, None] => Ok(None),
            [Some(certificate), Some(key), Some(ca)] => {
                let server = KeyPair::from_files(certificate, key);
                let default_role = (!self.require_certificate_roles).then_some(default_role);
                let protocols = self.tls.protocols()?;
                Ok(Some(Settings {
                    client: server.clone(),
                    server,
                    ca,
                    protocols,
                    allowed,
                    default_role,
                }))
            }
            _ => Err(flag_error(flag, "certificate, key and trusted CA file must be given together")),
        }
    }
}
