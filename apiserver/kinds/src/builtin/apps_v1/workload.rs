//! Validation shared by Deployments, ReplicaSets, StatefulSets and DaemonSets.

use kuorum_schema::Value;

use crate::field::{Errors, FieldError};
use crate::label_selector;
use crate::path::Path;
use crate::pod_template::validate;
use crate::validators::{non_negative, render_labels};
use crate::value::{child, get, int, set, text};

pub const SPEC_PATH: Path = Path::new("spec");

/// The [`crate::hooks::Hooks::fill_zero_values`] hook of workloads that have `spec.replicas`.
pub fn zero_replicas(object: &mut Value) {
    if let Some(spec) = child(object, "spec") {
        set(spec, "replicas", 0);
    }
}

/// Requires the selector to be well-formed, non-empty and, if `required`, present.
pub fn validate_selector(object: &Value, kind: &str, required: bool, errors: &mut Errors) {
    let selector = get(object, "spec.selector");
    if !selector.is_object() {
        if required {
            errors.push(FieldError::required("spec.selector", ""));
        }
        return;
    }
    let path = SPEC_PATH.child("selector");
    label_selector::validate(selector, &path, errors);
    if label_selector::is_empty(selector) {
        let detail = format!("empty selector is invalid for {kind}");
        errors.push(FieldError::invalid_rendered(path, &label_selector::render(selector), &detail));
    }
}

/// Reports a selector that `LabelSelectorAsSelector` would reject. Returns whether it did.
pub fn report_invalid_selector(object: &Value, detail: &str, errors: &mut Errors) -> bool {
    let selector = get(object, "spec.selector");
    if selector.is_object() && !label_selector::is_valid(selector) {
        let rendered = label_selector::render(selector);
        errors.push(FieldError::invalid_rendered("spec.selector", &rendered, detail));
        return true;
    }
    false
}

/// Requires the template's labels to match the selector.
pub fn validate_template_labels(object: &Value, errors: &mut Errors) {
    let selector = get(object, "spec.selector");
    let labels = get(object, "spec.template.metadata.labels");
    let matched =
        selector.is_object() && !label_selector::is_empty(selector) && label_selector::matches(selector, labels);
    let empty = selector.is_object() && label_selector::is_empty(selector);
    if !matched && !empty {
        let detail = "`selector` does not match template `labels`";
        errors.push(FieldError::invalid_rendered("spec.template.metadata.labels", &render_labels(labels), detail));
    }
}

/// Validates the pod template of a long-running workload. Upstream: `ValidatePodTemplateSpecForReplicaSet`.
pub fn validate_template(object: &Value, kind: &str, errors: &mut Errors) {
    validate::validate_template(get(object, "spec.template"), &SPEC_PATH.child("template"), errors);
    validate_long_running(object, kind, errors);
}

/// Requires `restartPolicy: Always` and forbids `activeDeadlineSeconds`.
pub fn validate_long_running(object: &Value, kind: &str, errors: &mut Errors) {
    let (spec, path) = (get(object, "spec.template.spec"), SPEC_PATH.child("template.spec"));
    if text(spec, "restartPolicy") != "Always" {
        let policy = text(spec, "restartPolicy").into();
        errors.push(FieldError::not_supported(path.child("restartPolicy"), &policy, &["Always"]));
    }
    if !get(spec, "activeDeadlineSeconds").is_null() {
        let detail = format!("activeDeadlineSeconds in {kind} is not Supported");
        errors.push(FieldError::forbidden(path.child("activeDeadlineSeconds"), &detail));
    }
}

/// Rejects a change of the selector.
pub fn validate_selector_unchanged(new: &Value, old: &Value, errors: &mut Errors) {
    if get(new, "spec.selector") != get(old, "spec.selector") {
        let selector = get(new, "spec.selector");
        let rendered = if selector.is_object() { label_selector::render(selector) } else { "null".to_owned() };
        errors.push(FieldError::invalid_rendered("spec.selector", &rendered, "field is immutable"));
    }
}

/// Requires `counters` to be non-negative and `capped` not to exceed `status.replicas`.
pub fn validate_status_counters(new: &Value, counters: &[&str], capped: &[&str], errors: &mut Errors) {
    let status = get(new, "status");
    let path = Path::new("status");
    for counter in counters {
        non_negative(status, counter, &path, errors);
    }
    let count = |key: &str| int(status, key).unwrap_or(0);
    for counter in capped {
        if count(counter) > count("replicas") {
            let detail = "cannot be greater than status.replicas";
            errors.push(FieldError::invalid(path.child(counter), &count(counter).into(), detail));
        }
    }
}

/// Requires `availableReplicas` not to exceed `readyReplicas`.
pub fn validate_available_replicas(new: &Value, detail: &str, errors: &mut Errors) {
    let count = |key: &str| int(get(new, "status"), key).unwrap_or(0);
    if count("availableReplicas") > count("readyReplicas") {
        errors.push(FieldError::invalid("status.availableReplicas", &count("availableReplicas").into(), detail));
    }
}

/// Rejects a decrease of `collisionCount`.
pub fn validate_collision_count(new: &Value, old: &Value, errors: &mut Errors) {
    let count = |object| int(object, "status.collisionCount");
    if let Some(before) = count(old)
        && count(new).is_none_or(|after| after < before)
    {
        let rendered = count(new).unwrap_or(0).into();
        errors.push(FieldError::invalid("status.collisionCount", &rendered, "cannot be decremented"));
    }
}
