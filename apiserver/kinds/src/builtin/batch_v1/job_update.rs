//! Validation of Job spec updates. A Job's size may change, and so may its pods' scheduling directives and resources
//! while it is suspended.

use kuorum_schema::api::batch_v1::{Job, JobSpec};
use kuorum_schema::api::core_v1::{PodSpec, PodTemplateSpec};
use kuorum_schema::changes::Change;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::value::{Name, ToValue};

use super::job_status::is_condition_true;
use crate::equality::{equal, equal_field};
use crate::field::{Errors, FieldError, as_json};
use crate::pod_template::{container_list, container_list_mut};
use crate::validators::validate_immutable;

/// Rejects changes to immutable fields. Upstream: `ValidateJobSpecUpdate`.
pub fn validate(new: &Job, old: &Job, features: Features, errors: &mut Errors) {
    let spec = new.spec();
    let before = old.spec();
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

    validate_field_unchanged(spec, before, JobSpec::SELECTOR, features, errors);
    validate_template_update(spec.template(), old, features, errors);
    for key in [
        JobSpec::COMPLETION_MODE,
        JobSpec::POD_FAILURE_POLICY,
        JobSpec::BACKOFF_LIMIT_PER_INDEX,
        JobSpec::MANAGED_BY,
        JobSpec::SUCCESS_POLICY,
    ] {
        validate_field_unchanged(spec, before, key, features, errors);
    }
}

fn validate_field_unchanged(spec: &JobSpec, before: &JobSpec, key: Name, features: Features, errors: &mut Errors) {
    let value = &spec[key];
    if equal_field(spec, before, key) {
        return;
    }

    let rendered = match key {
        JobSpec::SELECTOR if value.is_object() => crate::label_selector::render(spec.selector()),
        JobSpec::POD_FAILURE_POLICY => crate::internal::render_in(features.release(), "PodFailurePolicy", value),
        JobSpec::SUCCESS_POLICY => crate::internal::render("SuccessPolicy", value),
        _ => as_json(value),
    };
    errors.push(FieldError::invalid_rendered(format!("spec.{key}"), &rendered, "field is immutable"));
}

/// Upstream: `validatePodTemplateUpdate`.
fn validate_template_update(template: &PodTemplateSpec, old: &Job, features: Features, errors: &mut Errors) {
    let before = old.spec().template();
    let suspended = old.spec().suspend() == Some(true);
    let never_started = old.status().start_time().is_none();
    let counts_as_stopped = never_started && features.has(Change::MUTABLE_UNSTARTED_JOBS);
    let has_stopped = counts_as_stopped || is_condition_true(old, "Suspended");
    let idle = suspended && has_stopped && old.status().active() == 0;
    let may_resize = idle && features.enabled(Gate::MutablePodResourcesForSuspendedJobs);
    let may_reschedule = if features.enabled(Gate::MutableSchedulingDirectivesForSuspendedJobs) {
        idle
    } else {
        suspended && never_started
    };

    let [mut rest, mut old_rest] = [template.to_value(), before.to_value()];
    let rest = PodTemplateSpec::of_mut(&mut rest);
    let old_rest = PodTemplateSpec::of_mut(&mut old_rest);
    if may_reschedule {
        clear_scheduling_directives(rest);
        clear_scheduling_directives(old_rest);
    }

    if may_resize {
        restore_resources(rest.spec_mut().or_insert(), before.spec());
        if !equal(rest.spec(), old_rest.spec()) {
            let rendered = crate::internal::render_in(features.release(), "PodSpec", template.spec());
            errors.push(FieldError::invalid_rendered("spec.template.spec", &rendered, "field is immutable"));
        }
    } else if !equal(rest, old_rest) {
        let rendered = crate::internal::render_in(features.release(), "PodTemplateSpec", template);
        errors.push(FieldError::invalid_rendered("spec.template", &rendered, "field is immutable"));
    }
}

fn clear_scheduling_directives(template: &mut PodTemplateSpec) {
    let meta = template.metadata_mut().or_insert();
    meta.labels_mut().remove();
    meta.annotations_mut().remove();

    let spec = template.spec_mut().or_insert();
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
}

/// Gives the containers their resources from `before`, so that the remainder can be compared.
fn restore_resources(spec: &mut PodSpec, before: &PodSpec) {
    for list in [PodSpec::INIT_CONTAINERS, PodSpec::CONTAINERS] {
        for (container, before) in container_list_mut(spec, list).zip(container_list(before, list)) {
            container.resources_mut().copy_from(before);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Errors, Features, Gate, Job, validate};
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
            validate(
                Job::of(&job(suspended, changed.clone())),
                Job::of(&job(suspended, plain.clone())),
                Features::default(),
                &mut errors,
            );
            let fields: Vec<&str> = errors.iter().map(|error| error.field.as_str()).collect();
            assert_eq!(fields, Vec::from_iter(field), "{suspended} {changed}");
        }
    }

    #[test]
    fn indexed_completions_change_with_parallelism() {
        let job = |completions: i64, parallelism: i64| json!({"spec": {"completionMode": "Indexed", "completions": completions, "parallelism": parallelism}});
        for (new, error_count) in [(job(3, 3), 0), (job(3, 1), 1), (job(1, 3), 0)] {
            let mut errors = Errors::new();
            validate(Job::of(&new), Job::of(&job(1, 1)), Features::default(), &mut errors);
            assert_eq!(errors.len(), error_count, "{new}");
        }
    }

    #[test]
    fn gates_decide_what_a_suspended_job_may_change() {
        let resources = Gate::MutablePodResourcesForSuspendedJobs;
        let scheduling = Gate::MutableSchedulingDirectivesForSuspendedJobs;
        let with_selector = json!({"containers": [{"name": "c"}], "nodeSelector": {"a": "b"}});
        let larger = json!({"containers": [{"name": "c", "resources": {"limits": {"cpu": "1"}}}]});
        let started =
            json!({"startTime": "2026-01-01T00:00:00Z", "conditions": [{"type": "Suspended", "status": "True"}]});

        for (off, status, changed, field) in [
            (resources, &started, &with_selector, None),
            (resources, &started, &larger, Some("spec.template")),
            (scheduling, &started, &larger, None),
            (scheduling, &started, &with_selector, Some("spec.template.spec")),
            (scheduling, &json!({}), &with_selector, None),
        ] {
            let job = |spec: &Value| json!({"spec": {"suspend": true, "template": {"spec": spec}}, "status": status});
            let old = job(&json!({"containers": [{"name": "c"}]}));
            let mut errors = Errors::new();
            validate(Job::of(&job(changed)), Job::of(&old), Features::default().with(off, false), &mut errors);
            assert_eq!(errors.first().map(|error| error.field.as_str()), field, "{off} {status} {changed}");
        }
    }
}
