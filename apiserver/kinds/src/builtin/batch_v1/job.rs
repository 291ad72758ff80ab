//! Defaulting, strategy hooks and table printer for Job.

use kuorum_schema::api::batch_v1::{Job, JobSpec, JobTemplateSpec};
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::changes::Change;
use kuorum_schema::names;
use kuorum_schema::value::ToValue;

use super::{job_scheduling, job_status, job_update, validate};
use crate::delegation;
use crate::descriptor::SelectableField;
use crate::field::{Errors, name_is_dns_subdomain};
use crate::hooks::{Context, Hooks};
use crate::metadata;
use crate::path::Path;
use crate::pod_template::defaults;
use crate::table::{self, AGE, CONTAINERS, IMAGES, NAME, TablePrinter, unix_seconds};

/// The labels that tie pods to their Job: the legacy name, which clients still select on, and the prefixed one.
const UID_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];
const NAME_LABELS: [&str; 2] = ["job-name", "batch.kubernetes.io/job-name"];

pub const HOOKS: Hooks<Job> = Hooks {
    default: Some(default_labels),
    default_spec: Some(default_spec),
    prepare_create: Some(prepare_create),
    validate_first: Some(revalidate),
    validate_create: Some(|job, context| validate_job(job, None, context)),
    validate_update: Some(validate_update),
    table: Some(TABLE),
    pod_template: Some(crate::pod_template::IN_SPEC),
    name_used_in: Some("Pod names and hostnames"),
    warnings: Some(warnings),
    ..Hooks::NONE
};

pub const FIELDS: &[SelectableField] = &[SelectableField {
    name: "status.successful",
    value: |job| Job::of(job).status().succeeded().to_string(),
}];

const TABLE: TablePrinter<Job> = TablePrinter::new(
    &[
        NAME,
        table::column("Status", "string", "Status of the job."),
        table::field("Completions", "string", "io.k8s.api.batch.v1.JobStatus", "succeeded"),
        table::column("Duration", "string", "Time required to complete the job."),
        AGE,
        CONTAINERS,
        IMAGES,
        table::field("Selector", "string", "io.k8s.api.batch.v1.JobSpec", "selector").wide(),
    ],
    |job, now| {
        let [names, images] = table::containers(job.spec().template());
        vec![
            table::name(job),
            format_status(job).into(),
            format_completions(job).into(),
            format_duration(job, now).into(),
            table::age(job, now),
            names,
            images,
            table::label_selector(job.spec().selector()).into(),
        ]
    },
);

fn format_status(job: &Job) -> &'static str {
    let has = |kind: &str| {
        job.status()
            .conditions()
            .iter()
            .find(|c| c.r#type() == kind)
            .is_some_and(|c| c.status() == "True")
    };

    match () {
        () if has("Complete") => "Complete",
        () if has("Failed") => "Failed",
        () if job.metadata().deletion_timestamp().is_some() => "Terminating",
        () if has("Suspended") => "Suspended",
        () if has("FailureTarget") => "FailureTarget",
        () if has("SuccessCriteriaMet") => "SuccessCriteriaMet",
        () => "Running",
    }
}

fn format_completions(job: &Job) -> String {
    let succeeded = job.status().succeeded();
    match (job.spec().completions(), job.spec().parallelism().unwrap_or(0)) {
        (Some(desired), _) => format!("{succeeded}/{desired}"),
        (None, parallelism) if parallelism > 1 => format!("{succeeded}/1 of {parallelism}"),
        (None, _) => format!("{succeeded}/1"),
    }
}

fn format_duration(job: &Job, now: i64) -> String {
    let Some(start) = job.status().start_time().and_then(unix_seconds) else {
        return String::new();
    };
    let end = job.status().completion_time().and_then(unix_seconds).unwrap_or(now);
    kuorum_schema::time::human_duration(end - start)
}

/// Gives a Job without labels those of its template.
fn default_labels(job: &mut Job) {
    if job.metadata().labels().is_empty() {
        let labels = job.spec().template().metadata().labels().to_value();
        if labels.is_set() {
            job.metadata_mut().or_insert().labels_mut().set(labels);
        }
    }
}

/// Upstream: `SetDefaults_Job`.
fn default_spec(job: &mut Job) {
    let spec = job.spec_mut().or_insert();
    if spec.parallelism().is_none() {
        spec.completions_mut().set_default(1);
        spec.parallelism_mut().set(1);
    }

    let per_index = spec.backoff_limit_per_index().is_some();
    spec.backoff_limit_mut().set_default(if per_index { i32::MAX } else { 6 });
    spec.completion_mode_mut().set_default("NonIndexed");
    spec.suspend_mut().set_default(false);
    spec.manual_selector_mut().set_default(false);

    let failure_policy = spec.pod_failure_policy().is_object();
    spec.pod_replacement_policy_mut()
        .set_default(if failure_policy { "Failed" } else { "TerminatingOrFailed" });
    default_template_spec(spec);
}

/// Applies the defaults that a Job spec also gets inside a CronJob's template.
pub fn default_template_spec(spec: &mut JobSpec) {
    if let Some(policy) = spec.pod_failure_policy_mut().existing() {
        for condition in policy.rules_mut().items().flat_map(|rule| rule.on_pod_conditions_mut().items()) {
            condition.status_mut().set_default("True");
        }
    }
    defaults::default_template(spec.template_mut().or_insert());
}

/// Generates the selector and labels from the Job's UID unless `manualSelector` is set. Upstream: `generateSelector`.
fn prepare_create(job: &mut Job, context: &Context) {
    if job.spec().manual_selector() == Some(true) {
        return;
    }

    let uid = job.metadata().uid().to_owned();
    let name = job.metadata().name().to_owned();
    let add = |meta: &mut ObjectMeta| {
        for (label, value) in NAME_LABELS
            .map(|label| (label, &name))
            .into_iter()
            .chain(UID_LABELS.map(|label| (label, &uid)))
        {
            if !meta.labels().contains_key(label) {
                meta.labels_mut().insert(label, value.as_str());
            }
        }
    };

    // A Job without its own labels inherits those of its template, including the generated ones.
    // If the template has none either, upstream adds them after validation, so a bad name is not reported for them.
    let is_validated = job
        .spec()
        .template()
        .as_sent(Job::METADATA)
        .as_sent(ObjectMeta::LABELS)
        .is_object();
    if !context.had_labels && (is_validated || names::validate_label_value(&name).is_empty()) {
        add(job.metadata_mut().or_insert());
    }

    let spec = job.spec_mut().or_insert();
    add(spec.template_mut().or_insert().metadata_mut().or_insert());
    if !spec.selector().match_labels().contains_key(UID_LABELS[1]) {
        spec.selector_mut().or_insert().match_labels_mut().insert(UID_LABELS[1], uid);
    }
}

/// Upstream: `ValidateJob`.
fn validate_job(job: &Job, old: Option<&Job>, context: &Context) -> Errors {
    // A Job that predates the prefixed labels cannot get them, because its template is immutable.
    let prefixed = old.is_none_or(|old| {
        let labels = old.spec().template().metadata().labels();
        labels.contains_key(NAME_LABELS[1]) && labels.contains_key(UID_LABELS[1])
    });
    let mut errors = Errors::new();
    validate::validate_generated_selector(job, prefixed, &mut errors);
    validate_spec_and_selector(job, old, context, &mut errors);
    job_scheduling::validate_delegation(JobTemplateSpec::of(job), None, context.features, "", &mut errors);
    validate::validate_name_with_index(job, &mut errors);
    errors
}

/// Upstream: `ValidateJobSpec`.
fn validate_spec_and_selector(job: &Job, old: Option<&Job>, context: &Context, errors: &mut Errors) {
    let options = context.pod_options(old.map(|old| old.spec().template()));
    validate::validate_job_spec(job.spec(), &options, &Path::SPEC, errors);
    validate::validate_selector(job, old, errors);
}

/// Before 1.37, upstream validates an updated Job like a new one first, so some errors are reported twice.
fn revalidate(new: &Job, old: Option<&Job>, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if old.is_some() && context.subresource.is_empty() && !context.features.has(Change::SINGLE_JOB_VALIDATION) {
        metadata::validate_at(
            new.metadata(),
            &Path::METADATA,
            metadata::Scope::Namespaced,
            name_is_dns_subdomain,
            context.features,
            &mut errors,
        );
        metadata::validate_standard_finalizers(new.metadata(), &mut errors);
        errors.append(&mut validate_job(new, old, context));
    }
    errors
}

/// Upstream: `ValidateJobUpdate`, `ValidateJobUpdateStatus`.
fn validate_update(new: &Job, old: &Job, context: &Context) -> Errors {
    let mut errors = Errors::new();
    let validate_annotations = |errors: &mut Errors| {
        let [workload, template] = delegation::PAIR;
        let keys = [workload, template, delegation::PARENT];
        delegation::validate_unchanged(&keys, new.metadata(), old.metadata(), context.features, errors);
    };
    if context.subresource == "status" {
        validate_annotations(&mut errors);
        errors.append(&mut job_status::validate(new, old));
        return errors;
    }

    validate_spec_and_selector(new, Some(old), context, &mut errors);
    job_update::validate(new, old, context.features, &mut errors);
    job_scheduling::validate_update(new.spec(), old.spec(), &mut errors);
    validate_annotations(&mut errors);
    if context.features.has(Change::SINGLE_JOB_VALIDATION) {
        validate::validate_name_with_index(new, &mut errors);
    }
    errors
}

/// Limits on completions and parallelism up to which the status can always track failed indexes.
const COMPLETIONS_TRACKED: i64 = 100_000;
const PARALLELISM_TRACKED: i64 = 10_000;

fn warnings(job: &Job, old: Option<&Job>) -> Vec<String> {
    let unchanged = |old: &Job| old.metadata().generation() == job.metadata().generation();
    if old.is_some_and(unchanged) {
        return Vec::new();
    }
    spec_warnings(job.spec(), "spec").into_iter().collect()
}

/// Warns about an indexed Job that is too large to track in its status. Upstream: `WarningsForJobSpec`.
pub fn spec_warnings(spec: &JobSpec, path: &str) -> Option<String> {
    let large = spec.completion_mode() == Some("Indexed")
        && spec.completions() > Some(COMPLETIONS_TRACKED)
        && spec.parallelism() > Some(PARALLELISM_TRACKED);
    large.then(|| {
        format!(
            "{path}: In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than 10^4, Kubernetes might not be able to track completedIndexes when a big number of indexes fail"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn explicit_job_labels_are_not_extended() {
        let given = json!({"app": "j"});
        for (labels, expected) in [(Some(&given), 1), (None, 5)] {
            let mut job =
                json!({"metadata": {"name": "j", "uid": "u"}, "spec": {"template": {"metadata": {"labels": given}}}});
            if let Some(labels) = labels {
                job["metadata"]["labels"] = labels.clone();
            }

            crate::hooks::untyped!(HOOKS).apply_defaults(&mut job);
            prepare_create(Job::of_mut(&mut job), &Context { had_labels: labels.is_some(), ..Context::default() });
            assert_eq!(job["metadata"]["labels"].as_object().map(|labels| labels.len()), Some(expected), "{job}");
            assert_eq!(
                job["spec"]["template"]["metadata"]["labels"]
                    .as_object()
                    .map(|labels| labels.len()),
                Some(5)
            );
        }
    }
}
