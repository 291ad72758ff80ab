//! Validation of a new PodCertificateRequest: the identities, the lifetime, and the key with the proof of its
//! possession.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_certificates::{KeyError, SubjectKey, request_key, verify_request};
use kuorum_schema::Value;
use kuorum_schema::api::certificates_v1::PodCertificateRequestSpec as Spec;
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::names::validate_dns1123_subdomain;

use super::legacy_key::{KEY, PROOF};
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::signers;
use crate::validators::invalid_each;

const UID_BYTES_MAX: usize = 128;
/// The limit for the PKCS #10 request, for the key and for the proof.
const KEY_BYTES_MAX: usize = 10 * 1024;
pub const LIFETIME_MIN: i64 = 60 * 60;

const STUB_PATH: &str = "spec.stubPKCS10Request";
const KEY_PATH: &str = "spec.pkixPublicKey";
const PROOF_PATH: &str = "spec.proofOfPossession";
const UNKNOWN_TYPE: &str = "unknown public key type; supported types are Ed25519, ECDSA, and RSA";
const UNKNOWN_STUB_TYPE: &str = "unknown public key type; supported types are Ed25519, ECDSA, RSA, and ML-DSA";

/// Upstream: `ValidatePodCertificateRequestCreate`.
pub fn validate(spec: &Spec, features: Features) -> Errors {
    let path = Path::SPEC;
    let mut errors = Errors::new();
    signers::validate_signer_name(spec.signer_name(), path.child(Spec::SIGNER_NAME), &mut errors);

    let annotations = spec.unverified_user_annotations().raw();
    signers::validate_user_annotations(annotations, &path.child(Spec::UNVERIFIED_USER_ANNOTATIONS), &mut errors);
    for (name_field, name, uid_field, uid) in [
        ("podName", spec.pod_name(), "podUID", spec.pod_uid()),
        ("serviceAccountName", spec.service_account_name(), "serviceAccountUID", spec.service_account_uid()),
        ("nodeName", spec.node_name(), "nodeUID", spec.node_uid()),
    ] {
        invalid_each(path.child(name_field), name, validate_dns1123_subdomain(name), &mut errors);
        if uid.is_empty() {
            errors.push(FieldError::invalid(path.child(uid_field), &uid.into(), "must not be empty"));
        } else if uid.len() > UID_BYTES_MAX {
            errors.push(FieldError::too_long(path.child(uid_field), UID_BYTES_MAX));
        }
    }

    let seconds = spec.max_expiration_seconds().unwrap_or_default();
    let max = signers::longest_expiration_seconds(spec.signer_name());
    if !(LIFETIME_MIN..=max).contains(&seconds) {
        let detail = format!("must be in the range [{LIFETIME_MIN}, {max}]");
        errors.push(FieldError::invalid(path.child(Spec::MAX_EXPIRATION_SECONDS), &seconds.into(), &detail));
    }

    errors.extend(validate_key(spec, features).err());
    errors
}

/// Returns the key to which the certificate must be issued.
pub fn requested_key(spec: &Spec) -> Result<SubjectKey, FieldError> {
    match decode(&spec[Spec::STUB_PKCS10_REQUEST]).as_slice() {
        [] => parse_key(spec),
        stub => parse_stub(stub),
    }
}

fn decode(bytes: &Value) -> Vec<u8> {
    STANDARD.decode(bytes.as_str().unwrap_or_default()).unwrap_or_default()
}

/// Upstream: `validateStubPKCS10Request`, `validateDeprecatedPKIXPublicKey`.
fn validate_key(spec: &Spec, features: Features) -> Result<(), FieldError> {
    let [stub, key, proof] = [&spec[Spec::STUB_PKCS10_REQUEST], &spec[KEY], &spec[PROOF]].map(decode);
    let has_one_form = stub.is_empty() != key.is_empty() && key.is_empty() == proof.is_empty();
    if !has_one_form && features.has(Change::POD_CERTIFICATE_STUB) {
        let detail = "exactly one of (stubPKCS10Request) or (pkixPublicKey, proofOfPossession) must be set";
        return Err(FieldError::invalid_without_value("spec", detail));
    }

    let sizes = [(STUB_PATH, stub.len()), (KEY_PATH, key.len()), (PROOF_PATH, proof.len())];
    if let Some((path, _)) = sizes.into_iter().find(|(_, size)| *size > KEY_BYTES_MAX) {
        return Err(FieldError::too_long(path, KEY_BYTES_MAX));
    }

    let key = requested_key(spec)?;
    if key.is_ml_dsa() && stub.is_empty() {
        return Err(FieldError::invalid(KEY_PATH, &spec[KEY], UNKNOWN_TYPE));
    }
    if key.is_ml_dsa() && !features.has(Change::ML_DSA_POD_CERTIFICATES) {
        return Err(FieldError::invalid_without_value(STUB_PATH, UNKNOWN_STUB_TYPE));
    }
    if let Some(bits) = key.rsa_bits().filter(|bits| ![3072, 4096].contains(bits)) {
        let path = if stub.is_empty() { KEY_PATH } else { STUB_PATH };
        let value = format!("{bits}-bit modulus");
        return Err(FieldError::invalid(path, &value.into(), "RSA keys must have modulus size 3072 or 4096"));
    }
    if !stub.is_empty() {
        return verify_request(&stub).map_err(|_| FieldError::invalid_without_value(STUB_PATH, "invalid signature"));
    }
    if key.is_proven_by(spec.pod_uid().as_bytes(), &proof) {
        return Ok(());
    }
    Err(FieldError::invalid_without_value(PROOF_PATH, "could not verify proof-of-possession signature"))
}

fn parse_stub(stub: &[u8]) -> Result<SubjectKey, FieldError> {
    request_key(stub).map_err(|error| match error {
        KeyError::Malformed => FieldError::invalid_without_value(STUB_PATH, "must be a valid PKCS#10 CSR"),
        KeyError::P224 => {
            let detail = "elliptic public keys must use curve P256, P384, or P521";
            FieldError::invalid(STUB_PATH, &"curve P-224".into(), detail)
        }
        KeyError::UnknownType => FieldError::invalid_without_value(STUB_PATH, UNKNOWN_STUB_TYPE),
    })
}

fn parse_key(spec: &Spec) -> Result<SubjectKey, FieldError> {
    SubjectKey::from_der(&decode(&spec[KEY])).map_err(|error| match error {
        KeyError::Malformed => FieldError::invalid(KEY_PATH, &spec[KEY], "must be a valid PKIX-serialized public key"),
        KeyError::P224 => {
            FieldError::invalid(KEY_PATH, &"curve P-224".into(), "elliptic public keys must use curve P256 or P384")
        }
        KeyError::UnknownType => FieldError::invalid(KEY_PATH, &spec[KEY], UNKNOWN_TYPE),
    })
}
