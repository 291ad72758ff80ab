//! Defaulting, validation, strategy hooks and table printer for ReplicaSet.

use kuorum_schema::Value;

use super::workload::{self, SPEC_PATH};
use crate::field::Errors;
use crate::hooks::{Context, Hooks, TablePrinter};
use crate::pod_template::defaults;
use crate::table;
use crate::validators::non_negative;
use crate::value::{child, set_default};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    prepare_create: Some(prepare_create),
    validate_create: Some(validate_create),
    validate_update: Some(validate_update),
    fill_zero_values: Some(workload::zero_replicas),
    table: Some(TABLE),
    pod_template: Some("spec.template"),
    name_used_in: Some("Pod names and hostnames"),
    ..Hooks::NONE
};

const SPEC: &str = "io.k8s.api.apps.v1.ReplicaSetSpec";
const STATUS: &str = "io.k8s.api.apps.v1.ReplicaSetStatus";

const TABLE: TablePrinter = TablePrinter::new(&table::replica_columns(SPEC, STATUS), |set, now| {
    table::replica_cells(set, now, table::label_selector(set, "spec.selector"))
});

/// Upstream: `SetDefaults_ReplicaSet`.
fn default(replica_set: &mut Value) {
    if let Some(spec) = child(replica_set, "spec") {
        set_default(spec, "replicas", 1);
        defaults::default_workload_template(spec);
    }
}

fn prepare_create(replica_set: &mut Value, _: &Context) {
    super::clear_replica_status(replica_set);
}

/// Upstream: `ValidateReplicaSet`.
fn validate_create(set: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    validate_spec(set, &mut errors);
    errors
}

/// Upstream: `ValidateReplicaSetUpdate`, `ValidateReplicaSetStatusUpdate`.
fn validate_update(new: &Value, old: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        let counters = [
            "replicas",
            "fullyLabeledReplicas",
            "readyReplicas",
            "availableReplicas",
            "terminatingReplicas",
            "observedGeneration",
        ];
        let capped = ["fullyLabeledReplicas", "readyReplicas", "availableReplicas"];
        workload::validate_status_counters(new, &counters, &capped, &mut errors);
        workload::validate_available_replicas(new, "cannot be greater than readyReplicas", &mut errors);
        return errors;
    }
    validate_spec(new, &mut errors);
    workload::validate_selector_unchanged(new, old, &mut errors);
    errors
}

/// Upstream: `ValidateReplicaSetSpec`.
fn validate_spec(set: &Value, errors: &mut Errors) {
    let spec = crate::value::get(set, "spec");
    non_negative(spec, "replicas", &SPEC_PATH, errors);
    non_negative(spec, "minReadySeconds", &SPEC_PATH, errors);
    workload::validate_selector(set, "deployment", true, errors);
    if !workload::report_invalid_selector(set, "invalid label selector", errors) {
        workload::validate_template_labels(set, errors);
        workload::validate_template(set, "ReplicaSet", errors);
    }
}
