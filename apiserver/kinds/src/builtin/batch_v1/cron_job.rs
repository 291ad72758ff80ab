//! Defaulting, validation, warnings and table printer for CronJob.

use kuorum_schema::api::batch_v1::{CronJob, CronJobSpec, JobSpec, JobTemplateSpec};
use kuorum_schema::value::name;

use super::{job, schedule, validate};
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::path::Path;
use crate::table::{self, AGE, CONTAINERS, IMAGES, NAME, TablePrinter};
use crate::validators::{non_negative, required_one_of};

pub const HOOKS: Hooks<CronJob> = Hooks {
    default_spec: Some(default_spec),
    validate_create: Some(|cron, context| validate_cron(cron, None, context)),
    // Upstream does not validate status updates.
    status_passes: &[],
    validate_update: Some(|new, old, context| match context.subresource {
        "status" => Errors::new(),
        _ => validate_cron(new, Some(old), context),
    }),
    table: Some(TABLE),
    pod_template: Some(&[name::SPEC, name::JOB_TEMPLATE, name::SPEC, name::TEMPLATE]),
    name_used_in: Some("Pod names and hostnames"),
    warnings: Some(warnings),
    ..Hooks::NONE
};

const SPEC: &str = "io.k8s.api.batch.v1.CronJobSpec";
const STATUS: &str = "io.k8s.api.batch.v1.CronJobStatus";

const TABLE: TablePrinter<CronJob> = TablePrinter::new(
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
        let job = cron.spec().job_template().spec();
        let [names, images] = table::containers(job.template());
        let last = cron
            .status()
            .last_schedule_time()
            .map_or("<none>".into(), |time| table::since(time, now).into());

        vec![
            table::name(cron),
            cron.spec().schedule().into(),
            table::or_none(cron.spec().time_zone().unwrap_or_default()),
            table::format_bool(&cron.spec().suspend().into()),
            cron.status().active().len().into(),
            last,
            table::age(cron, now),
            names,
            images,
            table::label_selector(job.selector()).into(),
        ]
    },
);

/// Upstream: `SetDefaults_CronJob`.
fn default_spec(cron: &mut CronJob) {
    let spec = cron.spec_mut().or_insert();
    spec.concurrency_policy_mut().set_default("Allow");
    spec.suspend_mut().set_default(false);
    spec.successful_jobs_history_limit_mut().set_default(3);
    spec.failed_jobs_history_limit_mut().set_default(1);
    job::default_template_spec(spec.job_template_mut().or_insert().spec_mut().or_insert());
}

/// Maximum name length. The controller appends 11 characters to form Job names.
const NAME_BYTES_MAX: usize = 52;

/// Upstream: `ValidateCronJobCreate`, `ValidateCronJobUpdate`.
fn validate_cron(cron: &CronJob, old: Option<&CronJob>, context: &Context) -> Errors {
    let mut errors = Errors::new();
    let spec = cron.spec();
    let path = Path::SPEC;
    validate_schedule(spec, old.is_some_and(|old| old.spec().schedule().contains("TZ")), &path, &mut errors);
    non_negative(spec, CronJobSpec::STARTING_DEADLINE_SECONDS, &path, &mut errors);
    if old.is_none_or(|old| old.spec().time_zone() != spec.time_zone()) {
        validate_time_zone(spec, &path, &mut errors);
    }

    required_one_of(spec, CronJobSpec::CONCURRENCY_POLICY, &["Allow", "Forbid", "Replace"], &path, &mut errors);
    let old_template = old.map(|old| old.spec().job_template());
    validate_job_template(
        spec.job_template(),
        old_template,
        context,
        &path.child(CronJobSpec::JOB_TEMPLATE),
        &mut errors,
    );
    non_negative(spec, CronJobSpec::SUCCESSFUL_JOBS_HISTORY_LIMIT, &path, &mut errors);
    non_negative(spec, CronJobSpec::FAILED_JOBS_HISTORY_LIMIT, &path, &mut errors);

    let name = cron.metadata().name();
    if old.is_none() && name.len() > NAME_BYTES_MAX {
        let detail = format!("must be no more than {NAME_BYTES_MAX} characters");
        errors.push(FieldError::invalid("metadata.name", &name.into(), &detail));
    }
    errors
}

/// `allow_tz` is set if the old schedule already had a `TZ` prefix, which predates `timeZone`. Upstream:
/// `validateScheduleFormat`.
fn validate_schedule(spec: &CronJobSpec, allow_tz: bool, path: &Path, errors: &mut Errors) {
    let field_path = path.child(CronJobSpec::SCHEDULE);
    let schedule = spec.schedule();
    if schedule.is_empty() {
        return errors.push(FieldError::required(field_path, ""));
    }

    if let Err(cause) = schedule::validate(schedule) {
        errors.push(FieldError::invalid(field_path, &schedule.into(), &cause));
    }
    if !schedule.contains("TZ") {
        return;
    }

    if !allow_tz {
        let detail = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
        errors.push(FieldError::invalid(field_path, &schedule.into(), detail));
    } else if spec.time_zone().is_some() {
        let detail = "cannot use both timeZone field and TZ or CRON_TZ in schedule";
        errors.push(FieldError::invalid(field_path, &schedule.into(), detail));
    }
}

fn warnings(cron: &CronJob, old: Option<&CronJob>) -> Vec<String> {
    let unchanged = |old: &CronJob| old.metadata().generation() == cron.metadata().generation();
    let mut warnings = Vec::new();
    if !old.is_some_and(unchanged) {
        warnings.extend(job::spec_warnings(cron.spec().job_template().spec(), "spec.jobTemplate.spec"));
    }

    if old.is_some() && cron.spec().schedule().contains("TZ") {
        warnings.push(
            "cannot use TZ or CRON_TZ in spec.spec.schedule, use timeZone instead, see https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details"
                .to_owned(),
        );
    }
    warnings
}

/// Upstream: `ValidateJobTemplateSpec`.
fn validate_job_template(
    template: &JobTemplateSpec,
    old: Option<&JobTemplateSpec>,
    context: &Context,
    path: &Path,
    errors: &mut Errors,
) {
    let spec = template.spec();
    let path = path.child(JobTemplateSpec::SPEC);
    validate::validate_job_spec(spec, &context.pod_options(old.map(|old| old.spec().template())), &path, errors);
    super::job_scheduling::validate_delegation(template, old, context.features, "spec.jobTemplate.", errors);
    if spec.selector().is_object() {
        let rendered = crate::label_selector::render(spec.selector());
        errors.push(FieldError::invalid_rendered(
            path.child(JobSpec::SELECTOR),
            &rendered,
            "`selector` will be auto-generated",
        ));
    }

    if spec.manual_selector() == Some(true) {
        let supported = ["nil", "false"];
        errors.push(FieldError::not_supported(path.child(JobSpec::MANUAL_SELECTOR), &true.into(), &supported));
    }
}

/// Requires the exact name of a zone in the IANA database. Upstream: `validateTimeZone`.
fn validate_time_zone(spec: &CronJobSpec, path: &Path, errors: &mut Errors) {
    let Some(name) = spec.time_zone() else { return };
    let mut invalid =
        |detail: &str| errors.push(FieldError::invalid_named(path.child(CronJobSpec::TIME_ZONE), &name.into(), detail));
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
