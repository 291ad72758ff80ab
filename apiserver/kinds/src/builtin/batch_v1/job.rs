//! Defaulting, strategy hooks and table printer for Job.

use kuorum_schema::{Value, json};

use super::{job_status, job_update, validate};
use crate::descriptor::SelectableField;
use crate::field::Errors;
use crate::hooks::{Context, Hooks, TablePrinter};
use crate::metadata::Pass;
use crate::path::Path;
use crate::pod_template::defaults;
use crate::table::{self, AGE, CONTAINERS, IMAGES, NAME, unix_seconds};
use crate::value::{
    child, existing, flag, get, int, is_set, items, items_mut, set, set_default, set_default_text, text,
};

/// The labels that tie pods to their Job: the legacy name, which clients still select on, and the prefixed one.
const UID_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];
const NAME_LABELS: [&str; 2] = ["job-name", "batch.kubernetes.io/job-name"];

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    prepare_create: Some(prepare_create),
    validate_create: Some(validate_create),
    validate_update: Some(validate_update),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataCreate, Pass::MetadataUpdate],
    pod_template: Some("spec.template"),
    name_used_in: Some("Pod names and hostnames"),
    warnings: Some(warnings),
    ..Hooks::NONE
};

pub const FIELDS: &[SelectableField] = &[SelectableField {
    name: "status.successful",
    value: |job| int(job, "status.succeeded").unwrap_or(0).to_string(),
}];

const TABLE: TablePrinter = TablePrinter::new(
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
        let [names, images] = table::containers(job, "spec.template.spec");
        vec![
            table::name(job),
            format_status(job).into(),
            format_completions(job).into(),
            format_duration(job, now).into(),
            table::age(job, now),
            names,
            images,
            table::label_selector(job, "spec.selector").into(),
        ]
    },
);

fn format_status(job: &Value) -> &'static str {
    let has = |kind: &str| {
        items(job, "status.conditions").iter().any(|c| text(c, "type") == kind && text(c, "status") == "True")
    };
    match () {
        () if has("Complete") => "Complete",
        () if has("Failed") => "Failed",
        () if is_set(job, "metadata.deletionTimestamp") => "Terminating",
        () if has("Suspended") => "Suspended",
        () if has("FailureTarget") => "FailureTarget",
        () if has("SuccessCriteriaMet") => "SuccessCriteriaMet",
        () => "Running",
    }
}

fn format_completions(job: &Value) -> String {
    let succeeded = int(job, "status.succeeded").unwrap_or(0);
    match (int(job, "spec.completions"), int(job, "spec.parallelism").unwrap_or(0)) {
        (Some(desired), _) => format!("{succeeded}/{desired}"),
        (None, parallelism) if parallelism > 1 => format!("{succeeded}/1 of {parallelism}"),
        (None, _) => format!("{succeeded}/1"),
    }
}

fn format_duration(job: &Value, now: i64) -> String {
    let Some(start) = unix_seconds(text(job, "status.startTime")) else { return String::new() };
    let end = unix_seconds(text(job, "status.completionTime")).unwrap_or(now);
    kuorum_schema::time::human_duration(end - start)
}

/// Upstream: `SetDefaults_Job`.
fn default(job: &mut Value) {
    let labels = get(job, "spec.template.metadata.labels").clone();
    if labels.as_object().is_some_and(|l| !l.is_empty())
        && !is_set(job, "metadata.labels")
        && let Some(meta) = child(job, "metadata")
    {
        set(meta, "labels", labels);
    }
    let Some(spec) = child(job, "spec") else { return };
    if spec.get("completions").is_none() && spec.get("parallelism").is_none() {
        set(spec, "completions", 1);
    }
    set_default(spec, "parallelism", 1);
    let per_index = spec.get("backoffLimitPerIndex").is_some();
    set_default(spec, "backoffLimit", if per_index { i64::from(i32::MAX) } else { 6 });
    set_default(spec, "completionMode", "NonIndexed");
    set_default(spec, "suspend", false);
    set_default(spec, "manualSelector", false);
    let failure_policy = spec.get("podFailurePolicy").is_some();
    set_default(spec, "podReplacementPolicy", if failure_policy { "Failed" } else { "TerminatingOrFailed" });
    default_template_spec(spec);
}

/// Applies the defaults that a Job spec also gets inside a CronJob's template.
pub fn default_template_spec(spec: &mut Value) {
    if let Some(policy) = existing(spec, "podFailurePolicy") {
        for rule in items_mut(policy, "rules") {
            for condition in items_mut(rule, "onPodConditions") {
                set_default_text(condition, "status", "True");
            }
        }
    }
    defaults::default_workload_template(spec);
}

/// Generates the selector and labels from the Job's UID unless `manualSelector` is set. Upstream: `generateSelector`.
fn prepare_create(job: &mut Value, context: &Context) {
    if flag(job, "spec.manualSelector") {
        return;
    }
    let uid = text(job, "metadata.uid").to_owned();
    let name = text(job, "metadata.name").to_owned();
    let add = |object: &mut Value| {
        if let Some(meta) = child(object, "metadata")
            && let Some(labels) = child(meta, "labels")
        {
            for label in NAME_LABELS {
                set_default_text(labels, label, &name);
            }
            for label in UID_LABELS {
                set_default_text(labels, label, &uid);
            }
        }
    };
    // A Job without its own labels inherits those of its template, including the generated ones.
    if !context.had_labels {
        add(job);
    }
    let Some(spec) = child(job, "spec") else { return };
    if let Some(template) = child(spec, "template") {
        add(template);
    }
    if !is_set(spec, "selector") {
        set(spec, "selector", json!({}));
    }
    if let Some(selector) = child(spec, "selector")
        && let Some(labels) = child(selector, "matchLabels")
    {
        set_default_text(labels, "batch.kubernetes.io/controller-uid", &uid);
    }
}

fn validate_create(job: &Value, _: &Context) -> Errors {
    validate_job(job, true)
}

/// `prefixed` requires the `batch.kubernetes.io/` labels on the template. Upstream: `ValidateJob`.
fn validate_job(job: &Value, prefixed: bool) -> Errors {
    let mut errors = Errors::new();
    validate::validate_generated_selector(job, prefixed, &mut errors);
    validate_spec_and_selector(job, &mut errors);
    validate::validate_name_with_index(job, &mut errors);
    errors
}

/// Upstream: `ValidateJobSpec`.
fn validate_spec_and_selector(job: &Value, errors: &mut Errors) {
    validate::validate_job_spec(get(job, "spec"), &Path::new("spec"), errors);
    validate::validate_selector(job, errors);
}

fn validate_update(new: &Value, old: &Value, context: &Context) -> Errors {
    if context.subresource == "status" {
        return job_status::validate(new, old);
    }
    // Upstream runs both `ValidateJob` and `ValidateJobUpdate`, so some errors are reported twice.
    let labels = get(old, "spec.template.metadata.labels");
    let prefixed = [NAME_LABELS[1], UID_LABELS[1]].iter().all(|label| labels.get(*label).is_some());
    let mut errors = validate_job(new, prefixed);
    validate_spec_and_selector(new, &mut errors);
    job_update::validate(new, old, &mut errors);
    validate::validate_name_with_index(new, &mut errors);
    errors
}

/// Limits on completions and parallelism up to which the status can always track failed indexes.
const COMPLETIONS_TRACKED: i64 = 100_000;
const PARALLELISM_TRACKED: i64 = 10_000;

fn warnings(job: &Value, old: Option<&Value>) -> Vec<String> {
    let unchanged = |old: &Value| int(old, "metadata.generation") == int(job, "metadata.generation");
    if old.is_some_and(unchanged) {
        return Vec::new();
    }
    spec_warnings(get(job, "spec"), "spec").into_iter().collect()
}

/// Warns about an indexed Job that is too large to track in its status. Upstream: `WarningsForJobSpec`.
pub fn spec_warnings(spec: &Value, path: &str) -> Option<String> {
    let exceeds = |key: &str, max: i64| int(spec, key).is_some_and(|n| n > max);
    let large = text(spec, "completionMode") == "Indexed"
        && exceeds("completions", COMPLETIONS_TRACKED)
        && exceeds("parallelism", PARALLELISM_TRACKED);
    large.then(|| {
        format!(
            "{path}: In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than 10^4, Kubernetes might not be able to track completedIndexes when a big number of indexes fail"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explicit_job_labels_are_not_extended() {
        let given = json!({"app": "j"});
        for (labels, expected) in [(Some(&given), 1), (None, 5)] {
            let mut job =
                json!({"metadata": {"name": "j", "uid": "u"}, "spec": {"template": {"metadata": {"labels": given}}}});
            if let Some(labels) = labels {
                set(&mut job["metadata"], "labels", labels.clone());
            }
            default(&mut job);
            prepare_create(&mut job, &Context { had_labels: labels.is_some(), ..Context::default() });
            assert_eq!(job["metadata"]["labels"].as_object().map(|labels| labels.len()), Some(expected), "{job}");
            assert_eq!(job["spec"]["template"]["metadata"]["labels"].as_object().map(|labels| labels.len()), Some(5));
        }
    }
}
