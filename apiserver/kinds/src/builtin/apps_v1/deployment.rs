//! Defaulting, validation, strategy hooks and table printer for Deployment.

use kuorum_schema::api::apps_v1::{
    Deployment, DeploymentSpec, DeploymentStatus, DeploymentStrategy, RollingUpdateDeployment,
};

use super::workload;
use crate::delegation;
use crate::equality::equal;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::metadata::remove_annotation;
use crate::path::Path;
use crate::pod_template::defaults;
use crate::pod_template::validate::Options;
use crate::table::{self, AGE, CONTAINERS, IMAGES, NAME, TablePrinter};
use crate::validators::{
    int_or_percent_value, non_negative, parse_int, validate_int_or_percent, validate_max_100_percent,
};

/// Annotation that carries the `rollbackTo` field of extensions/v1beta1. Upstream treats it as part of the spec.
const ROLLBACK_TO: &str = "deprecated.deployment.rollback.to";

pub const HOOKS: Hooks<Deployment> = Hooks {
    default_spec: Some(default_spec),
    default: Some(normalize_rollback),
    conversion_error: Some(|deployment| rollback_revision(deployment).err()),
    prepare_update: Some(prepare_update),
    desired_state_changed: Some(desired_state_changed),
    validate_create: Some(validate_create),
    validate_update: Some(validate_update),
    fill_zero_values: Some(|deployment| deployment.spec_mut().or_insert().replicas_mut().set(0)),
    table: Some(TABLE),
    pod_template: Some(crate::pod_template::IN_SPEC),
    name_used_in: Some("Pod names and hostnames"),
    ..Hooks::NONE
};

const STATUS: &str = "io.k8s.api.apps.v1.DeploymentStatus";

const TABLE: TablePrinter<Deployment> = TablePrinter::new(
    &[
        NAME,
        table::column("Ready", "string", "Number of the pod with ready state"),
        table::field("Up-to-date", "string", STATUS, "updatedReplicas"),
        table::field("Available", "string", STATUS, "availableReplicas"),
        AGE,
        CONTAINERS,
        IMAGES,
        table::field("Selector", "string", "io.k8s.api.apps.v1.DeploymentSpec", "selector").wide(),
    ],
    |deployment, now| {
        let [names, images] = table::containers(deployment.spec().template());
        let ready = deployment.status().ready_replicas();
        let desired = deployment.spec().replicas().unwrap_or(0);
        vec![
            table::name(deployment),
            format!("{ready}/{desired}").into(),
            deployment.status().updated_replicas().into(),
            deployment.status().available_replicas().into(),
            table::age(deployment, now),
            names,
            images,
            table::valid_selector(deployment.spec().selector())
                .as_deref()
                .unwrap_or("<invalid>")
                .into(),
        ]
    },
);

/// Upstream: `SetDefaults_Deployment`.
fn default_spec(deployment: &mut Deployment) {
    let spec = deployment.spec_mut().or_insert();
    spec.replicas_mut().set_default(1);
    let strategy = spec.strategy_mut().or_insert();
    strategy.type_mut().set_default("RollingUpdate");
    if strategy.r#type() == "RollingUpdate" {
        let rolling = strategy.rolling_update_mut().or_insert();
        rolling.max_unavailable_mut().set_default("25%");
        rolling.max_surge_mut().set_default("25%");
    }

    spec.revision_history_limit_mut().set_default(10);
    spec.progress_deadline_seconds_mut().set_default(600);
    defaults::default_template(spec.template_mut().or_insert());
}

fn rollback_revision(deployment: &Deployment) -> Result<Option<i64>, String> {
    match deployment.metadata().annotations().get(ROLLBACK_TO) {
        None | Some("") => Ok(None),
        Some(text) => parse_int(text)
            .map(Some)
            .map_err(|cause| format!("failed to parse annotation[{ROLLBACK_TO}]={text} as int64: {cause}")),
    }
}

fn set_rollback_revision(deployment: &mut Deployment, revision: Option<i64>) {
    let meta = deployment.metadata_mut().or_insert();
    match revision {
        Some(revision) => meta.annotations_mut().insert(ROLLBACK_TO, revision.to_string()),
        None => remove_annotation(meta, ROLLBACK_TO),
    }
}

fn normalize_rollback(deployment: &mut Deployment) {
    if deployment.metadata().annotations().contains_key(ROLLBACK_TO) {
        set_rollback_revision(deployment, rollback_revision(deployment).unwrap_or_default());
    }
}

/// A status update can change neither the labels nor the revision to roll back to.
fn prepare_update(new: &mut Deployment, old: &Deployment, context: &Context) {
    if context.subresource == "status" {
        new.metadata_mut().or_insert().labels_mut().copy_from(old.metadata());
        set_rollback_revision(new, rollback_revision(old).unwrap_or_default());
    }
}

/// Annotation changes also bump the generation, because the controller copies annotations to ReplicaSets.
fn desired_state_changed(new: &Deployment, old: &Deployment) -> bool {
    !equal(new.spec(), old.spec()) || new.metadata().annotations() != old.metadata().annotations()
}

/// Upstream: `ValidateDeployment`.
fn validate_create(deployment: &Deployment, context: &Context) -> Errors {
    let mut errors = Errors::new();
    validate_spec(deployment, &context.pod_options(None), &mut errors);
    delegation::validate(
        deployment.metadata(),
        None,
        context.features,
        &Path::new("metadata.annotations"),
        &mut errors,
    );
    errors
}

/// Upstream: `ValidateDeploymentUpdate`, `ValidateDeploymentStatusUpdate`.
fn validate_update(new: &Deployment, old: &Deployment, context: &Context) -> Errors {
    let mut errors = Errors::new();
    let validate_delegation = |errors: &mut Errors| {
        delegation::validate_unchanged(&delegation::PAIR, new.metadata(), old.metadata(), context.features, errors);
    };
    if context.subresource == "status" {
        validate_delegation(&mut errors);
        let counters = [
            DeploymentStatus::OBSERVED_GENERATION,
            DeploymentStatus::REPLICAS,
            DeploymentStatus::UPDATED_REPLICAS,
            DeploymentStatus::READY_REPLICAS,
            DeploymentStatus::AVAILABLE_REPLICAS,
            DeploymentStatus::UNAVAILABLE_REPLICAS,
            DeploymentStatus::TERMINATING_REPLICAS,
            DeploymentStatus::COLLISION_COUNT,
        ];

        let capped = [
            DeploymentStatus::UPDATED_REPLICAS,
            DeploymentStatus::READY_REPLICAS,
            DeploymentStatus::AVAILABLE_REPLICAS,
        ];
        let status = new.status();
        workload::validate_status_counters(status, &counters, &capped, &mut errors);
        workload::validate_available_replicas(status, "readyReplicas", &mut errors);
        workload::validate_collision_count(status.collision_count(), old.status().collision_count(), &mut errors);
        return errors;
    }

    validate_spec(new, &context.pod_options(Some(old.spec().template())), &mut errors);
    validate_delegation(&mut errors);
    workload::validate_selector_unchanged(new.spec().selector(), old.spec().selector(), &mut errors);
    errors
}

/// Upstream: `ValidateDeploymentSpec`.
fn validate_spec(deployment: &Deployment, options: &Options, errors: &mut Errors) {
    let spec = deployment.spec();
    non_negative(spec, DeploymentSpec::REPLICAS, &Path::SPEC, errors);
    workload::validate_selector(spec.selector(), "deployment", errors);
    if !workload::report_invalid_selector(spec.selector(), "invalid label selector", errors) {
        workload::validate_template_labels(spec.selector(), spec.template(), errors);
        workload::validate_template(spec.template(), "ReplicaSet", options, errors);
    }

    validate_strategy(spec.strategy(), errors);
    non_negative(spec, DeploymentSpec::MIN_READY_SECONDS, &Path::SPEC, errors);
    non_negative(spec, DeploymentSpec::REVISION_HISTORY_LIMIT, &Path::SPEC, errors);
    if let Ok(Some(revision @ ..0)) = rollback_revision(deployment) {
        errors.push(FieldError::invalid(
            "spec.rollback.version",
            &revision.into(),
            "must be greater than or equal to 0",
        ));
    }

    non_negative(spec, DeploymentSpec::PROGRESS_DEADLINE_SECONDS, &Path::SPEC, errors);
    if let Some(deadline) = spec.progress_deadline_seconds()
        && deadline <= spec.min_ready_seconds()
    {
        let detail = "must be greater than minReadySeconds";
        errors.push(FieldError::invalid(
            Path::SPEC.child(DeploymentSpec::PROGRESS_DEADLINE_SECONDS),
            &deadline.into(),
            detail,
        ));
    }
}

/// Upstream: `ValidateDeploymentStrategy`.
fn validate_strategy(strategy: &DeploymentStrategy, errors: &mut Errors) {
    let path = Path::SPEC.child(DeploymentSpec::STRATEGY);
    let rolling = strategy.rolling_update();
    match strategy.r#type() {
        "Recreate" => {
            if rolling.is_object() {
                let detail = "may not be specified when strategy `type` is 'Recreate'";
                errors.push(FieldError::forbidden(path.child(DeploymentStrategy::ROLLING_UPDATE), detail));
            }
        }
        "RollingUpdate" => {
            let path = path.child(DeploymentStrategy::ROLLING_UPDATE);
            let unavailable = rolling.max_unavailable();
            let surge = rolling.max_surge();
            validate_int_or_percent(unavailable, path.child(RollingUpdateDeployment::MAX_UNAVAILABLE), errors);
            validate_int_or_percent(surge, path.child(RollingUpdateDeployment::MAX_SURGE), errors);

            if int_or_percent_value(unavailable) == 0 && int_or_percent_value(surge) == 0 {
                let detail = "may not be 0 when `maxSurge` is 0";
                errors.push(FieldError::invalid_named(
                    path.child(RollingUpdateDeployment::MAX_UNAVAILABLE),
                    unavailable,
                    detail,
                ));
            }
            validate_max_100_percent(unavailable, path.child(RollingUpdateDeployment::MAX_UNAVAILABLE), errors);
        }
        _ => {
            let rendered = crate::internal::render("DeploymentStrategy", strategy);
            errors.push(FieldError::not_supported_rendered(path, &rendered, &["Recreate", "RollingUpdate"]));
        }
    }
}
