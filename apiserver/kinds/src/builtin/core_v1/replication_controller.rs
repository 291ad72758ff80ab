//! Hooks for ReplicationController, the predecessor of ReplicaSet, whose selector is a plain map.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{ReplicationController, ReplicationControllerSpec, ReplicationControllerStatus};
use kuorum_schema::value::ToValue;

use crate::builtin::apps_v1::workload::{self, SPEC_PATH};
use crate::descriptor::SelectableField;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks, TablePrinter};
use crate::pod_template::defaults;
use crate::pod_template::validate::Options;
use crate::table;
use crate::validators::{non_negative, render_labels};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    prepare_create: Some(prepare_create),
    validate_create: Some(validate_create),
    validate_update: Some(validate_update),
    table: Some(TABLE),
    pod_template: Some(crate::pod_template::IN_SPEC),
    name_used_in: Some("Pod names and hostnames"),
    ..Hooks::NONE
};

pub const FIELDS: &[SelectableField] = &[SelectableField {
    name: "status.replicas",
    value: |controller| ReplicationController::of(controller).status().replicas().to_string(),
}];

const SPEC: &str = "io.k8s.api.core.v1.ReplicationControllerSpec";
const STATUS: &str = "io.k8s.api.core.v1.ReplicationControllerStatus";

const TABLE: TablePrinter = TablePrinter::new(&table::replica_columns(SPEC, STATUS), |controller, now| {
    table::replica_cells(controller, now, table::labels(ReplicationController::of(controller).spec().selector()))
});

/// Upstream: `SetDefaults_ReplicationController`.
fn default(controller: &mut Value) {
    let controller = ReplicationController::of_mut(controller);
    let labels = controller.spec().template().metadata().labels().to_value();
    let spec = controller.spec_mut().or_insert();
    spec.replicas_mut().set_default(1);
    if let Some(template) = spec.template_mut().existing() {
        defaults::default_template(template);
    }
    if labels.is_set() {
        spec.selector_mut().set_default(labels.clone());
        controller.metadata_mut().or_insert().labels_mut().set_default(labels);
    }
}

fn prepare_create(controller: &mut Value, _: &Context) {
    crate::builtin::apps_v1::clear_replica_status(controller);
}

/// Upstream: `ValidateReplicationController`.
fn validate_create(controller: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    validate_spec(ReplicationController::of(controller), &Options::for_create(context.features), &mut errors);
    errors
}

/// Upstream: `ValidateReplicationControllerUpdate`, `ValidateReplicationControllerStatusUpdate`.
fn validate_update(new: &Value, old: &Value, context: &Context) -> Errors {
    let new = ReplicationController::of(new);
    let mut errors = Errors::new();
    if context.subresource == "status" {
        let counters = [
            ReplicationControllerStatus::REPLICAS,
            ReplicationControllerStatus::FULLY_LABELED_REPLICAS,
            ReplicationControllerStatus::READY_REPLICAS,
            ReplicationControllerStatus::AVAILABLE_REPLICAS,
            ReplicationControllerStatus::OBSERVED_GENERATION,
        ];
        let capped = [
            ReplicationControllerStatus::FULLY_LABELED_REPLICAS,
            ReplicationControllerStatus::READY_REPLICAS,
            ReplicationControllerStatus::AVAILABLE_REPLICAS,
        ];
        let status = new.status();
        workload::validate_status_counters(status, &counters, &capped, &mut errors);
        workload::validate_available_replicas(
            status.available_replicas(),
            status.ready_replicas(),
            "cannot be greater than readyReplicas",
            &mut errors,
        );
        return errors;
    }
    validate_spec(
        new,
        &Options::for_update(context.features, ReplicationController::of(old).spec().template()),
        &mut errors,
    );
    errors
}

/// Upstream: `ValidateReplicationControllerSpec`.
fn validate_spec(controller: &ReplicationController, options: &Options, errors: &mut Errors) {
    let spec = controller.spec();
    non_negative(spec, ReplicationControllerSpec::MIN_READY_SECONDS, &SPEC_PATH, errors);
    if spec.selector().is_empty() {
        errors.push(FieldError::required("spec.selector", ""));
    }
    non_negative(spec, ReplicationControllerSpec::REPLICAS, &SPEC_PATH, errors);
    if !spec.template().is_object() {
        errors.push(FieldError::required("spec.template", ""));
        return;
    }
    let labels = spec.template().metadata().labels();
    let matched = spec.selector().iter().all(|(key, value)| labels.get(key) == Some(value));
    if !spec.selector().is_empty() && !matched {
        let detail = "`selector` does not match template `labels`";
        errors.push(FieldError::invalid_rendered(
            "spec.template.metadata.labels",
            &render_labels(labels.raw()),
            detail,
        ));
    }
    workload::validate_template(spec.template(), "ReplicationController", options, errors);
}
