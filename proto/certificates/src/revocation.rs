//! Certificate revocation lists (CRLs), which name certificates by issuer and serial number (RFC 5280, section 6.3.3).
//!
//! As in etcd, a file of lists is trusted like a CA file, so signatures and dates do not matter. A list that has
//! expired thus neither locks everybody out nor lets a revoked certificate back in.

mod error;
mod file;
mod identifiers;
mod issuer;
mod list;

use x509_parser::parse_x509_certificate;

pub use error::RevocationListError;
pub use identifiers::{Fingerprint, Serial};
pub use list::Crl;

/// All lists of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevocationList {
    pub lists: Vec<Crl>,
}

impl RevocationList {
    /// Reads one or more lists, which are either all in PEM or all in DER.
    ///
    /// # Errors
    ///
    /// Fails if any part of the file may be a list that cannot be read, because skipping it would accept its
    /// certificates.
    pub fn parse(content: &[u8]) -> Result<Self, RevocationListError> {
        Ok(Self { lists: file::parse(content)? })
    }

    /// Whether no list has an entry.
    pub fn is_empty(&self) -> bool {
        self.lists.iter().all(|list| list.entries().is_empty())
    }

    /// Whether this certificate is revoked. A malformed one is, unless nothing is.
    pub fn revokes(&self, certificate_der: &[u8]) -> bool {
        if self.is_empty() {
            return false;
        }
        let Ok((_, certificate)) = parse_x509_certificate(certificate_der) else {
            return true;
        };

        let serial = Serial::new(certificate.raw_serial());
        self.lists
            .iter()
            .any(|list| list.entries().contains_key(&serial) && list.applies_to(certificate.issuer()))
    }

    /// Encodes the lists, each as its issuer has signed it.
    pub fn to_pem(&self) -> String {
        self.lists
            .iter()
            .map(|list| crate::pem::encode(file::PEM_LABEL, list.der()))
            .collect()
    }
}
