//! The rules that certificate kinds share with pods' projected volumes: for signer names (`example.com/name`), for
//! trust bundle names, and for what a pod may ask of a signer.

use kuorum_schema::api::Entries;
use kuorum_schema::{Value, names};

use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::validators::invalid_each;

/// Maximum lengths of a signer's domain and of its full name (domain, slash, DNS label, dot, DNS subdomain).
const DOMAIN_BYTES_MAX: usize = 253;
const NAME_BYTES_MAX: usize = DOMAIN_BYTES_MAX + 1 + 253 + 63 + 1;
const ANNOTATIONS_BYTES_MAX: usize = 256 * 1024;
/// A day in seconds.
pub const DAY: i64 = 24 * 60 * 60;

/// Upstream: `ValidateSignerName`.
pub fn validate_signer_name(signer: &str, path: Path, errors: &mut Errors) {
    if signer.is_empty() {
        errors.push(FieldError::required(path, ""));
        return;
    }
    let Some((domain, rest)) = signer.split_once('/').filter(|(_, rest)| !rest.contains('/')) else {
        let detail = "must be a fully qualified domain and path of the form 'example.com/signer-name'";
        errors.push(FieldError::invalid(path, &signer.into(), detail));
        return;
    };

    if domain.len() > DOMAIN_BYTES_MAX {
        errors.push(FieldError::too_long(path, DOMAIN_BYTES_MAX));
    }

    validate_labels(domain, names::validate_dns1123_label, path, errors);
    if !domain.contains('.') {
        let detail = "should be a domain with at least two segments separated by dots";
        errors.push(FieldError::invalid(path, &domain.into(), detail));
    }

    validate_labels(rest, names::validate_dns1123_subdomain, path, errors);
    if signer.len() > NAME_BYTES_MAX {
        errors.push(FieldError::too_long(path, NAME_BYTES_MAX));
    }
}

/// Reports the first invalid label of a dotted name.
fn validate_labels(dotted: &str, rule: fn(&str) -> Vec<String>, path: Path, errors: &mut Errors) {
    let first_invalid = dotted
        .split('.')
        .map(|label| (label, rule(label)))
        .find(|(_, messages)| !messages.is_empty());
    for (label, msg) in first_invalid
        .into_iter()
        .flat_map(|(label, all)| all.into_iter().map(move |c| (label, c)))
    {
        let detail = format!("validating label {label:?}: {msg}");
        errors.push(FieldError::invalid(path, &dotted.into(), &detail));
    }
}

/// Validates a trust bundle's name, ignoring any colon-separated signer prefix.
pub fn validate_trust_bundle_name(name: &str) -> Vec<String> {
    names::validate_dns1123_subdomain(name.rsplit_once(':').map_or(name, |(_, suffix)| suffix))
}

/// Returns the longest lifetime that a pod may request. It is shorter for the signers of the Kubernetes project.
pub fn longest_expiration_seconds(signer: &str) -> i64 {
    let domain = signer.split('/').next().unwrap_or_default();
    if domain == "kubernetes.io" || domain.ends_with(".kubernetes.io") {
        DAY
    } else {
        91 * DAY
    }
}

/// Validates the annotations that a pod passes to a signer. Upstream: `ValidateUserAnnotations`.
pub fn validate_user_annotations(annotations: &Value, path: &Path, errors: &mut Errors) {
    let annotations = Entries::<&str>::of(annotations);
    for key in annotations.keys().map(str::to_lowercase) {
        if key.is_empty() {
            errors.push(FieldError::required(path, ""));
            continue;
        }

        let mut messages = names::validate_label_key(&key);
        if messages.is_empty() && !key.contains('/') {
            messages.push(r#"must be a domain-prefixed key (such as "acme.io/foo")"#.to_owned());
        }
        invalid_each(*path, &key, messages, errors);
    }

    if annotations.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > ANNOTATIONS_BYTES_MAX {
        errors.push(FieldError::too_long(path, ANNOTATIONS_BYTES_MAX));
    }
}
