//! Hooks for ReplicationController, the predecessor of ReplicaSet, whose selector is a plain map.

use kuorum_schema::Value;

use crate::builtin::apps_v1::workload::{self, SPEC_PATH};
use crate::descriptor::SelectableField;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks, TablePrinter};
use crate::pod_template::defaults;
use crate::table;
use crate::validators::{non_negative, render_labels};
use crate::value::{child, entries, get, int, is_set, set, set_default};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    prepare_create: Some(prepare_create),
    validate_create: Some(validate_create),
    validate_update: Some(validate_update),
    table: Some(TABLE),
    pod_template: Some("spec.template"),
    name_used_in: Some("Pod names and hostnames"),
    ..Hooks::NONE
};

pub const FIELDS: &[SelectableField] = &[SelectableField {
    name: "status.replicas",
    value: |controller| int(controller, "status.replicas").unwrap_or(0).to_string(),
}];

const SPEC: &str = "io.k8s.api.core.v1.ReplicationControllerSpec";
const STATUS: &str = "io.k8s.api.core.v1.ReplicationControllerStatus";

const TABLE: TablePrinter = TablePrinter::new(&table::replica_columns(SPEC, STATUS), |controller, now| {
    table::replica_cells(controller, now, table::labels(controller, "spec.selector"))
});

/// Upstream: `SetDefaults_ReplicationController`.
fn default(controller: &mut Value) {
    let labels = get(controller, "spec.template.metadata.labels").clone();
    let has_labels = labels.as_object().is_some_and(|l| !l.is_empty());
    if let Some(spec) = child(controller, "spec") {
        if has_labels && !is_set(spec, "selector") {
            set(spec, "selector", labels.clone());
        }
        set_default(spec, "replicas", 1);
        if crate::value::existing(spec, "template").is_some() {
            defaults::default_workload_template(spec);
        }
    }
    if has_labels
        && !is_set(controller, "metadata.labels")
        && let Some(meta) = child(controller, "metadata")
    {
        set(meta, "labels", labels);
    }
}

fn prepare_create(controller: &mut Value, _: &Context) {
    crate::builtin::apps_v1::clear_replica_status(controller);
}

/// Upstream: `ValidateReplicationController`.
fn validate_create(controller: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    validate_spec(controller, &mut errors);
    errors
}

/// Upstream: `ValidateReplicationControllerUpdate`, `ValidateReplicationControllerStatusUpdate`.
fn validate_update(new: &Value, _: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        let counters = ["replicas", "fullyLabeledReplicas", "readyReplicas", "availableReplicas", "observedGeneration"];
        let capped = ["fullyLabeledReplicas", "readyReplicas", "availableReplicas"];
        workload::validate_status_counters(new, &counters, &capped, &mut errors);
        workload::validate_available_replicas(new, "cannot be greater than readyReplicas", &mut errors);
        return errors;
    }
    validate_spec(new, &mut errors);
    errors
}

/// Upstream: `ValidateReplicationControllerSpec`.
fn validate_spec(controller: &Value, errors: &mut Errors) {
    let spec = get(controller, "spec");
    non_negative(spec, "minReadySeconds", &SPEC_PATH, errors);
    if !is_set(spec, "selector") {
        errors.push(FieldError::required("spec.selector", ""));
    }
    non_negative(spec, "replicas", &SPEC_PATH, errors);
    if !get(spec, "template").is_object() {
        errors.push(FieldError::required("spec.template", ""));
        return;
    }
    let labels = get(spec, "template.metadata.labels");
    let matched = entries(spec, "selector").all(|(key, value)| labels.get(key) == Some(value));
    if is_set(spec, "selector") && !matched {
        let detail = "`selector` does not match template `labels`";
        errors.push(FieldError::invalid_rendered("spec.template.metadata.labels", &render_labels(labels), detail));
    }
    workload::validate_template(controller, "ReplicationController", errors);
}
