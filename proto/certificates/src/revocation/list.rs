//! One revocation list: its entries, and the issuer whose certificates they name.

use std::collections::BTreeMap;

use time::Duration;
use x509_parser::num_bigint::BigUint;
use x509_parser::oid_registry::{OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER, OID_X509_EXT_ISSUER};
use x509_parser::parse_x509_crl;
use x509_parser::revocation_list::CertificateRevocationList;
use x509_parser::x509::X509Name;

use super::error::RevocationListError;
use super::identifiers::Serial;
use super::issuer::IssuerName;

/// A signed list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Crl {
    der: Vec<u8>,
    /// `None` if the entries apply to the certificates of any issuer.
    issuer: Option<IssuerName>,
    entries: BTreeMap<Serial, i64>,
}

impl Crl {
    /// The time until the next update of a list that applies to any issuer.
    ///
    /// Release 0.4 put the serial numbers of several CAs into one list under the name of one, and `kuorum pki` still
    /// does where it does not know the issuer. Such a list is recognized by this validity, a CRL number that is one
    /// more than its entries, and no other extension than the authority key identifier.
    pub const ANY_ISSUER_VALIDITY: Duration = Duration::days(3650);

    /// Returns the list at the start of `der`, and what follows it.
    pub(super) fn parse_first(der: &[u8]) -> Result<(Self, &[u8]), RevocationListError> {
        let (rest, list) = parse_x509_crl(der).map_err(|_| RevocationListError::Damaged)?;

        let has_one_issuer = !has_any_issuer_form(&list) && !is_indirect(&list);
        let issuer = has_one_issuer.then(|| IssuerName::new(list.issuer()));
        let entries = list
            .iter_revoked_certificates()
            .map(|entry| (Serial::new(entry.raw_serial()), entry.revocation_date.timestamp()))
            .collect();
        Ok((Self { der: list.as_raw().to_vec(), issuer, entries }, rest))
    }

    pub(super) fn der(&self) -> &[u8] {
        &self.der
    }

    /// The revoked serial numbers, each with the Unix time of its revocation.
    pub fn entries(&self) -> &BTreeMap<Serial, i64> {
        &self.entries
    }

    pub fn applies_to(&self, issuer: &X509Name<'_>) -> bool {
        self.issuer.as_ref().is_none_or(|own| *own == IssuerName::new(issuer))
    }

    pub fn applies_to_any_issuer(&self) -> bool {
        self.issuer.is_none()
    }

    /// Whether both lists apply to the same certificates.
    pub fn has_scope_of(&self, other: &Self) -> bool {
        self.issuer == other.issuer
    }
}

/// See [`Crl::ANY_ISSUER_VALIDITY`]. Taking another tool's list for one of these revokes more, never less.
fn has_any_issuer_form(list: &CertificateRevocationList<'_>) -> bool {
    let validity = list
        .next_update()
        .map(|next| next.to_datetime() - list.last_update().to_datetime());
    let expected_number = BigUint::from(list.iter_revoked_certificates().count() + 1);

    validity == Some(Crl::ANY_ISSUER_VALIDITY)
        && list.crl_number() == Some(&expected_number)
        && matches!(list.extensions(), [first, _number] if first.oid == OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER)
        && list.iter_revoked_certificates().all(|entry| entry.extensions().is_empty())
}

/// Whether entries name other issuers than that of the list (RFC 5280, section 5.3.3).
fn is_indirect(list: &CertificateRevocationList<'_>) -> bool {
    list.iter_revoked_certificates()
        .any(|entry| entry.find_extension(&OID_X509_EXT_ISSUER).is_some())
}
