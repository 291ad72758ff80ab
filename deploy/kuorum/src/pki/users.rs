//! Finds the API's users in the record of issued certificates, because users take their kubeconfigs with them.

use std::collections::BTreeSet;

use anyhow::Result;

use super::ca::Usage;
use super::directory::{certificates_in, read, read_bundle, read_replaced};
use super::inspect::inspect;
use super::issued::{Record, recorded_in};
use super::layout::Layout;
use super::revoked::Revoked;

/// A client certificate from a present or earlier cluster CA.
pub struct UserCertificate {
    pub record: Record,
    pub state: State,
}

/// Whether front-ends accept a certificate, or why they do not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Valid,
    NotYetValid,
    Revoked,
    Expired,
    CaRetired,
}

/// Returns the certificates that are not files of the directory, in the order of their users. One that has expired or
/// lost its CA is left out if its user has a valid one.
pub fn certificates(layout: &Layout) -> Result<Vec<UserCertificate>> {
    let mut certificates = recorded(layout)?;
    let users_with_access: BTreeSet<String> = certificates
        .iter()
        .filter(|certificate| certificate.state == State::Valid)
        .map(|certificate| certificate.record.user.clone())
        .collect();
    certificates.retain(|certificate| match certificate.state {
        State::Expired | State::CaRetired => !users_with_access.contains(&certificate.record.user),
        State::Valid | State::NotYetValid | State::Revoked => true,
    });

    let files = in_files(layout)?;
    certificates.retain(|certificate| files.iter().all(|file| file.der != certificate.record.der));
    certificates.sort_by_key(|certificate| (certificate.record.user.clone(), certificate.record.not_after));
    Ok(certificates)
}

/// Returns the certificates that are files beside the cluster CA, such as the administrator's.
pub fn in_files(layout: &Layout) -> Result<Vec<Record>> {
    let mut records = Vec::new();
    for path in certificates_in(layout.dir())? {
        records.extend(Record::parse(&read(&path)?));
    }
    Ok(records)
}

fn recorded(layout: &Layout) -> Result<Vec<UserCertificate>> {
    let trusted = read_bundle(&layout.ca().cert)?;
    let known = trusted.with(&read_replaced(&layout.ca().cert)?);
    let revoked = Revoked::read(layout)?;

    let mut certificates = Vec::new();
    for record in recorded_in(layout.dir())? {
        // The record also has serving certificates, and those of the front proxy's CA.
        let pem = record.pem();
        let Ok(info) = inspect(&pem) else { continue };
        if info.leaf.usage == Usage::Server || !known.has_signed(&pem) {
            continue;
        }

        let state = if !trusted.has_signed(&pem) {
            State::CaRetired
        } else if info.time_left().is_negative() {
            State::Expired
        } else if revoked.has_api_certificate(&pem) {
            State::Revoked
        } else if info.is_not_yet_valid() {
            State::NotYetValid
        } else {
            State::Valid
        };
        certificates.push(UserCertificate { record, state });
    }
    Ok(certificates)
}
