//! Validation of a Job spec, standalone or in a CronJob's template. Upstream: `pkg/apis/batch/validation`.

use kuorum_schema::Value;
use kuorum_schema::names;

use super::policies;
use crate::field::{Errors, FieldError};
use crate::label_selector;
use crate::path::Path;
use crate::pod_template::validate;
use crate::validators::{non_negative, optional_one_of, render_labels, validate_domain_prefixed_path};
use crate::value::{flag, get, int, text};

/// Upper bound for an indexed Job's `parallelism` and `maxFailedIndexes`, because the status lists the indexes.
const INDEXED_MAX: i64 = 100_000;
/// Above this many completions, stricter limits apply to Jobs with `backoffLimitPerIndex`.
const HIGH_COMPLETIONS: i64 = 100_000;
const HIGH_COMPLETIONS_LIMIT: i64 = 10_000;
const MANAGED_BY_BYTES_MAX: usize = 63;

/// Validates a Job spec except for its selector. Upstream: `validateJobSpec`.
pub fn validate_job_spec(spec: &Value, path: &Path, errors: &mut Errors) {
    for key in [
        "parallelism",
        "completions",
        "activeDeadlineSeconds",
        "backoffLimit",
        "ttlSecondsAfterFinished",
        "backoffLimitPerIndex",
        "maxFailedIndexes",
    ] {
        non_negative(spec, key, path, errors);
    }
    if !get(spec, "maxFailedIndexes").is_null() && get(spec, "backoffLimitPerIndex").is_null() {
        let detail = "when maxFailedIndexes is specified";
        errors.push(FieldError::required(path.child("backoffLimitPerIndex"), detail));
    }
    if !get(spec, "managedBy").is_null() {
        let owner = text(spec, "managedBy");
        validate_domain_prefixed_path(path.child("managedBy"), owner, errors);
        if owner.len() > MANAGED_BY_BYTES_MAX {
            errors.push(FieldError::too_long(path.child("managedBy"), MANAGED_BY_BYTES_MAX));
        }
    }
    optional_one_of(spec, "completionMode", &["NonIndexed", "Indexed"], path, errors);
    match text(spec, "completionMode") {
        "Indexed" => validate_indexed(spec, path, errors),
        "NonIndexed" | "" => {
            for key in ["backoffLimitPerIndex", "maxFailedIndexes"] {
                let value = get(spec, key);
                if !value.is_null() {
                    errors.push(FieldError::invalid(path.child(key), value, "requires indexed completion mode"));
                }
            }
        }
        _ => {}
    }
    policies::validate_pod_failure_policy(spec, path, errors);
    policies::validate_success_policy(spec, path, errors);
    let replacements: &[&str] =
        if get(spec, "podFailurePolicy").is_object() { &["Failed"] } else { &["Failed", "TerminatingOrFailed"] };
    optional_one_of(spec, "podReplacementPolicy", replacements, path, errors);
    let template_path = path.child("template");
    validate::validate_template(get(spec, "template"), &template_path, errors);
    validate_restart_policy(spec, &template_path, errors);
}

fn validate_indexed(spec: &Value, path: &Path, errors: &mut Errors) {
    let completions = int(spec, "completions");
    let failed = int(spec, "maxFailedIndexes");
    if completions.is_none() {
        errors.push(FieldError::required(path.child("completions"), "when completion mode is Indexed"));
    }
    validate_max(spec, "parallelism", INDEXED_MAX, " when completion mode is Indexed", path, errors);
    if let (Some(failed), Some(completions)) = (failed, completions)
        && failed > completions
    {
        let detail = "must be less than or equal to completions";
        errors.push(FieldError::invalid(path.child("maxFailedIndexes"), &failed.into(), detail));
    }
    validate_max(spec, "maxFailedIndexes", INDEXED_MAX, "", path, errors);
    if completions.is_some_and(|n| n > HIGH_COMPLETIONS) && !get(spec, "backoffLimitPerIndex").is_null() {
        if failed.is_none() {
            let detail = format!("must be specified when completions is above {HIGH_COMPLETIONS}");
            errors.push(FieldError::required(path.child("maxFailedIndexes"), &detail));
        }
        let when = format!(" when completions are above {HIGH_COMPLETIONS} and used with backoff limit per index");
        for key in ["parallelism", "maxFailedIndexes"] {
            validate_max(spec, key, HIGH_COMPLETIONS_LIMIT, &when, path, errors);
        }
    }
}

fn validate_max(spec: &Value, key: &str, max: i64, when: &str, path: &Path, errors: &mut Errors) {
    if int(spec, key).is_some_and(|n| n > max) {
        let detail = format!("must be less than or equal to {max}{when}");
        errors.push(FieldError::invalid(path.child(key), get(spec, key), &detail));
    }
}

fn validate_restart_policy(spec: &Value, path: &Path, errors: &mut Errors) {
    let field_path = path.child("spec.restartPolicy");
    match text(spec, "template.spec.restartPolicy") {
        "" | "Always" => errors.push(FieldError::required(field_path, "valid values: \"OnFailure\", \"Never\"")),
        "OnFailure" if get(spec, "podFailurePolicy").is_object() => {
            let detail = "only \"Never\" is supported when podFailurePolicy is specified";
            errors.push(FieldError::invalid(field_path, &"OnFailure".into(), detail));
        }
        "OnFailure" | "Never" => {}
        other => errors.push(FieldError::not_supported(field_path, &other.into(), &["OnFailure", "Never"])),
    }
}

/// Validates a standalone Job's selector and requires the template labels to match it.
pub fn validate_selector(job: &Value, errors: &mut Errors) {
    let selector = get(job, "spec.selector");
    if selector.is_object() {
        label_selector::validate(selector, &Path::new("spec.selector"), errors);
    } else {
        errors.push(FieldError::required("spec.selector", ""));
    }
    let labels = get(job, "spec.template.metadata.labels");
    let matches = selector.is_object() && label_selector::matches(selector, labels);
    if !matches && label_selector::is_valid(selector) {
        // With a manual selector, upstream reports missing labels as an empty map.
        let rendered =
            if labels.is_null() && flag(job, "spec.manualSelector") { "{}".into() } else { render_labels(labels) };
        let detail = "`selector` does not match template `labels`";
        errors.push(FieldError::invalid_rendered("spec.template.metadata.labels", &rendered, detail));
    }
}

/// Requires a generated selector and the template labels to carry the Job's UID and name. `prefixed` also requires the
/// newer `batch.kubernetes.io/` labels. Upstream: `validateGeneratedSelector`.
pub fn validate_generated_selector(job: &Value, prefixed: bool, errors: &mut Errors) {
    let selector = get(job, "spec.selector");
    if !selector.is_object() || flag(job, "spec.manualSelector") {
        return;
    }
    let (uid, name) = (get(job, "metadata.uid"), get(job, "metadata.name"));
    let expected = [
        ("controller-uid", uid),
        ("job-name", name),
        ("batch.kubernetes.io/controller-uid", uid),
        ("batch.kubernetes.io/job-name", name),
    ];
    let expected = if prefixed { &expected[..] } else { &expected[..2] };
    let labels = get(job, "spec.template.metadata.labels");
    let path = Path::new("spec.template.metadata.labels");
    for (key, value) in expected {
        let detail = format!("must be '{}'", value.as_str().unwrap_or(""));
        match labels.get(*key) {
            None => errors.push(FieldError::required(path.key(key), &detail)),
            Some(label) if label != *value => {
                errors.push(FieldError::invalid_rendered(path.key(key), &render_labels(labels), &detail));
            }
            Some(_) => {}
        }
    }
    let expected = expected.iter().map(|(key, value)| ((*key).to_owned(), (*value).clone())).collect();
    if label_selector::is_valid(selector) && !label_selector::matches(selector, &Value::Object(expected)) {
        let rendered = label_selector::render(selector);
        errors.push(FieldError::invalid_rendered("spec.selector", &rendered, "`selector` not auto-generated"));
    }
}

/// Requires `<name>-<index>`, the hostname of an indexed Job's pods, to be a DNS label.
pub fn validate_name_with_index(job: &Value, errors: &mut Errors) {
    let completions = int(job, "spec.completions").unwrap_or(0);
    if text(job, "spec.completionMode") != "Indexed" || completions <= 0 {
        return;
    }
    let name = get(job, "metadata.name");
    let longest = format!("{}-{}", name.as_str().unwrap_or(""), completions - 1);
    if !names::validate_dns1123_label(&longest).is_empty() {
        let detail = format!("will not able to create pod with invalid DNS label: {longest}");
        errors.push(FieldError::invalid("metadata.name", name, &detail));
    }
}
