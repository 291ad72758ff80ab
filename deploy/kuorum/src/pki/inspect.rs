//! Reads a certificate's subject, SANs, usage and expiry, for renewal and listing.

use std::net::IpAddr;

use anyhow::{Context, Result, bail};
use kuorum_storage::subject;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use time::{Duration, OffsetDateTime};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::ca::{Leaf, Usage, now};

/// Stands for organizations that members deny, and is denied too.
const MALFORMED_ROLE: &str = "kuorum:malformed";

/// The certificate fields that kuorum uses.
#[derive(Debug)]
pub struct CertificateInfo {
    /// The parameters needed to reissue the certificate.
    pub leaf: Leaf,
    /// The issuer's common name.
    pub issuer: String,
    /// The start of the validity.
    pub not_before: OffsetDateTime,
    /// The expiry time.
    pub not_after: OffsetDateTime,
    /// Whether `leaf` has every attribute of the subject.
    pub is_subject_reproducible: bool,
}

impl CertificateInfo {
    /// Returns the time until the expiry, which is negative afterwards.
    pub fn time_left(&self) -> Duration {
        self.not_after - now()
    }

    /// Whether the validity begins in the future, as when a clock that was ahead has issued the certificate.
    pub fn is_not_yet_valid(&self) -> bool {
        self.not_before > now()
    }
}

/// Whether the first certificate in a PEM text is a CA's. One of version 1 has no extensions, and is one if it is
/// self-issued.
pub fn is_ca(pem: &str) -> bool {
    let Ok(der) = CertificateDer::from_pem_slice(pem.as_bytes()) else {
        return false;
    };
    X509Certificate::from_der(&der).is_ok_and(|(_, cert)| {
        cert.is_ca() || (cert.extensions().is_empty() && cert.subject().as_raw() == cert.issuer().as_raw())
    })
}

/// Parses the first certificate in a PEM text.
pub fn inspect(pem: &str) -> Result<CertificateInfo> {
    let der = CertificateDer::from_pem_slice(pem.as_bytes()).context("no certificate in PEM format")?;
    let (_, cert) = X509Certificate::from_der(&der).context("not an X.509 certificate")?;
    let Some(common_name) = first_text(cert.subject().iter_common_name()) else {
        bail!("the certificate has no common name");
    };

    let mut hosts = Vec::new();
    if let Some(names) = cert.subject_alternative_name().context("subject alternative names")? {
        for name in &names.value.general_names {
            match name {
                GeneralName::DNSName(name) => hosts.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => hosts.push(address(bytes)?.to_string()),
                _ => {}
            }
        }
    }

    let usage = match cert.extended_key_usage().context("extended key usage")? {
        Some(usage) if usage.value.server_auth && usage.value.client_auth => Usage::Both,
        Some(usage) if usage.value.server_auth => Usage::Server,
        // Without the extension every usage is allowed, and host names show that the certificate serves.
        None if !hosts.is_empty() => Usage::Both,
        _ => Usage::Client,
    };

    // A renewal keeps one organization, and must not lose a prefix or make a malformed one valid.
    let organization = match subject::restricted_prefix(cert.subject().iter_organization().map(|o| o.attr_value().data))
    {
        Ok(Some(prefix)) => Some(format!("{}{prefix}", subject::PREFIX_ORGANIZATION)),
        Ok(None) => first_text(cert.subject().iter_organization()),
        Err(subject::Malformed) => Some(MALFORMED_ROLE.to_owned()),
    };

    Ok(CertificateInfo {
        is_subject_reproducible: cert.subject().iter_attributes().count() == 1 + usize::from(organization.is_some()),
        leaf: Leaf { common_name, organization, hosts, usage },
        issuer: first_text(cert.issuer().iter_common_name()).unwrap_or_default(),
        not_before: cert.validity().not_before.to_datetime(),
        not_after: cert.validity().not_after.to_datetime(),
    })
}

fn first_text<'a>(
    mut attributes: impl Iterator<Item = &'a x509_parser::x509::AttributeTypeAndValue<'a>>,
) -> Option<String> {
    attributes
        .next()
        .and_then(|attribute| attribute.as_str().ok())
        .map(str::to_owned)
}

fn address(bytes: &[u8]) -> Result<IpAddr> {
    if let Ok(v4) = <[u8; 4]>::try_from(bytes) {
        return Ok(IpAddr::from(v4));
    }
    if let Ok(v6) = <[u8; 16]>::try_from(bytes) {
        return Ok(IpAddr::from(v6));
    }
    bail!("invalid IP address SAN of {} bytes", bytes.len())
}
