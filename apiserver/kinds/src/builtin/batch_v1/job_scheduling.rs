//! Validation of a Job's `scheduling`, from which the Job controller builds a Workload and a PodGroup.

use kuorum_schema::Value;
use kuorum_schema::api::batch_v1::{JobSpec, JobTemplateSpec};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;

use crate::delegation;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::pod_template::validate::Options;

/// Checks the rules that relate several fields. Upstream: `validateGangMinCount`, `validateJobScheduling`.
pub fn validate(spec: &JobSpec, options: &Options, path: &Path, errors: &mut Errors) {
    let Some(scheduling) = spec.scheduling().present() else { return };
    let policy = scheduling.scheduling_policy();
    let parallelism = spec.parallelism().unwrap_or(1);
    if let Some(count) = policy["gang"]["minCount"].as_i64().filter(|count| *count > parallelism) {
        let detail = format!("must not be greater than parallelism ({parallelism})");
        errors.push(FieldError::invalid(
            path.child("scheduling.schedulingPolicy.gang.minCount"),
            &count.into(),
            &detail,
        ));
    }

    if options.features.has(Change::DELEGATION_ANNOTATIONS)
        && spec.template().spec().scheduling_group().is_object()
        && !options.old.spec().scheduling_group().is_object()
    {
        let detail = "must not be set together with template.spec.schedulingGroup";
        errors.push(FieldError::invalid_without_value(path.child(JobSpec::SCHEDULING), detail));
    }

    let is_basic = policy.is_null() || policy["basic"].is_object();
    if is_basic && scheduling.disruption_mode()["all"].is_object() {
        let detail = "the disruptionMode `all` is not supported with the Basic scheduling policy";
        errors.push(FieldError::invalid(path.child("scheduling.disruptionMode"), &"".into(), detail));
    }
}

/// Validates the annotations of a Job or of its template, whose fields have `prefix` in errors.
pub fn validate_delegation(
    job: &JobTemplateSpec,
    old: Option<&JobTemplateSpec>,
    features: Features,
    prefix: &str,
    errors: &mut Errors,
) {
    if job.spec().scheduling().is_object() {
        let old = old
            .filter(|old| old.spec().scheduling().is_object())
            .map(JobTemplateSpec::metadata);
        errors.extend(delegation::forbid_scheduling(
            job.metadata(),
            old,
            features,
            Path::new(&format!("{prefix}spec.scheduling")),
        ));
    }
    let annotations = format!("{prefix}metadata.annotations");
    delegation::validate(
        job.metadata(),
        old.map(JobTemplateSpec::metadata),
        features,
        &Path::new(&annotations),
        errors,
    );
}

/// Forbids a Job to switch between the basic and the gang policy. Upstream: `validateJobSchedulingUpdate`.
pub fn validate_update(new: &JobSpec, old: &JobSpec, errors: &mut Errors) {
    let [new, old] = [new, old].map(|spec| spec.scheduling().scheduling_policy());
    if new.is_object() && old.is_object() && new["basic"].is_object() != old["basic"].is_object() {
        let detail = "the basic/gang policy variant is immutable after creation; only schedulingPolicy.gang.minCount \
                      may be updated";
        errors.push(FieldError::invalid("spec.scheduling.schedulingPolicy", &Value::Null, detail));
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::features::{Features, Gate, Release};
    use kuorum_schema::{catalog, json};

    use super::*;
    use crate::declarative;

    #[test]
    fn only_the_size_of_a_gang_may_change() {
        let policy = |policy: Value| json!({"parallelism": 3, "scheduling": {"schedulingPolicy": policy}});
        let schema = catalog().kind("batch", "v1", "Job").unwrap();
        let gang = |count: i64| policy(json!({"gang": {"minCount": count}}));
        for (enabled, new, old, expected) in [
            (true, gang(3), None, ""),
            (true, gang(4), None, "minCount: Invalid value: 4: must not be greater than parallelism (3)"),
            (true, gang(0), None, "minCount: Invalid value: 0"),
            (true, policy(json!({})), None, "must specify one of"),
            (true, json!({"scheduling": {"disruptionMode": {"all": {}}}}), None, "not supported with the Basic"),
            (true, gang(2), Some(gang(3)), ""),
            (true, policy(json!({"basic": {}})), Some(gang(3)), "policy variant is immutable"),
            (true, json!({}), Some(gang(3)), "cannot be cleared once set"),
            (false, gang(3), Some(gang(3)), ""),
            (false, gang(2), Some(gang(3)), "spec.scheduling: Forbidden"),
        ] {
            let features = Features::defaults(Release::LATEST).with(Gate::WorkloadWithJob, enabled);
            let spec = JobSpec::of(&new);
            let old = old.as_ref().map(JobSpec::of);
            let mut errors = Errors::new();
            validate(spec, &crate::hooks::Context::default().pod_options(None), &Path::SPEC, &mut errors);
            old.into_iter().for_each(|old| validate_update(spec, old, &mut errors));
            let old_job = old.map(|old| json!({"spec": **old}));
            declarative::validate(&schema, &json!({"spec": new}), old_job.as_ref(), features, &mut errors);
            let messages: String = errors.iter().map(FieldError::full_message).collect();
            assert!(messages.contains(expected) && messages.is_empty() == expected.is_empty(), "{new}: {messages}");
        }
    }
}
