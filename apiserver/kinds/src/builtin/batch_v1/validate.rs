//! Validation of a Job spec, standalone or in a CronJob's template. Upstream: `pkg/apis/batch/validation`.

use kuorum_schema::Value;
use kuorum_schema::api::batch_v1::{Job, JobSpec};
use kuorum_schema::names;
use kuorum_schema::value::Name;

use super::{job_scheduling, policies};
use crate::builtin::apps_v1::workload;
use crate::field::{Errors, FieldError};
use crate::label_selector::{self, AllowedValues};
use crate::path::Path;
use crate::pod_template::validate::{self, Options};
use crate::validators::{non_negative, optional_one_of, validate_domain_prefixed_path};

/// Upper bound for an indexed Job's `parallelism` and `maxFailedIndexes`, because the status lists the indexes.
const INDEXED_MAX: i64 = 100_000;
/// Above this many completions, stricter limits apply to Jobs with `backoffLimitPerIndex`.
const HIGH_COMPLETIONS: i64 = 100_000;
const HIGH_COMPLETIONS_LIMIT: i64 = 10_000;
const MANAGED_BY_BYTES_MAX: usize = 63;

/// Validates a Job spec except for its selector. Upstream: `validateJobSpec`.
pub fn validate_job_spec(spec: &JobSpec, options: &Options, path: &Path, errors: &mut Errors) {
    for key in [
        JobSpec::PARALLELISM,
        JobSpec::COMPLETIONS,
        JobSpec::ACTIVE_DEADLINE_SECONDS,
        JobSpec::BACKOFF_LIMIT,
        JobSpec::TTL_SECONDS_AFTER_FINISHED,
        JobSpec::BACKOFF_LIMIT_PER_INDEX,
        JobSpec::MAX_FAILED_INDEXES,
    ] {
        non_negative(spec, key, path, errors);
    }

    if spec.max_failed_indexes().is_some() && spec.backoff_limit_per_index().is_none() {
        let detail = "when maxFailedIndexes is specified";
        errors.push(FieldError::required(path.child(JobSpec::BACKOFF_LIMIT_PER_INDEX), detail));
    }

    if let Some(owner) = spec.managed_by() {
        validate_domain_prefixed_path(path.child(JobSpec::MANAGED_BY), owner, errors);
        if owner.len() > MANAGED_BY_BYTES_MAX {
            errors.push(FieldError::too_long(path.child(JobSpec::MANAGED_BY), MANAGED_BY_BYTES_MAX));
        }
    }

    optional_one_of(spec, JobSpec::COMPLETION_MODE, &["NonIndexed", "Indexed"], path, errors);
    match spec.completion_mode().unwrap_or("NonIndexed") {
        "Indexed" => validate_indexed(spec, path, errors),
        "NonIndexed" => {
            for key in [JobSpec::BACKOFF_LIMIT_PER_INDEX, JobSpec::MAX_FAILED_INDEXES] {
                let value = &spec[key];
                if !value.is_null() {
                    errors.push(FieldError::invalid(path.child(key), value, "requires indexed completion mode"));
                }
            }
        }
        _ => {}
    }

    policies::validate_pod_failure_policy(spec, path, errors);
    policies::validate_success_policy(spec, path, errors);
    let replacements: &[&str] = if spec.pod_failure_policy().is_object() {
        &["Failed"]
    } else {
        &["Failed", "TerminatingOrFailed"]
    };
    optional_one_of(spec, JobSpec::POD_REPLACEMENT_POLICY, replacements, path, errors);
    job_scheduling::validate(spec, options, path, errors);

    let template_path = path.child(JobSpec::TEMPLATE);
    validate::validate_template(spec.template(), options, &template_path, errors);
    validate_restart_policy(spec, &template_path, errors);
}

fn validate_indexed(spec: &JobSpec, path: &Path, errors: &mut Errors) {
    let completions = spec.completions();
    let failed = spec.max_failed_indexes();
    if completions.is_none() {
        errors.push(FieldError::required(path.child(JobSpec::COMPLETIONS), "when completion mode is Indexed"));
    }

    validate_max(spec, JobSpec::PARALLELISM, INDEXED_MAX, " when completion mode is Indexed", path, errors);
    if let (Some(failed), Some(completions)) = (failed, completions)
        && failed > completions
    {
        let detail = "must be less than or equal to completions";
        errors.push(FieldError::invalid(path.child(JobSpec::MAX_FAILED_INDEXES), &failed.into(), detail));
    }

    validate_max(spec, JobSpec::MAX_FAILED_INDEXES, INDEXED_MAX, "", path, errors);
    if completions.is_some_and(|n| n > HIGH_COMPLETIONS) && spec.backoff_limit_per_index().is_some() {
        if failed.is_none() {
            let detail = format!("must be specified when completions is above {HIGH_COMPLETIONS}");
            errors.push(FieldError::required(path.child(JobSpec::MAX_FAILED_INDEXES), &detail));
        }

        let when = format!(" when completions are above {HIGH_COMPLETIONS} and used with backoff limit per index");
        for key in [JobSpec::PARALLELISM, JobSpec::MAX_FAILED_INDEXES] {
            validate_max(spec, key, HIGH_COMPLETIONS_LIMIT, &when, path, errors);
        }
    }
}

fn validate_max(spec: &JobSpec, key: Name, max: i64, when: &str, path: &Path, errors: &mut Errors) {
    if spec[key].as_i64() > Some(max) {
        let detail = format!("must be less than or equal to {max}{when}");
        errors.push(FieldError::invalid(path.child(key), &spec[key], &detail));
    }
}

fn validate_restart_policy(spec: &JobSpec, path: &Path, errors: &mut Errors) {
    let field_path = path.child("spec.restartPolicy");
    match spec.template().spec().restart_policy() {
        "" | "Always" => errors.push(FieldError::required(field_path, "valid values: \"OnFailure\", \"Never\"")),
        "OnFailure" if spec.pod_failure_policy().is_object() => {
            let detail = "only \"Never\" is supported when podFailurePolicy is specified";
            errors.push(FieldError::invalid(field_path, &"OnFailure".into(), detail));
        }
        "OnFailure" | "Never" => {}
        other => errors.push(FieldError::not_supported(field_path, &other.into(), &["OnFailure", "Never"])),
    }
}

/// Validates a standalone Job's selector and requires the template labels to match it.
pub fn validate_selector(job: &Job, old: Option<&Job>, errors: &mut Errors) {
    let selector = job.spec().selector();
    if selector.is_object() {
        let allowed_values = AllowedValues::replacing(old.map(|old| old.spec().selector()));
        label_selector::validate_with(selector, allowed_values, &Path::new("spec.selector"), errors);
    } else {
        errors.push(FieldError::required("spec.selector", ""));
    }

    if label_selector::is_valid(selector) {
        workload::validate_template_labels(selector, job.spec().template(), errors);
    }
}

/// Requires a generated selector and the template labels to carry the Job's UID and name. `prefixed` also requires the
/// newer `batch.kubernetes.io/` labels. Upstream: `validateGeneratedSelector`.
pub fn validate_generated_selector(job: &Job, prefixed: bool, errors: &mut Errors) {
    let selector = job.spec().selector();
    if !selector.is_object() || job.spec().manual_selector() == Some(true) {
        return;
    }

    let uid = job.metadata().uid();
    let name = job.metadata().name();
    let expected = [
        ("controller-uid", uid),
        ("job-name", name),
        ("batch.kubernetes.io/controller-uid", uid),
        ("batch.kubernetes.io/job-name", name),
    ];
    let expected = if prefixed { &expected[..] } else { &expected[..2] };
    let labels = job.spec().template().metadata().labels().raw();
    let path = Path::new("spec.template.metadata.labels");

    for &(key, value) in expected {
        let detail = || format!("must be '{value}'");
        match labels.get(key) {
            None => errors.push(FieldError::required(path.key(key), &detail())),
            Some(label) if label != value => {
                errors.push(FieldError::invalid(path.key(key), labels, &detail()));
            }
            Some(_) => {}
        }
    }

    let expected: Value = expected.iter().copied().collect();
    if label_selector::is_valid(selector) && !label_selector::matches(selector, &expected) {
        let rendered = label_selector::render(selector);
        errors.push(FieldError::invalid_rendered("spec.selector", &rendered, "`selector` not auto-generated"));
    }
}

/// Requires `<name>-<index>`, the hostname of an indexed Job's pods, to be a DNS label.
pub fn validate_name_with_index(job: &Job, errors: &mut Errors) {
    let completions = job.spec().completions().unwrap_or(0);
    if job.spec().completion_mode() != Some("Indexed") || completions <= 0 {
        return;
    }

    let name = job.metadata().name();
    let longest = format!("{name}-{}", completions - 1);
    if !names::validate_dns1123_label(&longest).is_empty() {
        let detail = format!("will not able to create pod with invalid DNS label: {longest}");
        errors.push(FieldError::invalid("metadata.name", &name.into(), &detail));
    }
}
