//! Restricts which of the CA's certificates a connection accepts, by name and by revocation list.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kuorum_certificates::RevocationList;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, SignatureScheme};
use x509_parser::certificate::X509Certificate;

use super::Error;
use super::identity::common_name;

/// What a certificate needs besides the CA's signature. An empty list allows every name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Allowed {
    pub common_names: Vec<String>,
    /// The certificate must be valid for one of these.
    pub hosts: Vec<ServerName<'static>>,
    /// A certificate revocation list (CRL).
    pub crl: Option<PathBuf>,
}

/// Checks verified certificates against [`Allowed`].
#[derive(Debug)]
pub(super) struct Filter {
    allowed: Allowed,
    revoked: RevocationList,
}

impl Filter {
    pub fn load(allowed: &Allowed) -> Result<Self, Error> {
        let revoked = allowed.crl.as_deref().map(read_revocations).transpose()?.unwrap_or_default();
        Ok(Self { allowed: allowed.clone(), revoked })
    }

    pub fn check(&self, leaf: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> Result<(), rustls::Error> {
        let certificate = parse(leaf)?;
        let name = common_name(&certificate);
        let reject = |reason| Err(rustls::Error::General(format!("certificate {name:?} {reason}")));
        let Allowed { common_names, hosts, .. } = &self.allowed;
        if !common_names.is_empty() && !common_names.iter().any(|allowed| allowed == name) {
            return reject("does not have an allowed common name");
        }
        let parsed = ParsedCertificate::try_from(leaf)?;
        if !hosts.is_empty() && !hosts.iter().any(|host| rustls::client::verify_server_name(&parsed, host).is_ok()) {
            return reject("is not valid for an allowed host name");
        }
        if self.revoked.revokes_any(&[leaf]) || self.revoked.revokes_any(intermediates) {
            return reject("is revoked");
        }
        Ok(())
    }
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, rustls::Error> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).map_err(|_| CertificateError::BadEncoding)?;
    Ok(certificate)
}

fn read_revocations(path: &Path) -> Result<RevocationList, Error> {
    let failed = |source| Error::File { path: path.into(), source };
    let content = std::fs::read(path).map_err(|error| failed(error.into()))?;
    RevocationList::parse(&content).map_err(|error| failed(error.into()))
}

/// Applies a [`Filter`] during the handshake, so that a rejected client gets a TLS alert.
#[derive(Debug)]
pub(super) struct FilteredClients {
    pub verifier: Arc<dyn ClientCertVerifier>,
    pub filter: Arc<Filter>,
}

impl ClientCertVerifier for FilteredClients {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.verifier.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = self.verifier.verify_client_cert(leaf, intermediates, now)?;
        self.filter.check(leaf, intermediates).map(|()| verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verifier.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verifier.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}
