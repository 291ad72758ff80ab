//! Certificate revocation lists (CRLs).

use std::collections::BTreeMap;

use rustls_pki_types::CertificateRevocationListDer;
use rustls_pki_types::pem::PemObject;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

/// A file that is damaged, or has something else.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a revocation list")]
pub struct RevocationListError;

/// A certificate's serial number, in big-endian order without leading zeros.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Serial(Vec<u8>);

impl Serial {
    pub fn new(bytes: &[u8]) -> Self {
        Serial(bytes.iter().copied().skip_while(|byte| *byte == 0).collect())
    }

    /// Returns `None` for a malformed certificate.
    pub fn of(certificate: &[u8]) -> Option<Self> {
        Some(Serial::new(parse_x509_certificate(certificate).ok()?.1.raw_serial()))
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// The revoked serial numbers of a file, each with the Unix time of its revocation.
///
/// As in etcd, the file is trusted like a CA file, so its signature, issuer and dates do not matter. A list that has
/// expired thus neither locks everybody out nor lets a revoked certificate back in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevocationList(pub BTreeMap<Serial, i64>);

impl RevocationList {
    /// Reads lists in PEM, or one in DER.
    ///
    /// # Errors
    ///
    /// Fails if any list is damaged, because skipping it would accept its certificates.
    pub fn parse(content: &[u8]) -> Result<Self, RevocationListError> {
        let pem: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(content).collect();
        let mut lists = pem.map_err(|_| RevocationListError)?;
        if lists.is_empty() {
            lists.push(content.into());
        }
        let mut revoked = BTreeMap::new();
        for der in &lists {
            let (_, list) = parse_x509_crl(der).map_err(|_| RevocationListError)?;
            for entry in list.iter_revoked_certificates() {
                revoked.insert(Serial::new(entry.raw_serial()), entry.revocation_date.timestamp());
            }
        }
        Ok(RevocationList(revoked))
    }

    /// Whether a certificate of a chain is revoked. A malformed one is never part of a verified chain.
    pub fn revokes_any(&self, chain: &[impl AsRef<[u8]>]) -> bool {
        !self.0.is_empty() && chain.iter().filter_map(|der| Serial::of(der.as_ref())).any(|id| self.0.contains_key(&id))
    }
}
