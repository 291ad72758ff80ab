//! Validation of CertificateSigningRequest: the request, the signer, and conditions that cannot be revoked. Upstream:
//! `pkg/apis/certificates/validation`.

use std::collections::HashSet;

use kuorum_certificates::{pem, request_key, verify_request};
use kuorum_schema::api::Items;
use kuorum_schema::api::certificates_v1::{
    CertificateSigningRequest as Csr, CertificateSigningRequestCondition, CertificateSigningRequestSpec,
};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Gate;

use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::path::Path;
use crate::signers;

const USAGES: [&str; 23] = [
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];

/// The signer that v1beta1 assigned to requests without one.
const LEGACY_SIGNER: &str = "kubernetes.io/legacy-unknown";
/// Minimum for `expirationSeconds`.
const SECONDS_MIN: i64 = 600;
/// Condition types that must be `True` and cannot be removed.
const DECISIONS: [&str; 3] = ["Approved", "Denied", "Failed"];

/// Upstream: `ValidateCertificateSigningRequestCreate`.
pub fn create(csr: &Csr, context: &Context) -> Errors {
    let mut errors = Errors::new();
    let spec = csr.spec();
    let path = Path::SPEC;
    let invalid_request = |detail: &str| {
        let request = CertificateSigningRequestSpec::REQUEST;
        FieldError::invalid(path.child(request), spec.as_sent(request), detail)
    };
    let request = validate_request(spec.request());
    errors.extend(request.as_ref().err().map(|detail| invalid_request(detail)));

    let usages = path.child(CertificateSigningRequestSpec::USAGES);
    validate_usages(spec.usages(), &usages, &mut errors);
    if request.is_ok_and(|der| request_key(&der).is_ok_and(|key| key.is_ml_dsa())) {
        if context.features.enabled(Gate::CertificateSigningRequestMLDSA) {
            validate_ml_dsa_usages(spec, &usages, &mut errors);
        } else {
            errors.push(invalid_request("ML-DSA keys cannot be used for requests"));
        }
    }
    let signer = spec.signer_name();
    if signer == LEGACY_SIGNER {
        let detail = "the legacy signerName is not allowed via this API version";
        errors.push(FieldError::invalid(
            path.child(CertificateSigningRequestSpec::SIGNER_NAME),
            &signer.into(),
            detail,
        ));
    } else {
        signers::validate_signer_name(signer, path.child(CertificateSigningRequestSpec::SIGNER_NAME), &mut errors);
    }

    if let Some(seconds) = spec.expiration_seconds().filter(|seconds| *seconds < SECONDS_MIN) {
        let detail = "may not specify a duration less than 600 seconds (10 minutes)";
        errors.push(FieldError::invalid(
            path.child(CertificateSigningRequestSpec::EXPIRATION_SECONDS),
            &seconds.into(),
            detail,
        ));
    }
    errors
}

/// The stored certificate is not checked again, as with upstream's `allowArbitraryCertificate`.
fn validate_status(csr: &Csr, old: &Csr) -> Errors {
    let mut errors = Errors::new();
    validate_conditions(csr, old, &mut errors);
    let issued = csr.status().certificate();
    if issued != old.status().certificate()
        && let Err(detail) = validate_certificate(issued)
    {
        errors.push(FieldError::invalid("status.certificate", &"<certificate data>".into(), &detail));
    }
    errors
}

/// Returns the request in DER. Upstream: `validateCSR`.
fn validate_request(encoded: &str) -> Result<Vec<u8>, String> {
    let text = pem::decoded(encoded);
    let block = pem::blocks(&text)
        .into_iter()
        .next()
        .filter(|block| block.label == "CERTIFICATE REQUEST");
    let block = block.ok_or("PEM block type must be CERTIFICATE REQUEST")?;

    // PEM parsers differ in which malformed blocks they skip, so a signer could otherwise use a different request than
    // admission checked.
    if text.matches("-----BEGIN CERTIFICATE REQUEST").count() > 1 {
        return Err("must contain only one CERTIFICATE REQUEST PEM block".to_owned());
    }
    verify_request(&block.bytes).map_err(|error| error.to_string())?;
    Ok(block.bytes)
}

/// Requires an issued certificate to be empty or a chain of PEM blocks. Upstream: `validateCertificate`.
fn validate_certificate(encoded: &str) -> Result<(), String> {
    if encoded.is_empty() {
        return Ok(());
    }

    let blocks = pem::blocks(&pem::decoded(encoded));
    for block in &blocks {
        if block.label != "CERTIFICATE" {
            return Err(format!("only CERTIFICATE PEM blocks are allowed, found {:?}", block.label));
        }
        if block.headers {
            return Err("no PEM block headers are permitted".to_owned());
        }
        if block.bytes.is_empty() {
            return Err("found CERTIFICATE PEM block containing 0 certificates".to_owned());
        }
        kuorum_certificates::check_syntax(&block.bytes).map_err(|_| "x509: malformed certificate")?;
    }

    if blocks.is_empty() {
        Err("must contain at least one CERTIFICATE PEM block".to_owned())
    } else {
        Ok(())
    }
}

fn validate_usages(usages: Items<&str>, path: &Path, errors: &mut Errors) {
    if usages.is_empty() {
        errors.push(FieldError::required(path, ""));
    }

    for (i, usage) in usages.iter().enumerate() {
        if !USAGES.contains(&usage) {
            errors.push(FieldError::not_supported(path.index(i), &usage.into(), &USAGES));
        }
    }

    let mut seen = HashSet::new();
    for (i, usage) in usages.iter().enumerate().filter(|(_, usage)| !seen.insert(*usage)) {
        errors.push(FieldError::duplicate(path.index(i), &usage.into()));
    }
}

/// An ML-DSA key can only sign.
fn validate_ml_dsa_usages(spec: &CertificateSigningRequestSpec, path: &Path, errors: &mut Errors) {
    const OTHER: [&str; 5] =
        ["data encipherment", "decipher only", "encipher only", "key agreement", "key encipherment"];
    const SIGNING: [&str; 4] = ["cert sign", "content commitment", "crl sign", "digital signature"];

    for (i, usage) in spec.usages().iter().enumerate().filter(|(_, usage)| OTHER.contains(usage)) {
        let detail = format!("When using ML-DSA keys, the usages [{}] are not allowed", OTHER.join(" "));
        errors.push(FieldError::invalid(path.index(i), &usage.into(), &detail));
    }
    if !spec.usages().iter().any(|usage| SIGNING.contains(&usage)) {
        let detail = format!("When using ML-DSA keys, at least one of [{}] usages are required", SIGNING.join(" "));
        errors.push(FieldError::invalid(path, spec.as_sent(CertificateSigningRequestSpec::USAGES), &detail));
    }
}

/// Empty, repeated and contradictory types, which v1beta1 allowed, may stay if `old` has them. Upstream:
/// `validateConditions`.
fn validate_conditions(csr: &Csr, old: &Csr, errors: &mut Errors) {
    let stored: HashSet<&str> = old.status().conditions().iter().map(|condition| condition.r#type()).collect();
    let has_both = |types: &HashSet<&str>| types.contains("Approved") && types.contains("Denied");
    let list = Path::new("status.conditions");
    let mut seen: HashSet<&str> = HashSet::new();

    for (i, condition) in csr.status().conditions().iter().enumerate() {
        let path = list.index(i);
        let kind = condition.r#type();
        let status = condition.status();
        if kind.is_empty() && !stored.contains("") {
            errors.push(FieldError::required(path.child(CertificateSigningRequestCondition::TYPE), ""));
        }

        let allowed: &[&str] = if DECISIONS.contains(&kind) {
            &["True"]
        } else {
            &["False", "True", "Unknown"]
        };

        if status.is_empty() {
            errors.push(FieldError::required(path.child(CertificateSigningRequestCondition::STATUS), ""));
        } else if !allowed.contains(&status) {
            errors.push(FieldError::not_supported(
                path.child(CertificateSigningRequestCondition::STATUS),
                &status.into(),
                allowed,
            ));
        }

        let is_repeated = !seen.insert(kind);
        if matches!(kind, "Approved" | "Denied") && has_both(&seen) && !has_both(&stored) {
            let detail = "Approved and Denied conditions are mutually exclusive";
            errors.push(FieldError::invalid(list, &kind.into(), detail));
        }
        if is_repeated && stored.len() == old.status().conditions().len() {
            errors.push(FieldError::duplicate(path.child(CertificateSigningRequestCondition::TYPE), &kind.into()));
        }
    }
}

/// Upstream: `ValidateCertificateSigningRequestUpdate`, `ValidateCertificateSigningRequestStatusUpdate`,
/// `ValidateCertificateSigningRequestApprovalUpdate`.
pub fn update(new: &Csr, old: &Csr, context: &Context) -> Errors {
    if context.subresource.is_empty() && context.features.has(Change::UNCHECKED_CSR_ON_UPDATE) {
        return Errors::new();
    }

    // An update cannot change the spec, which may have the legacy signer or the usages that v1beta1 allowed.
    let mut errors = validate_status(new, old);
    let count = |csr: &Csr, kind: &str| {
        csr.status()
            .conditions()
            .iter()
            .filter(|condition| condition.r#type() == kind)
            .count()
    };

    let mut forbid = |verb: &str, kind: &str| {
        let detail = format!("updates may not {verb} a condition of type {kind:?}");
        errors.push(FieldError::forbidden("status.conditions", &detail));
    };
    for kind in DECISIONS {
        if count(new, kind) < count(old, kind) {
            forbid("remove", kind);
        }
    }

    for kind in ["Approved", "Denied"] {
        if context.subresource != "approval" && count(new, kind) > count(old, kind) {
            forbid("add", kind);
        }
    }

    if new.status().certificate() != old.status().certificate() {
        let detail = match context.subresource {
            "status" if !old.status().certificate().is_empty() => "updates may not modify existing certificate content",
            "status" => return errors,
            _ => "updates may not set certificate content",
        };
        errors.push(FieldError::forbidden("status.certificate", detail));
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::{Value, json};

    /// Pairs of condition type and reason.
    type Conditions<'a> = &'a [(&'a str, &'a str)];

    #[test]
    fn decisions_need_the_approval_subresource_and_are_final() {
        let with = |conditions: Conditions| {
            let conditions: Vec<Value> = conditions
                .iter()
                .map(|(kind, reason)| json!({"type": kind, "status": "True", "reason": reason}))
                .collect();
            json!({"status": {"conditions": conditions}})
        };

        let cases: [(&str, Conditions, Conditions, &[&str]); 7] = [
            ("approval", &[], &[("Approved", "a")], &[]),
            ("approval", &[("Approved", "a")], &[("Approved", "b")], &[]),
            ("approval", &[("Approved", "a"), ("Failed", "a")], &[], &["remove Approved", "remove Failed"]),
            ("status", &[], &[("Approved", "a")], &["add Approved"]),
            ("status", &[], &[("Failed", "a")], &[]),
            ("status", &[("Failed", "a")], &[("Failed", "b")], &[]),
            ("status", &[("Failed", "a")], &[("Denied", "b")], &["remove Failed", "add Denied"]),
        ];

        for (subresource, before, after, rejected) in cases {
            let context = Context { subresource, ..Context::default() };
            let actual: Vec<String> = update(Csr::of(&with(after)), Csr::of(&with(before)), &context)
                .iter()
                .filter(|error| error.field == "status.conditions")
                .map(|error| error.message.clone())
                .collect();

            let expected: Vec<String> = rejected
                .iter()
                .filter_map(|rejection| rejection.split_once(' '))
                .map(|(verb, kind)| format!("Forbidden: updates may not {verb} a condition of type {kind:?}"))
                .collect();
            assert_eq!(actual, expected, "{subresource}: {before:?} to {after:?}");
        }
    }
}
