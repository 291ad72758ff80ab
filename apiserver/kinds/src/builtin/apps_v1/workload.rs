//! Validation shared by Deployments, ReplicaSets, StatefulSets and DaemonSets.

use kuorum_schema::Value;
use kuorum_schema::api::apps_v1::ReplicaSetStatus;
use kuorum_schema::api::core_v1::{PodSpec, PodTemplateSpec};
use kuorum_schema::api::meta_v1::{LabelSelector, ObjectMeta};
use kuorum_schema::value::Name;

use crate::equality::equal;
use crate::field::{Errors, FieldError};
use crate::label_selector;
use crate::path::Path;
use crate::pod_template::validate::{self, Options};
use crate::validators::non_negative;

/// Requires the selector to be present, well-formed and non-empty.
pub fn validate_selector(selector: &LabelSelector, kind: &str, errors: &mut Errors) {
    if !selector.is_object() {
        errors.push(FieldError::required("spec.selector", ""));
    }
    label_selector::validate(selector, &Path::new("spec.selector"), errors);
    validate_selector_not_empty(selector, kind, errors);
}

pub fn validate_selector_not_empty(selector: &LabelSelector, kind: &str, errors: &mut Errors) {
    if selector.is_object() && label_selector::is_empty(selector) {
        errors.push(FieldError::invalid_rendered(
            "spec.selector",
            "{}",
            &format!("empty selector is invalid for {kind}"),
        ));
    }
}

/// Reports a selector that `LabelSelectorAsSelector` would reject. Returns whether it did.
pub fn report_invalid_selector(selector: &LabelSelector, detail: &str, errors: &mut Errors) -> bool {
    if selector.is_object() && !label_selector::is_valid(selector) {
        let rendered = label_selector::render(selector);
        errors.push(FieldError::invalid_rendered("spec.selector", &rendered, detail));
        return true;
    }
    false
}

/// Requires the template's labels to match the selector.
pub fn validate_template_labels(selector: &LabelSelector, template: &PodTemplateSpec, errors: &mut Errors) {
    if !selector.is_object() || !label_selector::matches(selector, template.metadata().labels().raw()) {
        errors.push(unselected_template(template));
    }
}

pub fn unselected_template(template: &PodTemplateSpec) -> FieldError {
    let labels = template.as_sent(PodTemplateSpec::METADATA).as_sent(ObjectMeta::LABELS);
    FieldError::invalid("spec.template.metadata.labels", labels, "`selector` does not match template `labels`")
}

/// Validates the pod template of a long-running workload. Upstream: `ValidatePodTemplateSpecForReplicaSet`.
pub fn validate_template(template: &PodTemplateSpec, kind: &str, options: &Options, errors: &mut Errors) {
    validate::validate_template(template, options, &Path::SPEC.child("template"), errors);
    validate_long_running(template, kind, errors);
}

/// Requires `restartPolicy: Always` and forbids `activeDeadlineSeconds`.
pub fn validate_long_running(template: &PodTemplateSpec, kind: &str, errors: &mut Errors) {
    let spec = template.spec();
    let path = Path::SPEC.child("template.spec");
    if spec.restart_policy() != "Always" {
        let policy = spec.restart_policy().into();
        errors.push(FieldError::not_supported(path.child(PodSpec::RESTART_POLICY), &policy, &["Always"]));
    }
    if spec.active_deadline_seconds().is_some() {
        let detail = format!("activeDeadlineSeconds in {kind} is not Supported");
        errors.push(FieldError::forbidden(path.child(PodSpec::ACTIVE_DEADLINE_SECONDS), &detail));
    }
}

/// Rejects a change of the selector.
pub fn validate_selector_unchanged(new: &LabelSelector, old: &LabelSelector, errors: &mut Errors) {
    if new.is_null() != old.is_null() || !equal(new, old) {
        let rendered = label_selector::render(new);
        errors.push(FieldError::invalid_rendered("spec.selector", &rendered, "field is immutable"));
    }
}

/// Requires `counters` to be non-negative and `capped` not to exceed `status.replicas`.
pub fn validate_status_counters(status: &Value, counters: &[Name], capped: &[Name], errors: &mut Errors) {
    let path = Path::STATUS;
    for &counter in counters {
        non_negative(status, counter, &path, errors);
    }

    let count = |key: Name| status[key].as_i64().unwrap_or(0);
    for &counter in capped {
        if count(counter) > count(ReplicaSetStatus::REPLICAS) {
            let detail = "cannot be greater than status.replicas";
            errors.push(FieldError::invalid(path.child(counter), &count(counter).into(), detail));
        }
    }
}

/// Requires `availableReplicas` not to exceed `readyReplicas`, which the message calls `ready_name`.
pub fn validate_available_replicas(status: &Value, ready_name: &str, errors: &mut Errors) {
    let status = ReplicaSetStatus::of(status);
    if status.available_replicas() > status.ready_replicas() {
        let detail = format!("cannot be greater than {ready_name}");
        errors.push(FieldError::invalid("status.availableReplicas", &status.available_replicas().into(), &detail));
    }
}

/// Rejects a decrease of `collisionCount`.
pub fn validate_collision_count(new: Option<i64>, old: Option<i64>, errors: &mut Errors) {
    // An unset count is less than any other.
    if new < old {
        errors.push(FieldError::invalid("status.collisionCount", &new.unwrap_or(0).into(), "cannot be decremented"));
    }
}
