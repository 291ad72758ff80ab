//! Defaulting, validation, warnings and table printer for CronJob.

use kuorum_schema::Value;

use super::{job, schedule, validate};
use crate::field::{Errors, FieldError};
use crate::hooks::{Hooks, TablePrinter};
use crate::path::Path;
use crate::table::{self, AGE, CONTAINERS, IMAGES, NAME};
use crate::validators::{non_negative, required_one_of};
use crate::value::{child, get, int, is_set, items, set_default, set_default_text, text};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    validate_create: Some(|cron, _| validate_cron(cron, None)),
    // Upstream does not validate status updates.
    status_passes: &[],
    validate_update: Some(|new, old, context| match context.subresource {
        "status" => Errors::new(),
        _ => validate_cron(new, Some(old)),
    }),
    table: Some(TABLE),
    pod_template: Some("spec.jobTemplate.spec.template"),
    name_used_in: Some("Pod names and hostnames"),
    warnings: Some(warnings),
    ..Hooks::NONE
};

const SPEC: &str = "io.k8s.api.batch.v1.CronJobSpec";
const STATUS: &str = "io.k8s.api.batch.v1.CronJobStatus";

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::field("Schedule", "string", SPEC, "schedule"),
        table::field("Timezone", "string", SPEC, "timeZone"),
        table::field("Suspend", "boolean", SPEC, "suspend"),
        table::field("Active", "integer", STATUS, "active"),
        table::field("Last Schedule", "string", STATUS, "lastScheduleTime"),
        AGE,
        CONTAINERS,
        IMAGES,
        table::field("Selector", "string", "io.k8s.api.batch.v1.JobSpec", "selector").wide(),
    ],
    |cron, now| {
        let [names, images] = table::containers(cron, "spec.jobTemplate.spec.template.spec");
        let last = if is_set(cron, "status.lastScheduleTime") {
            table::since(text(cron, "status.lastScheduleTime"), now).into()
        } else {
            "<none>".into()
        };
        vec![
            table::name(cron),
            text(cron, "spec.schedule").into(),
            table::or_none(text(cron, "spec.timeZone")),
            table::format_bool(get(cron, "spec.suspend")),
            items(cron, "status.active").len().into(),
            last,
            table::age(cron, now),
            names,
            images,
            table::label_selector(cron, "spec.jobTemplate.spec.selector").into(),
        ]
    },
);

/// Upstream: `SetDefaults_CronJob`.
fn default(cron: &mut Value) {
    let Some(spec) = child(cron, "spec") else { return };
    set_default_text(spec, "concurrencyPolicy", "Allow");
    set_default(spec, "suspend", false);
    set_default(spec, "successfulJobsHistoryLimit", 3);
    set_default(spec, "failedJobsHistoryLimit", 1);
    if let Some(job_spec) = child(spec, "jobTemplate").and_then(|template| child(template, "spec")) {
        job::default_template_spec(job_spec);
    }
}

/// Maximum name length. The controller appends 11 characters to form Job names.
const NAME_BYTES_MAX: usize = 52;

/// Upstream: `ValidateCronJobCreate`, `ValidateCronJobUpdate`.
fn validate_cron(cron: &Value, old: Option<&Value>) -> Errors {
    let mut errors = Errors::new();
    let spec = get(cron, "spec");
    let path = Path::new("spec");
    validate_schedule(spec, old.is_some_and(|old| text(old, "spec.schedule").contains("TZ")), &path, &mut errors);
    non_negative(spec, "startingDeadlineSeconds", &path, &mut errors);
    if old.is_none_or(|old| get(old, "spec.timeZone") != get(spec, "timeZone")) {
        validate_time_zone(spec, &path, &mut errors);
    }
    required_one_of(spec, "concurrencyPolicy", &["Allow", "Forbid", "Replace"], &path, &mut errors);
    validate_job_template(get(spec, "jobTemplate"), &path.child("jobTemplate"), &mut errors);
    non_negative(spec, "successfulJobsHistoryLimit", &path, &mut errors);
    non_negative(spec, "failedJobsHistoryLimit", &path, &mut errors);
    let name = text(cron, "metadata.name");
    if old.is_none() && name.len() > NAME_BYTES_MAX {
        let detail = format!("must be no more than {NAME_BYTES_MAX} characters");
        errors.push(FieldError::invalid("metadata.name", &name.into(), &detail));
    }
    errors
}

/// `allow_tz` is set if the old schedule already had a `TZ` prefix, which predates `timeZone`. Upstream:
/// `validateScheduleFormat`.
fn validate_schedule(spec: &Value, allow_tz: bool, path: &Path, errors: &mut Errors) {
    let field_path = path.child("schedule");
    let value = get(spec, "schedule");
    let Some(schedule) = value.as_str().filter(|schedule| !schedule.is_empty()) else {
        errors.push(FieldError::required(field_path, ""));
        return;
    };
    if let Err(cause) = schedule::validate(schedule) {
        errors.push(FieldError::invalid(field_path, value, &cause));
    }
    if !schedule.contains("TZ") {
        return;
    }
    if !allow_tz {
        let detail = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
        errors.push(FieldError::invalid(field_path, value, detail));
    } else if !get(spec, "timeZone").is_null() {
        let detail = "cannot use both timeZone field and TZ or CRON_TZ in schedule";
        errors.push(FieldError::invalid(field_path, value, detail));
    }
}

fn warnings(cron: &Value, old: Option<&Value>) -> Vec<String> {
    let unchanged = |old: &Value| int(old, "metadata.generation") == int(cron, "metadata.generation");
    let mut warnings = Vec::new();
    if !old.is_some_and(unchanged) {
        warnings.extend(job::spec_warnings(get(cron, "spec.jobTemplate.spec"), "spec.jobTemplate.spec"));
    }
    if old.is_some() && text(cron, "spec.schedule").contains("TZ") {
        warnings.push(
            "cannot use TZ or CRON_TZ in spec.spec.schedule, use timeZone instead, see https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details"
                .to_owned(),
        );
    }
    warnings
}

/// Upstream: `ValidateJobTemplateSpec`.
fn validate_job_template(template: &Value, path: &Path, errors: &mut Errors) {
    let spec = get(template, "spec");
    let path = path.child("spec");
    validate::validate_job_spec(spec, &path, errors);
    if get(spec, "selector").is_object() {
        let rendered = crate::label_selector::render(get(spec, "selector"));
        errors.push(FieldError::invalid_rendered(
            path.child("selector"),
            &rendered,
            "`selector` will be auto-generated",
        ));
    }
    if get(spec, "manualSelector") == &Value::Bool(true) {
        let supported = ["nil", "false"];
        errors.push(FieldError::not_supported(path.child("manualSelector"), get(spec, "manualSelector"), &supported));
    }
}

/// Requires the exact name of a zone in the IANA database. Upstream: `validateTimeZone`.
fn validate_time_zone(spec: &Value, path: &Path, errors: &mut Errors) {
    let zone = get(spec, "timeZone");
    let Some(name) = zone.as_str() else { return };
    let mut invalid = |detail: &str| errors.push(FieldError::invalid(path.child("timeZone"), zone, detail));
    if name.is_empty() {
        return invalid("timeZone must be nil or non-empty string");
    }
    if name.eq_ignore_ascii_case("local") {
        invalid("timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones");
    }
    if !kuorum_schema::time_zones::is_known(name) {
        invalid(&format!("unknown time zone {name}"));
    }
}
