//! Validation of Job spec updates. A Job's size may change, and so may its pods' scheduling directives and resources
//! while it is suspended.

use kuorum_schema::Value;
use kuorum_schema::api::batch_v1::{Job, JobSpec};
use kuorum_schema::api::core_v1::{PodSpec, PodTemplateSpec};
use kuorum_schema::value::{Name, ToValue};

use super::job_status::is_condition_true;
use crate::equality::deep_equal;
use crate::field::{Errors, FieldError};
use crate::pod_template::{container_list, container_list_mut};
use crate::validators::validate_immutable;

/// Rejects changes to immutable fields. Upstream: `ValidateJobSpecUpdate`.
pub fn validate(new: &Job, old: &Job, errors: &mut Errors) {
    let (spec, before) = (new.spec(), old.spec());
    let completions = spec.completions();
    if spec.completion_mode() != Some("Indexed") {
        validate_immutable(
            &completions.into(),
            &before.completions().into(),
            crate::path::Path::new("spec.completions"),
            errors,
        );
    } else if completions.is_some() && completions != before.completions() && completions != spec.parallelism() {
        let detail = "can only be modified in tandem with spec.parallelism";
        errors.push(FieldError::invalid("spec.completions", &completions.into(), detail));
    }
    validate_field_unchanged(spec, before, JobSpec::SELECTOR, errors);
    validate_template_update(spec.template(), old, errors);
    for key in [
        JobSpec::COMPLETION_MODE,
        JobSpec::POD_FAILURE_POLICY,
        JobSpec::BACKOFF_LIMIT_PER_INDEX,
        JobSpec::MANAGED_BY,
        JobSpec::SUCCESS_POLICY,
    ] {
        validate_field_unchanged(spec, before, key, errors);
    }
}

fn validate_field_unchanged(spec: &JobSpec, before: &JobSpec, key: Name, errors: &mut Errors) {
    let value = &spec[key];
    if deep_equal(value, &before[key]) {
        return;
    }
    let rendered = match key {
        JobSpec::SELECTOR if value.is_object() => crate::label_selector::render(spec.selector()),
        JobSpec::POD_FAILURE_POLICY => crate::internal::render("PodFailurePolicy", value),
        JobSpec::SUCCESS_POLICY => crate::internal::render("SuccessPolicy", value),
        _ => value.to_string(),
    };
    errors.push(FieldError::invalid_rendered(format!("spec.{key}"), &rendered, "field is immutable"));
}

/// Upstream: `validatePodTemplateUpdate`.
fn validate_template_update(template: &PodTemplateSpec, old: &Job, errors: &mut Errors) {
    let before = old.spec().template();
    let started = old.status().start_time().is_some() && !is_condition_true(old, "Suspended");
    let adjustable = old.spec().suspend() == Some(true) && !started && old.status().active() == 0;
    if !adjustable {
        if !deep_equal(template, before) {
            let rendered = crate::internal::render("PodTemplateSpec", template);
            errors.push(FieldError::invalid_rendered("spec.template", &rendered, "field is immutable"));
        }
        return;
    }
    let (spec, before) = (template.spec(), before.spec());
    if !deep_equal(&immutable_part(spec, before), &immutable_part(before, before)) {
        let rendered = crate::internal::render("PodSpec", spec);
        errors.push(FieldError::invalid_rendered("spec.template.spec", &rendered, "field is immutable"));
    }
}

/// Returns the pod spec without the fields that a suspended Job may change.
fn immutable_part(spec: &PodSpec, before: &PodSpec) -> Value {
    let mut rest = spec.to_value();
    let spec = PodSpec::of_mut(&mut rest);
    spec.node_selector_mut().remove();
    spec.tolerations_mut().remove();
    spec.scheduling_gates_mut().remove();
    if let Some(affinity) = spec.affinity_mut().existing() {
        affinity.node_affinity_mut().remove();
        // An affinity that is now empty equals an absent one.
        if !affinity.is_set() {
            spec.affinity_mut().remove();
        }
    }
    for list in [PodSpec::INIT_CONTAINERS, PodSpec::CONTAINERS] {
        let before = container_list(before, list);
        if container_list(spec, list).len() != before.len() {
            continue;
        }
        for (container, before) in container_list_mut(spec, list).zip(before) {
            if container.name() == before.name() {
                container.resources_mut().copy_from(before);
            }
        }
    }
    rest
}

#[cfg(test)]
mod tests {
    use super::{Errors, Job, validate};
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
            validate(Job::of(&job(suspended, changed.clone())), Job::of(&job(suspended, plain.clone())), &mut errors);
            let fields: Vec<&str> = errors.iter().map(|error| error.field.as_str()).collect();
            assert_eq!(fields, Vec::from_iter(field), "{suspended} {changed}");
        }
    }

    #[test]
    fn indexed_completions_change_with_parallelism() {
        let job = |completions: i64, parallelism: i64| json!({"spec": {"completionMode": "Indexed", "completions": completions, "parallelism": parallelism}});
        for (new, error_count) in [(job(3, 3), 0), (job(3, 1), 1), (job(1, 3), 0)] {
            let mut errors = Errors::new();
            validate(Job::of(&new), Job::of(&job(1, 1)), &mut errors);
            assert_eq!(errors.len(), error_count, "{new}");
        }
    }
}
