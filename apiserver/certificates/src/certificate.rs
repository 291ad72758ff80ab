//! What counts of a certificate when it is judged.

use std::collections::HashSet;

use x509_parser::certificate::{X509Certificate, X509CertificateParser};
use x509_parser::error::X509Error;
use x509_parser::extensions::{
    BasicConstraints, ExtendedKeyUsage, InhibitAnyPolicy, KeyUsage, NameConstraints, PolicyConstraints, PolicyMappings,
    SubjectAlternativeName, X509Extension,
};
use x509_parser::nom::Parser;
use x509_parser::prelude::FromDer;

use crate::chain::Purpose;
use crate::names::{Constraints, Name};
use crate::policies::Policies;
use crate::refusal::Refusal;
use crate::signature::{Method, PublicKey};

/// id-ce: the extensions of RFC 5280.
const ID_CE: [u8; 2] = [0x55, 0x1d];
/// The version number of version 3.
const V3: u32 = 2;

/// A certificate, taken apart.
#[derive(Debug)]
pub struct Certificate {
    pub der: Vec<u8>,
    /// Names as they are encoded, which is how they are compared.
    pub subject: Vec<u8>,
    pub issuer: Vec<u8>,
    /// The subject for people.
    pub subject_text: String,
    /// The encoded public key with its algorithm.
    pub key_info: Vec<u8>,
    pub key: Option<PublicKey>,
    signed: Vec<u8>,
    signature: Vec<u8>,
    method: Result<Method, Refusal>,
    not_before: i64,
    pub not_after: i64,
    extensions: Extensions,
}

/// What the extensions say; all empty in version 1.
#[derive(Debug, Default)]
struct Extensions {
    is_v3: bool,
    /// There is one that must be understood and is not.
    has_unhandled: bool,
    /// Whether it is an authority, and how many authorities may stand between it and a leaf.
    basic: Option<(bool, Option<u32>)>,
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

/// Checks that `der` is a well-formed certificate, whoever signed it.
///
/// # Errors
/// [`Refusal::Malformed`].
pub fn check_syntax(der: &[u8]) -> Result<(), Refusal> {
    Certificate::parse(der).map(drop)
}

impl Certificate {
    pub fn parse(der: &[u8]) -> Result<Self, Refusal> {
        let malformed = |why: String| Refusal::Malformed(why);
        let parsed = X509CertificateParser::new().with_deep_parse_extensions(false).parse(der);
        let (rest, parsed) = parsed.map_err(|error| malformed(error.to_string()))?;
        if !rest.is_empty() {
            return Err(malformed("trailing data".to_owned()));
        }
        if parsed.signature_algorithm != parsed.tbs_certificate.signature {
            return Err(malformed("inner and outer signature algorithm identifiers don't match".to_owned()));
        }
        let extensions = Extensions::read(&parsed).map_err(malformed)?;
        let key = parsed.public_key();
        Ok(Certificate {
            der: der.to_vec(),
            subject: parsed.subject().as_raw().to_vec(),
            issuer: parsed.issuer().as_raw().to_vec(),
            subject_text: parsed.subject().to_string(),
            key_info: key.raw.to_vec(),
            key: PublicKey::of(key),
            signed: parsed.tbs_certificate.as_ref().to_vec(),
            signature: parsed.signature_value.data.to_vec(),
            method: Method::of(&parsed.signature_algorithm),
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
            extensions,
        })
    }

    /// Whether it may be used at all, now.
    pub fn check_itself(&self, now: i64) -> Result<(), Refusal> {
        if self.extensions.has_unhandled {
            return Err(Refusal::CriticalExtension);
        }
        if now < self.not_before {
            return Err(Refusal::NotYetValid { now, not_before: self.not_before });
        }
        if now > self.not_after {
            return Err(Refusal::Expired { now, not_after: self.not_after });
        }
        Ok(())
    }

    /// Whether it signed another certificate, and may.
    pub fn check_signed(&self, child: &Certificate) -> Result<(), Refusal> {
        let is_authority = match self.extensions.basic {
            Some((is_authority, _)) => is_authority,
            // Before version 3 there was no way to say so.
            None => !self.extensions.is_v3,
        };
        if !is_authority || self.extensions.may_sign_certificates == Some(false) {
            return Err(Refusal::NoAuthority);
        }
        let key = self.key.as_ref().ok_or(Refusal::UnknownAlgorithm)?;
        key.verify(child.method.clone()?, &child.signed, &child.signature)
    }

    /// Whether it may stand above `path`, which begins with the leaf. A root may be of version 1, an authority that
    /// the other side has sent may not.
    pub fn check_above(
        &self,
        path: &[&Certificate],
        is_root: bool,
        comparisons_left: &mut usize,
    ) -> Result<(), Refusal> {
        if !is_root && !matches!(self.extensions.basic, Some((true, _))) {
            return Err(Refusal::NoAuthority);
        }
        if let Some((_, Some(longest))) = self.extensions.basic
            && path.len().saturating_sub(1) > longest as usize
        {
            return Err(Refusal::PathTooLong);
        }
        let Some(constraints) = &self.extensions.constraints else { return Ok(()) };
        for name in path.iter().filter_map(|below| below.extensions.names.as_ref()).flatten() {
            *comparisons_left =
                comparisons_left.checked_sub(constraints.comparisons()).ok_or(Refusal::TooManySignatures)?;
            if let Some(why) = constraints.objection_to(name) {
                return Err(Refusal::NameConstraint(why));
            }
        }
        Ok(())
    }

    /// Whether it may be used for a purpose; one that says nothing may be used for all.
    pub fn serves(&self, purpose: Purpose) -> bool {
        self.extensions.usage.as_ref().is_none_or(|usage| match purpose {
            Purpose::Client => usage.client,
            Purpose::Server => usage.server,
        })
    }

    pub fn policies(&self) -> &Policies {
        &self.extensions.policies
    }

    /// Whether both are for the same owner of the same key: a path that has one needs no other.
    pub fn is_same_owner(&self, other: &Certificate) -> bool {
        let names = |of: &Certificate| of.extensions.names.is_some();
        self.subject == other.subject
            && self.key_info == other.key_info
            && names(self) == names(other)
            && self.extensions.encoded_names == other.extensions.encoded_names
    }

    /// Whether it names what it is for, without which no server can be recognised.
    pub fn has_names(&self) -> bool {
        self.extensions.names.is_some()
    }
}

impl Extensions {
    fn read(certificate: &X509Certificate<'_>) -> Result<Self, String> {
        let mut found = Extensions { is_v3: certificate.version().0 == V3, ..Self::default() };
        let all = certificate.extensions();
        if !all.is_empty() && !found.is_v3 {
            return Err("extensions in a certificate that is not of version 3".to_owned());
        }
        let mut seen = HashSet::new();
        for extension in all {
            if !seen.insert(extension.oid.as_bytes()) {
                return Err("certificate contains duplicate extensions".to_owned());
            }
            found.has_unhandled |= !found.handle(extension)? && extension.critical;
        }
        Ok(found)
    }

    /// Whether the extension is one whose meaning is followed.
    fn handle(&mut self, extension: &X509Extension<'_>) -> Result<bool, String> {
        match extension.oid.as_bytes().strip_prefix(&ID_CE) {
            Some([15]) => self.may_sign_certificates = signs(&whole::<KeyUsage>(extension, "key usage")?),
            Some([17]) => {
                let names = whole::<SubjectAlternativeName<'_>>(extension, "subject alternative name")?;
                let names = names.general_names.iter().map(Name::of).collect::<Result<Vec<_>, _>>()?;
                let is_known = names.iter().any(Name::is_known);
                (self.names, self.encoded_names) = (Some(names), extension.value.to_vec());
                return Ok(is_known);
            }
            Some([19]) => {
                let basic = whole::<BasicConstraints>(extension, "basic constraints")?;
                self.basic = Some((basic.ca, basic.path_len_constraint));
            }
            Some([30]) => {
                let constraints = Constraints::read(&whole::<NameConstraints<'_>>(extension, "name constraints")?)?;
                return Ok(self.constraints.insert(constraints).are_known());
            }
            // CRL distribution points may be critical, although Go checks no revocations either.
            Some([31]) => {}
            Some([32]) => self.policies.read_asserted(extension.value).ok_or("invalid certificate policies")?,
            Some([33]) => self.policies.set_mappings(&whole::<PolicyMappings<'_>>(extension, "policy mappings")?),
            Some([36]) => self.policies.set_constraints(&whole::<PolicyConstraints>(extension, "policy constraints")?),
            Some([37]) => {
                let usage = whole::<ExtendedKeyUsage<'_>>(extension, "extended key usage")?;
                self.usage =
                    Some(Usage { client: usage.any || usage.client_auth, server: usage.any || usage.server_auth });
            }
            Some([54]) => {
                let inhibit = whole::<InhibitAnyPolicy>(extension, "inhibit any policy")?;
                self.policies.inhibit_any_policy = Some(inhibit.skip_certs);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// A usage without any flag says nothing.
fn signs(usage: &KeyUsage) -> Option<bool> {
    (usage.flags != 0).then(|| usage.key_cert_sign())
}

fn whole<'a, T: FromDer<'a, X509Error>>(extension: &X509Extension<'a>, what: &str) -> Result<T, String> {
    match T::from_der(extension.value) {
        Ok(([], value)) => Ok(value),
        _ => Err(format!("invalid {what} extension")),
    }
}
