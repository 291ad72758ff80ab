//! Parses the parts of a certificate that verification needs, and implements the per-certificate checks.

use std::collections::HashSet;
use std::sync::Arc;

use x509_parser::certificate::{X509Certificate, X509CertificateParser};
use x509_parser::error::X509Error;
use x509_parser::extensions::{
    BasicConstraints, ExtendedKeyUsage, InhibitAnyPolicy, KeyUsage, PolicyConstraints, PolicyMappings,
    SubjectAlternativeName, X509Extension,
};
use x509_parser::nom::Parser;
use x509_parser::prelude::FromDer;

use crate::error::VerificationError;
use crate::names::{Constraints, Name};
use crate::policies::{Link, Policies};
use crate::signature::{PublicKey, SigningAlgorithm};
use crate::subject_key::SubjectKey;

/// The OID prefix `id-ce` of the RFC 5280 extensions.
const ID_CE: [u8; 2] = [0x55, 0x1d];
/// The encoded value of version 3.
const V3: u32 = 2;

/// The purpose for which a certificate is presented.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// TLS client authentication.
    Client,
    /// TLS server authentication.
    Server,
}

/// A parsed certificate.
#[derive(Debug)]
pub struct Certificate {
    pub der: Arc<[u8]>,
    /// The DER-encoded subject and issuer. Names are compared in this form.
    pub subject: Vec<u8>,
    pub issuer: Vec<u8>,
    /// The human-readable subject.
    pub subject_text: String,
    /// The DER-encoded SubjectPublicKeyInfo.
    pub key_info: Vec<u8>,
    pub key: Option<PublicKey>,
    signed: Vec<u8>,
    signature: Vec<u8>,
    algorithm: Result<SigningAlgorithm, VerificationError>,
    not_before: i64,
    pub not_after: i64,
    extensions: Extensions,
}

/// The parsed extensions, all empty for a version 1 certificate.
#[derive(Debug, Default)]
struct Extensions {
    is_v3: bool,
    /// Whether there is an unhandled critical extension.
    has_unhandled: bool,
    basic_constraints: Option<BasicConstraints>,
    may_sign_certificates: Option<bool>,
    usage: Option<Usage>,
    names: Option<Vec<Name>>,
    encoded_names: Vec<u8>,
    constraints: Option<Constraints>,
    policies: Policies,
}

#[derive(Debug)]
struct Usage {
    client: bool,
    server: bool,
}

/// Checks that `der` is a well-formed certificate, without verifying its signature.
///
/// # Errors
///
/// Returns [`VerificationError::Malformed`] if it is not.
pub fn check_syntax(der: &[u8]) -> Result<(), VerificationError> {
    Certificate::parse(der).map(drop)
}

/// What the validation of API objects reads from a certificate.
#[derive(Debug)]
pub struct Summary {
    pub is_ca: bool,
    /// `None` if the key is of an unsupported type.
    pub key: Option<SubjectKey>,
    /// The validity period, in seconds since 1970.
    pub not_before: i64,
    pub not_after: i64,
    pub dns_names: Vec<String>,
    pub email_addresses: Vec<String>,
}

/// Parses a DER certificate, without verifying its signature.
///
/// # Errors
///
/// Returns [`VerificationError::Malformed`] if it is not well formed.
pub fn summarize(der: &[u8]) -> Result<Summary, VerificationError> {
    let Certificate { key, not_before, not_after, extensions, .. } = Certificate::parse(der)?;
    let mut dns_names = Vec::new();
    let mut email_addresses = Vec::new();
    for name in extensions.names.unwrap_or_default() {
        match name {
            Name::Dns(name) => dns_names.push(name),
            Name::Email(address) => email_addresses.push(address),
            _ => {}
        }
    }

    let is_ca = matches!(extensions.basic_constraints, Some(BasicConstraints { ca: true, .. }));
    Ok(Summary {
        is_ca,
        key: key.map(SubjectKey),
        not_before,
        not_after,
        dns_names,
        email_addresses,
    })
}

impl Certificate {
    pub fn parse(der: &[u8]) -> Result<Self, VerificationError> {
        let malformed = |reason: String| VerificationError::Malformed(reason);
        let parsed = X509CertificateParser::new().with_deep_parse_extensions(false).parse(der);
        let (rest, parsed) = parsed.map_err(|error| malformed(error.to_string()))?;
        if !rest.is_empty() {
            return Err(malformed("trailing data".to_owned()));
        }
        if parsed.signature_algorithm != parsed.tbs_certificate.signature {
            return Err(malformed("inner and outer signature algorithm identifiers don't match".to_owned()));
        }

        let extensions = Extensions::parse(&parsed).map_err(malformed)?;
        let key = parsed.public_key();
        Ok(Certificate {
            der: der.into(),
            subject: parsed.subject().as_raw().to_vec(),
            issuer: parsed.issuer().as_raw().to_vec(),
            subject_text: parsed.subject().to_string(),
            key_info: key.raw.to_vec(),
            key: PublicKey::from_spki(key),
            signed: parsed.tbs_certificate.as_ref().to_vec(),
            signature: parsed.signature_value.data.to_vec(),
            algorithm: SigningAlgorithm::from_identifier(&parsed.signature_algorithm),
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
            extensions,
        })
    }

    /// Checks the validity period and that there is no unhandled critical extension.
    pub fn check_validity(&self, now: i64) -> Result<(), VerificationError> {
        if self.extensions.has_unhandled {
            return Err(VerificationError::CriticalExtension);
        }
        if now < self.not_before {
            return Err(VerificationError::NotYetValid { now, not_before: self.not_before });
        }
        if now > self.not_after {
            return Err(VerificationError::Expired { now, not_after: self.not_after });
        }
        Ok(())
    }

    /// Checks that this certificate may sign certificates and has signed `child`, like Go's `CheckSignatureFrom`.
    pub fn check_signature_of(&self, child: &Certificate) -> Result<(), VerificationError> {
        let is_ca = match self.extensions.basic_constraints {
            Some(BasicConstraints { ca, .. }) => ca,
            // Basic constraints did not exist before version 3.
            None => !self.extensions.is_v3,
        };
        if !is_ca || self.extensions.may_sign_certificates == Some(false) {
            return Err(VerificationError::NotACa);
        }

        let key = self.key.as_ref().ok_or(VerificationError::UnknownAlgorithm)?;
        key.verify(child.algorithm.clone()?, &child.signed, &child.signature)
    }

    /// Checks this CA's constraints against `path`, which starts with the leaf. A root may be version 1, but an
    /// intermediate sent by the peer may not.
    pub fn check_constraints(
        &self,
        path: &[&Certificate],
        is_root: bool,
        comparisons_left: &mut usize,
    ) -> Result<(), VerificationError> {
        if !is_root && !matches!(self.extensions.basic_constraints, Some(BasicConstraints { ca: true, .. })) {
            return Err(VerificationError::NotACa);
        }
        if let Some(BasicConstraints { path_len_constraint: Some(max_path_length), .. }) =
            self.extensions.basic_constraints
            && path.len().saturating_sub(1) > max_path_length as usize
        {
            return Err(VerificationError::PathTooLong);
        }
        let Some(constraints) = &self.extensions.constraints else {
            return Ok(());
        };

        for name in path
            .iter()
            .filter_map(|certificate| certificate.extensions.names.as_ref())
            .flatten()
        {
            *comparisons_left = comparisons_left
                .checked_sub(constraints.comparisons())
                .ok_or(VerificationError::TooManySignatures)?;
            if let Some(reason) = constraints.violation(name) {
                return Err(VerificationError::NameConstraint(reason));
            }
        }
        Ok(())
    }

    pub fn has_ignored_constraints(&self) -> bool {
        self.extensions
            .constraints
            .as_ref()
            .is_some_and(|constraints| !constraints.are_supported())
    }

    /// Whether the extended key usage allows `purpose`. A certificate without that extension allows any.
    pub fn allows_usage(&self, purpose: Purpose) -> bool {
        self.extensions.usage.as_ref().is_none_or(|usage| match purpose {
            Purpose::Client => usage.client,
            Purpose::Server => usage.server,
        })
    }

    pub fn policy_link(&self) -> Link<'_> {
        Link {
            policies: &self.extensions.policies,
            is_self_issued: self.subject == self.issuer,
        }
    }

    /// Whether both certificates have the same subject, key and SANs, in which case a chain needs only one of them.
    pub fn is_same_entity(&self, other: &Certificate) -> bool {
        let names = |certificate: &Certificate| certificate.extensions.names.is_some();
        self.subject == other.subject
            && self.key_info == other.key_info
            && names(self) == names(other)
            && self.extensions.encoded_names == other.extensions.encoded_names
    }

    /// Returns the subject alternative names.
    pub fn names(&self) -> &[Name] {
        self.extensions.names.as_deref().unwrap_or_default()
    }
}

impl Extensions {
    fn parse(certificate: &X509Certificate<'_>) -> Result<Self, String> {
        let mut extensions = Extensions { is_v3: certificate.version().0 == V3, ..Self::default() };
        let all = certificate.extensions();
        if !all.is_empty() && !extensions.is_v3 {
            return Err("extensions in a certificate that is not of version 3".to_owned());
        }

        let mut seen = HashSet::new();
        for extension in all {
            if !seen.insert(extension.oid.as_bytes()) {
                return Err("certificate contains duplicate extensions".to_owned());
            }
            extensions.has_unhandled |= !extensions.handle(extension)? && extension.critical;
        }
        Ok(extensions)
    }

    /// Parses an extension and returns whether it is handled.
    fn handle(&mut self, extension: &X509Extension<'_>) -> Result<bool, String> {
        match extension.oid.as_bytes().strip_prefix(&ID_CE) {
            Some([15]) => {
                self.may_sign_certificates = cert_sign_flag(&parse_extension::<KeyUsage>(extension, "key usage")?)
            }
            Some([17]) => {
                let names = parse_extension::<SubjectAlternativeName<'_>>(extension, "subject alternative name")?;
                let names = names
                    .general_names
                    .iter()
                    .map(Name::from_general_name)
                    .collect::<Result<Vec<_>, _>>()?;
                let is_known = names.iter().any(Name::is_supported);
                self.names = Some(names);
                self.encoded_names = extension.value.to_vec();
                return Ok(is_known);
            }
            Some([19]) => {
                self.basic_constraints = Some(parse_extension::<BasicConstraints>(extension, "basic constraints")?);
            }
            Some([30]) => {
                let constraints = Constraints::parse(extension.value).ok_or("invalid name constraints extension")?;
                return Ok(self.constraints.insert(constraints).are_supported());
            }
            // CRL distribution points may be critical, although Go does not check revocation either.
            Some([31]) => {}
            Some([32]) => self
                .policies
                .read_asserted(extension.value)
                .ok_or("invalid certificate policies")?,
            Some([33]) => self
                .policies
                .set_mappings(&parse_extension::<PolicyMappings<'_>>(extension, "policy mappings")?),
            Some([36]) => self
                .policies
                .set_constraints(&parse_extension::<PolicyConstraints>(extension, "policy constraints")?),
            Some([37]) => {
                let usage = parse_extension::<ExtendedKeyUsage<'_>>(extension, "extended key usage")?;
                self.usage = Some(Usage {
                    client: usage.any || usage.client_auth,
                    server: usage.any || usage.server_auth,
                });
            }
            Some([54]) => {
                let inhibit = parse_extension::<InhibitAnyPolicy>(extension, "inhibit any policy")?;
                self.policies.inhibit_any_policy = Some(inhibit.skip_certs);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// Returns the `keyCertSign` flag, or `None` if no flag is set, which imposes no restriction.
fn cert_sign_flag(usage: &KeyUsage) -> Option<bool> {
    (usage.flags != 0).then(|| usage.key_cert_sign())
}

fn parse_extension<'a, T: FromDer<'a, X509Error>>(extension: &X509Extension<'a>, name: &str) -> Result<T, String> {
    match T::from_der(extension.value) {
        Ok(([], value)) => Ok(value),
        _ => Err(format!("invalid {name} extension")),
    }
}
