//! Defaulting, validation, strategy hooks and table printer for ReplicaSet.

use kuorum_schema::Value;
use kuorum_schema::api::apps_v1::{ReplicaSet, ReplicaSetSpec, ReplicaSetStatus};

use super::workload::{self, SPEC_PATH};
use crate::field::Errors;
use crate::hooks::{Context, Hooks, TablePrinter};
use crate::pod_template::defaults;
use crate::pod_template::validate::Options;
use crate::table;
use crate::validators::non_negative;

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    prepare_create: Some(prepare_create),
    validate_create: Some(validate_create),
    validate_update: Some(validate_update),
    fill_zero_values: Some(workload::zero_replicas),
    table: Some(TABLE),
    pod_template: Some(crate::pod_template::IN_SPEC),
    name_used_in: Some("Pod names and hostnames"),
    ..Hooks::NONE
};

const SPEC: &str = "io.k8s.api.apps.v1.ReplicaSetSpec";
const STATUS: &str = "io.k8s.api.apps.v1.ReplicaSetStatus";

const TABLE: TablePrinter = TablePrinter::new(&table::replica_columns(SPEC, STATUS), |set, now| {
    table::replica_cells(set, now, table::label_selector(ReplicaSet::of(set).spec().selector()))
});

/// Upstream: `SetDefaults_ReplicaSet`.
fn default(replica_set: &mut Value) {
    let spec = ReplicaSet::of_mut(replica_set).spec_mut().or_insert();
    if spec.is_stored() {
        return;
    }
    spec.replicas_mut().set_default(1);
    defaults::default_template(spec.template_mut().or_insert());
}

fn prepare_create(replica_set: &mut Value, _: &Context) {
    super::clear_replica_status(replica_set);
}

/// Upstream: `ValidateReplicaSet`.
fn validate_create(set: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    validate_spec(ReplicaSet::of(set), &Options::for_create(context.features), &mut errors);
    errors
}

/// Upstream: `ValidateReplicaSetUpdate`, `ValidateReplicaSetStatusUpdate`.
fn validate_update(new: &Value, old: &Value, context: &Context) -> Errors {
    let new = ReplicaSet::of(new);
    let mut errors = Errors::new();
    if context.subresource == "status" {
        let counters = [
            ReplicaSetStatus::REPLICAS,
            ReplicaSetStatus::FULLY_LABELED_REPLICAS,
            ReplicaSetStatus::READY_REPLICAS,
            ReplicaSetStatus::AVAILABLE_REPLICAS,
            ReplicaSetStatus::TERMINATING_REPLICAS,
            ReplicaSetStatus::OBSERVED_GENERATION,
        ];
        let capped = [
            ReplicaSetStatus::FULLY_LABELED_REPLICAS,
            ReplicaSetStatus::READY_REPLICAS,
            ReplicaSetStatus::AVAILABLE_REPLICAS,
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
    validate_spec(new, &Options::for_update(context.features, ReplicaSet::of(old).spec().template()), &mut errors);
    workload::validate_selector_unchanged(new.spec().selector(), ReplicaSet::of(old).spec().selector(), &mut errors);
    errors
}

/// Upstream: `ValidateReplicaSetSpec`.
fn validate_spec(set: &ReplicaSet, options: &Options, errors: &mut Errors) {
    let spec = set.spec();
    non_negative(spec, ReplicaSetSpec::REPLICAS, &SPEC_PATH, errors);
    non_negative(spec, ReplicaSetSpec::MIN_READY_SECONDS, &SPEC_PATH, errors);
    workload::validate_selector(spec.selector(), "deployment", true, errors);
    if !workload::report_invalid_selector(spec.selector(), "invalid label selector", errors) {
        workload::validate_template_labels(spec.selector(), spec.template(), errors);
        workload::validate_template(spec.template(), "ReplicaSet", options, errors);
    }
}
