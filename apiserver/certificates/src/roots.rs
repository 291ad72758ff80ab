//! Authorities that are trusted: a bundle of certificates.

use std::sync::{Arc, OnceLock};

use rustls::DistinguishedName;
use rustls_pki_types::CertificateDer;

use crate::certificate::Certificate;
use crate::pem;
use crate::refusal::Refusal;

/// The list of names in a handshake has 16 bits for its length; a client that gets none shows what it has.
const SUBJECTS_BYTES_MAX: usize = 60_000;

/// Why a bundle cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BundleError {
    #[error("no certificate in the CA bundle")]
    Empty,
    #[error("CA bundle: {0}")]
    Pem(String),
    /// `number` counts from 1.
    #[error("CA bundle, certificate {number}: {why}")]
    Certificate { number: usize, why: Refusal },
}

/// The certificates of a bundle.
#[derive(Debug, Default)]
pub struct Roots(Vec<Certificate>);

impl Roots {
    /// Reads a bundle in PEM.
    ///
    /// # Errors
    /// One that has no certificate, or one that cannot be read.
    pub fn from_pem(pem: &[u8]) -> Result<Self, BundleError> {
        Self::from_der(&pem::certificates(pem).map_err(BundleError::Pem)?)
    }

    /// The certificates that are given.
    ///
    /// # Errors
    /// None, or one that cannot be read.
    pub fn from_der(all: &[CertificateDer<'_>]) -> Result<Self, BundleError> {
        let read = |(at, der): (usize, &CertificateDer<'_>)| {
            Certificate::parse(der).map_err(|why| BundleError::Certificate { number: at + 1, why })
        };
        let roots = all.iter().enumerate().map(read).collect::<Result<Vec<_>, _>>()?;
        if roots.is_empty() { Err(BundleError::Empty) } else { Ok(Roots(roots)) }
    }

    /// The authorities of the host, read once. Those that cannot be read are left out.
    pub fn system() -> Arc<Self> {
        static SYSTEM: OnceLock<Arc<Roots>> = OnceLock::new();
        let read = || {
            let all = rustls_native_certs::load_native_certs().certs;
            Arc::new(Roots(all.iter().filter_map(|der| Certificate::parse(der).ok()).collect()))
        };
        SYSTEM.get_or_init(read).clone()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Certificate> {
        self.0.iter()
    }

    pub(crate) fn contains(&self, certificate: &Certificate) -> bool {
        self.0.iter().any(|root| root.der == certificate.der)
    }

    /// The names of all authorities of some bundles, each once, as a server tells them to clients that choose among
    /// several certificates. None where they would not fit.
    pub fn subjects<'a>(bundles: impl IntoIterator<Item = &'a Roots>) -> Vec<DistinguishedName> {
        let mut subjects: Vec<&[u8]> = Vec::new();
        for root in bundles.into_iter().flat_map(Roots::iter) {
            if !subjects.contains(&root.subject.as_slice()) {
                subjects.push(&root.subject);
            }
        }
        // Each has its own length before it.
        if subjects.iter().map(|subject| subject.len() + 2).sum::<usize>() > SUBJECTS_BYTES_MAX {
            return Vec::new();
        }
        subjects.into_iter().map(|subject| DistinguishedName::from(subject.to_vec())).collect()
    }
}
