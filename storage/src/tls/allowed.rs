//! Restricts which of the CA's certificates a connection accepts, by name and by revocation list.

use std::path::PathBuf;

use kuorum_certificates::tls::names_host;
use rustls::pki_types::{CertificateDer, ServerName};

/// What a certificate needs besides the CA's signature. An empty list allows every name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Allowed {
    pub common_names: Vec<String>,
    /// The certificate must be valid for one of these.
    pub hosts: Vec<ServerName<'static>>,
    /// A certificate revocation list (CRL), in place of the one beside the CA.
    pub crl: Option<PathBuf>,
}

impl Allowed {
    /// The error continues a sentence about the certificate.
    pub(super) fn check_names(&self, common_name: &str, leaf: &CertificateDer<'_>) -> Result<(), &'static str> {
        if !self.common_names.is_empty() && !self.common_names.iter().any(|allowed| allowed == common_name) {
            return Err("does not have an allowed common name");
        }
        if !self.hosts.is_empty() && !self.hosts.iter().any(|host| names_host(leaf, host)) {
            return Err("is not valid for an allowed host name");
        }
        Ok(())
    }
}
