//! Validates a TokenRequest that has its defaults. Upstream: `ValidateTokenRequest`.

use kuorum_kinds::field::{Errors, FieldError};
use kuorum_schema::api::authentication_v1::{BoundObjectReference, TokenRequestSpec};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::{Map, Value, names};

use super::EXPIRATION_SECONDS;

const EXPIRATION_SECONDS_MIN: i64 = 600;
const EXPIRATION_SECONDS_MAX: i64 = 1 << 32;
const ATTESTATIONS: &str = "spec.attestations";
/// The only attestation.
const API_GROUPS: &str = "admissionReviewAPIGroups";

pub fn validate(spec: &TokenRequestSpec, features: Features) -> Errors {
    let mut errors = Errors::new();
    let is_for_webhook = names_webhook(spec.bound_object_ref(), features);
    let attestations = spec.as_sent(TokenRequestSpec::ATTESTATIONS);
    if !is_for_webhook && attestations.as_object().is_some_and(|all| !all.is_empty()) {
        let detail = "attestations may only be specified with a webhook bound object reference";
        errors.push(FieldError::invalid(ATTESTATIONS, attestations, detail));
        return errors;
    }

    let value = &spec[TokenRequestSpec::EXPIRATION_SECONDS];
    let seconds = value.as_i64().unwrap_or(EXPIRATION_SECONDS);
    let mut reject = |detail: &str| errors.push(FieldError::invalid("spec.expirationSeconds", value, detail));
    if seconds < EXPIRATION_SECONDS_MIN {
        reject("may not specify a duration less than 10 minutes");
    }
    if seconds > EXPIRATION_SECONDS_MAX {
        reject("may not specify a duration larger than 2^32 seconds");
    }

    if is_for_webhook {
        if spec.audiences().len() != 1 {
            let detail = "must be length 1 when bound to a webhook config";
            errors.push(FieldError::invalid("spec.audiences", &spec[TokenRequestSpec::AUDIENCES], detail));
        }
        validate_attestations(attestations, &mut errors);
    }
    errors
}

/// Whether the token is to be bound to a webhook configuration, in a release that knows such tokens.
pub fn names_webhook(reference: &BoundObjectReference, features: Features) -> bool {
    features.has(Change::WEBHOOK_TOKEN_REQUESTS)
        && reference.api_version() == "admissionregistration.k8s.io/v1"
        && matches!(reference.kind(), "ValidatingWebhookConfiguration" | "MutatingWebhookConfiguration")
}

fn validate_attestations(attestations: &Value, errors: &mut Errors) {
    let entries = Vec::from_iter(attestations.as_object().into_iter().flat_map(Map::iter));
    let [(key, values)] = entries[..] else {
        let detail = format!("webhook bound requests require exactly one {API_GROUPS} attestation");
        return errors.push(FieldError::invalid(ATTESTATIONS, attestations, &detail));
    };

    let path = format!("{ATTESTATIONS}[{key}]");
    if key != API_GROUPS {
        return errors.push(FieldError::not_supported(path, &key.as_str().into(), &[API_GROUPS]));
    }
    let Some([value]) = values.as_array().map(Vec::as_slice) else {
        return errors.push(FieldError::invalid(path, values, "must specify a single value"));
    };

    let details = match value.as_str().unwrap_or_default() {
        "" => vec!["may not be an empty string".to_owned()],
        "*" => Vec::new(),
        group => Vec::from_iter(
            names::validate_dns1123_subdomain(group)
                .iter()
                .map(|problem| format!("must specify a valid API Group: {problem}")),
        ),
    };
    for detail in details {
        errors.push(FieldError::invalid(format!("{path}[0]"), value, &detail));
    }
}
