//! The rustls verifiers for peer certificates.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, OtherError, ProtocolVersion, SignatureScheme,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::certificate::{Certificate, Purpose};
use crate::error::VerificationError;
use crate::host_name;
use crate::roots::Roots;
use crate::signature::SCHEMES;

/// Verifies server certificates against a CA bundle.
#[derive(Debug)]
pub struct TrustedServers(pub Arc<Roots>);

/// Accepts any server certificate. Used only when verification is explicitly disabled.
#[derive(Debug)]
pub struct AnyServer;

/// Requests an optional client certificate and verifies only possession of its key. The chain is verified later, per
/// request, so that a client with an untrusted certificate and a valid token is still served.
#[derive(Debug, Default)]
pub struct AnyClient {
    /// The CA names sent to clients, so that a client with several certificates can choose one.
    pub ca_names: Vec<DistinguishedName>,
}

/// Requires a client certificate, and verifies it during the handshake, so that a rejected client gets a TLS alert.
pub struct RequiredClient<F> {
    pub ca_names: Vec<DistinguishedName>,
    /// Is called with the leaf and the intermediates.
    pub verify: F,
}

impl<F> fmt::Debug for RequiredClient<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequiredClient").finish_non_exhaustive()
    }
}

/// Whether a certificate names `host`. That alone does not make it valid.
pub fn names_host(certificate: &CertificateDer<'_>, host: &ServerName<'_>) -> bool {
    Certificate::parse(certificate).is_ok_and(|parsed| host_name::verify(parsed.names(), &host.to_str()).is_ok())
}

impl From<VerificationError> for rustls::Error {
    fn from(error: VerificationError) -> Self {
        rustls::Error::InvalidCertificate(match error {
            VerificationError::Malformed(_) => CertificateError::BadEncoding,
            VerificationError::Expired { now, not_after } => {
                CertificateError::ExpiredContext { time: unix_time(now), not_after: unix_time(not_after) }
            }
            VerificationError::NotYetValid { now, not_before } => {
                CertificateError::NotValidYetContext { time: unix_time(now), not_before: unix_time(not_before) }
            }
            VerificationError::BadSignature => CertificateError::BadSignature,
            VerificationError::UnknownAuthority { hint: None } => CertificateError::UnknownIssuer,
            VerificationError::IncompatibleUsage => CertificateError::InvalidPurpose,
            // Keep our own message where rustls has no equivalent.
            other => CertificateError::Other(OtherError(Arc::new(other))),
        })
    }
}

fn unix_time(seconds: i64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(seconds.try_into().unwrap_or_default()))
}

fn seconds(time: UnixTime) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

/// Verifies a handshake signature with the certificate's key.
fn check_handshake(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    version: ProtocolVersion,
) -> Result<HandshakeSignatureValid, rustls::Error> {
    let key = Certificate::parse(certificate)?
        .key
        .ok_or(VerificationError::UnknownAlgorithm)?;
    key.verify_handshake(signed.scheme, version, message, signed.signature())?;
    Ok(HandshakeSignatureValid::assertion())
}

/// Implements handshake signature verification, which proves possession of the key even when the chain is not verified.
macro_rules! check_handshakes {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            check_handshake(message, certificate, signed, ProtocolVersion::TLSv1_2)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            check_handshake(message, certificate, signed, ProtocolVersion::TLSv1_3)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            SCHEMES.to_vec()
        }
    };
}

impl ServerCertVerifier for TrustedServers {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = Certificate::parse(leaf)?;
        self.0.verify_parsed(&parsed, intermediates, Purpose::Server, seconds(now))?;
        host_name::verify(parsed.names(), &name.to_str())?;
        Ok(ServerCertVerified::assertion())
    }

    check_handshakes!();
}

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    check_handshakes!();
}

impl ClientCertVerifier for AnyClient {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.ca_names
    }

    fn verify_client_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    check_handshakes!();
}

impl<F> ClientCertVerifier for RequiredClient<F>
where
    F: Fn(&CertificateDer<'_>, &[CertificateDer<'_>]) -> Result<(), rustls::Error> + Send + Sync,
{
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.ca_names
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        (self.verify)(leaf, intermediates).map(|()| ClientCertVerified::assertion())
    }

    check_handshakes!();
}
