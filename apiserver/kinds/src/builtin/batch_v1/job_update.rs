//! Validation of Job spec updates. A Job's size may change, and so may its pods' scheduling directives and resources
//! while it is suspended.

use kuorum_schema::{Value, json};

use super::job_status::is_condition_true;
use crate::field::{Errors, FieldError};
use crate::validators::validate_immutable;
use crate::value::{copy_field, deep_equal, existing, flag, get, int, is_set, items, items_mut, remove, text};

/// Rejects changes to immutable fields. Upstream: `ValidateJobSpecUpdate`.
pub fn validate(new: &Value, old: &Value, errors: &mut Errors) {
    let (spec, before) = (get(new, "spec"), get(old, "spec"));
    let completions = get(spec, "completions");
    if text(spec, "completionMode") != "Indexed" {
        validate_immutable(completions, get(before, "completions"), crate::path::Path::new("spec.completions"), errors);
    } else if !completions.is_null()
        && completions != get(before, "completions")
        && completions != get(spec, "parallelism")
    {
        let detail = "can only be modified in tandem with spec.parallelism";
        errors.push(FieldError::invalid("spec.completions", completions, detail));
    }
    validate_field_unchanged(spec, before, "selector", errors);
    validate_template_update(get(spec, "template"), old, errors);
    for key in ["completionMode", "podFailurePolicy", "backoffLimitPerIndex", "managedBy", "successPolicy"] {
        validate_field_unchanged(spec, before, key, errors);
    }
}

fn validate_field_unchanged(spec: &Value, before: &Value, key: &str, errors: &mut Errors) {
    let value = get(spec, key);
    if deep_equal(value, get(before, key)) {
        return;
    }
    let rendered = match key {
        "selector" if value.is_object() => crate::label_selector::render(value),
        "podFailurePolicy" => crate::internal::render("PodFailurePolicy", value),
        "successPolicy" => crate::internal::render("SuccessPolicy", value),
        _ => value.to_string(),
    };
    errors.push(FieldError::invalid_rendered(format!("spec.{key}"), &rendered, "field is immutable"));
}

/// Upstream: `validatePodTemplateUpdate`.
fn validate_template_update(template: &Value, old: &Value, errors: &mut Errors) {
    let before = get(old, "spec.template");
    let started = is_set(old, "status.startTime") && !is_condition_true(old, "Suspended");
    let adjustable = flag(old, "spec.suspend") && !started && int(old, "status.active").unwrap_or(0) == 0;
    if !adjustable {
        if !deep_equal(template, before) {
            let rendered = crate::internal::render("PodTemplateSpec", template);
            errors.push(FieldError::invalid_rendered("spec.template", &rendered, "field is immutable"));
        }
        return;
    }
    let (spec, before) = (get(template, "spec"), get(before, "spec"));
    if !deep_equal(&immutable_part(spec, before), &immutable_part(before, before)) {
        let rendered = crate::internal::render("PodSpec", spec);
        errors.push(FieldError::invalid_rendered("spec.template.spec", &rendered, "field is immutable"));
    }
}

/// Returns the pod spec without the fields that a suspended Job may change.
fn immutable_part(spec: &Value, before: &Value) -> Value {
    let mut spec = spec.clone();
    for key in ["nodeSelector", "tolerations", "schedulingGates"] {
        remove(&mut spec, key);
    }
    if let Some(affinity) = existing(&mut spec, "affinity") {
        remove(affinity, "nodeAffinity");
        // An affinity that is now empty equals an absent one.
        if affinity == &json!({}) {
            remove(&mut spec, "affinity");
        }
    }
    for list in ["initContainers", "containers"] {
        let before = items(before, list);
        let containers = items_mut(&mut spec, list);
        if containers.len() != before.len() {
            continue;
        }
        for (container, before) in containers.iter_mut().zip(before) {
            if text(container, "name") == text(before, "name") {
                copy_field(container, before, "resources");
            }
        }
    }
    spec
}

#[cfg(test)]
mod tests {
    use super::{Errors, validate};
    use kuorum_schema::{Value, json};

    #[test]
    fn only_a_suspended_job_may_change_its_template() {
        let job = |suspended: bool, spec: Value| json!({"spec": {"suspend": suspended, "completions": 1, "template": {"spec": spec}}});
        let plain = json!({"containers": [{"name": "c", "image": "i"}]});
        let with_selector = json!({"containers": [{"name": "c", "image": "i"}], "nodeSelector": {"a": "b"}});
        let larger = json!({"containers": [{"name": "c", "image": "i", "resources": {"limits": {"cpu": "1"}}}]});
        let other = json!({"containers": [{"name": "c", "image": "j"}]});
        let empty_affinity = json!({"containers": [{"name": "c", "image": "i"}], "affinity": {}});
        for (suspended, changed, field) in [
            (true, &with_selector, None),
            (true, &larger, None),
            (true, &other, Some("spec.template.spec")),
            (true, &empty_affinity, None),
            (false, &with_selector, Some("spec.template")),
            (false, &empty_affinity, Some("spec.template")),
        ] {
            let mut errors = Errors::new();
            validate(&job(suspended, changed.clone()), &job(suspended, plain.clone()), &mut errors);
            let fields: Vec<&str> = errors.iter().map(|error| error.field.as_str()).collect();
            assert_eq!(fields, Vec::from_iter(field), "{suspended} {changed}");
        }
    }

    #[test]
    fn indexed_completions_change_with_parallelism() {
        let job = |completions: i64, parallelism: i64| json!({"spec": {"completionMode": "Indexed", "completions": completions, "parallelism": parallelism}});
        for (new, error_count) in [(job(3, 3), 0), (job(3, 1), 1), (job(1, 3), 0)] {
            let mut errors = Errors::new();
            validate(&new, &job(1, 1), &mut errors);
            assert_eq!(errors.len(), error_count, "{new}");
        }
    }
}
