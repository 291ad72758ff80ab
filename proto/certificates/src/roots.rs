//! A bundle of trusted CA certificates.

use std::sync::{Arc, OnceLock};

use rustls::DistinguishedName;
use rustls_native_certs::CertificateResult;
use rustls_pki_types::CertificateDer;

use crate::certificate::Certificate;
use crate::error::VerificationError;
use crate::pem;

/// The size limit for the CA names sent in a handshake, whose list has a 16-bit length. A client that receives no names
/// sends any certificate that it has.
const SUBJECTS_BYTES_MAX: usize = 60_000;

/// An empty or invalid CA bundle.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BundleError {
    #[error("no certificate in the CA bundle")]
    Empty,
    /// `number` is 1-based.
    #[error("CA bundle, certificate {number}: {reason}")]
    Certificate { number: usize, reason: VerificationError },
}

/// A set of trusted root certificates.
#[derive(Debug, Default)]
pub struct Roots(Vec<Certificate>);

impl Roots {
    /// Parses a PEM bundle. Upstream: `NewPoolFromBytes`.
    ///
    /// # Errors
    ///
    /// Fails if the bundle has no certificates or one that cannot be parsed.
    pub fn from_pem(pem: &[u8]) -> Result<Self, BundleError> {
        Self::from_der(&pem::certificates(pem))
    }

    /// Parses a PEM bundle and skips the certificates that cannot be parsed, as clients do. Upstream: `rootCertPool`.
    ///
    /// # Errors
    ///
    /// Fails if no certificate remains.
    pub fn from_pem_lossy(pem: &[u8]) -> Result<Self, BundleError> {
        let all = pem::certificates(pem);
        let roots = Self::parsable(&all);
        if roots.0.is_empty() { Self::from_der(&all) } else { Ok(roots) }
    }

    fn parsable(all: &[CertificateDer<'_>]) -> Self {
        Roots(all.iter().filter_map(|der| Certificate::parse(der).ok()).collect())
    }

    /// Parses DER certificates.
    ///
    /// # Errors
    ///
    /// Fails if there are no certificates or one cannot be parsed.
    pub fn from_der(all: &[CertificateDer<'_>]) -> Result<Self, BundleError> {
        let read = |(index, der): (usize, &CertificateDer<'_>)| {
            Certificate::parse(der).map_err(|reason| BundleError::Certificate { number: index + 1, reason })
        };
        let roots = all.iter().enumerate().map(read).collect::<Result<Vec<_>, _>>()?;
        if roots.is_empty() {
            Err(BundleError::Empty)
        } else {
            Ok(Roots(roots))
        }
    }

    /// Returns the system roots, loaded once. Certificates that cannot be parsed are skipped.
    pub fn system() -> Arc<Self> {
        static SYSTEM: OnceLock<Arc<Roots>> = OnceLock::new();
        SYSTEM
            .get_or_init(|| Arc::new(Self::from_system_store(&rustls_native_certs::load_native_certs())))
            .clone()
    }

    /// Logs what is wrong with the trust store, because a failed handshake only reports an unknown authority.
    fn from_system_store(loaded: &CertificateResult) -> Self {
        if let Some(error) = loaded.errors.first() {
            tracing::warn!(%error, errors = loaded.errors.len(), "part of the system trust store cannot be read");
        }

        let roots = Self::parsable(&loaded.certs);
        if roots.0.is_empty() {
            tracing::warn!("system trust store is empty; only servers with a configured CA can be verified");
        }
        roots
    }

    /// Whether one of these CAs has signed a certificate. That alone does not make it valid.
    pub fn has_signed(&self, certificate: &CertificateDer<'_>) -> bool {
        Certificate::parse(certificate).is_ok_and(|child| {
            self.iter()
                .any(|root| root.subject == child.issuer && root.check_signature_of(&child).is_ok())
        })
    }

    /// Returns the certificates in DER.
    pub fn certificates(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().map(|root| &*root.der)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Certificate> {
        self.0.iter()
    }

    pub(crate) fn contains(&self, certificate: &Certificate) -> bool {
        self.0.iter().any(|root| root.der == certificate.der)
    }

    /// Returns the subject of a CA in `other` whose certificates this bundle trusts too: because it has the same CA,
    /// possibly reissued, or the CA that issued it.
    pub fn trusted_ca_in<'a>(&self, other: &'a Roots) -> Option<&'a str> {
        let trusts = |root: &Certificate, ca: &Certificate| {
            let is_same = root.subject == ca.subject && root.key_info == ca.key_info;
            is_same || (root.subject == ca.issuer && root.check_signature_of(ca).is_ok())
        };
        other
            .iter()
            .find(|ca| self.iter().any(|root| trusts(root, ca)))
            .map(|ca| ca.subject_text.as_str())
    }

    /// Returns the distinct subjects in `bundles`, which a server sends so that clients can choose a certificate.
    /// Returns none if they would not fit in the handshake.
    pub fn subjects<'a>(bundles: impl IntoIterator<Item = &'a Roots>) -> Vec<DistinguishedName> {
        let mut subjects: Vec<&[u8]> = Vec::new();
        for root in bundles.into_iter().flat_map(Roots::iter) {
            if !subjects.contains(&root.subject.as_slice()) {
                subjects.push(&root.subject);
            }
        }

        // Each name has a two-byte length prefix.
        if subjects.iter().map(|subject| subject.len() + 2).sum::<usize>() > SUBJECTS_BYTES_MAX {
            return Vec::new();
        }

        subjects
            .into_iter()
            .map(|subject| DistinguishedName::from(subject.to_vec()))
            .collect()
    }
}
