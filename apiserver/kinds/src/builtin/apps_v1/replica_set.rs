//! Defaulting, validation, strategy hooks and table printer for ReplicaSet.
//!
//! A ReplicationController has the same fields, except for its selector, and uses the public functions too.

use kuorum_schema::api::apps_v1::{ReplicaSet, ReplicaSetSpec, ReplicaSetStatus};
use kuorum_schema::{Value, object};

use super::workload;
use crate::delegation;
use crate::field::Errors;
use crate::hooks::{Context, Hooks};
use crate::path::Path;
use crate::pod_template::defaults;
use crate::pod_template::validate::Options;
use crate::table::{self, AGE, CONTAINERS, Column, IMAGES, NAME, TablePrinter};
use crate::validators::non_negative;

pub const HOOKS: Hooks<ReplicaSet> = Hooks {
    default_spec: Some(default_spec),
    prepare_create: Some(prepare_create),
    validate_create: Some(validate_create),
    validate_update: Some(validate_update),
    fill_zero_values: Some(|set| set.spec_mut().or_insert().replicas_mut().set(0)),
    table: Some(TABLE),
    pod_template: Some(crate::pod_template::IN_SPEC),
    name_used_in: Some("Pod names and hostnames"),
    ..Hooks::NONE
};

const SPEC: &str = "io.k8s.api.apps.v1.ReplicaSetSpec";
const STATUS: &str = "io.k8s.api.apps.v1.ReplicaSetStatus";

const TABLE: TablePrinter<ReplicaSet> =
    TablePrinter::new(&columns(SPEC, STATUS), |set, now| cells(set, now, table::label_selector(set.spec().selector())));

/// Returns the columns, given the OpenAPI definitions of the spec and the status.
pub const fn columns(spec: &'static str, status: &'static str) -> [Column; 8] {
    [
        NAME,
        table::field("Desired", "integer", spec, "replicas"),
        table::field("Current", "integer", status, "replicas"),
        table::field("Ready", "integer", status, "readyReplicas"),
        AGE,
        CONTAINERS,
        IMAGES,
        table::field("Selector", "string", spec, "selector").wide(),
    ]
}

pub fn cells(set: &ReplicaSet, now: i64, selector: String) -> Vec<Value> {
    let [names, images] = table::containers(set.spec().template());
    vec![
        table::name(set),
        set.spec().replicas().unwrap_or(0).into(),
        set.status().replicas().into(),
        set.status().ready_replicas().into(),
        table::age(set, now),
        names,
        images,
        selector.into(),
    ]
}

/// Upstream: `SetDefaults_ReplicaSet`.
fn default_spec(replica_set: &mut ReplicaSet) {
    let spec = replica_set.spec_mut().or_insert();
    spec.replicas_mut().set_default(1);
    defaults::default_template(spec.template_mut().or_insert());
}

/// Resets the status to `replicas: 0`, the only status field that Go always serializes.
pub fn prepare_create(set: &mut ReplicaSet, _: &Context) {
    set.status_mut().set(object!(ReplicaSetStatus { REPLICAS: 0 }));
}

/// Upstream: `ValidateReplicaSet`.
fn validate_create(set: &ReplicaSet, context: &Context) -> Errors {
    let mut errors = Errors::new();
    validate_spec(set, &context.pod_options(None), &mut errors);
    delegation::validate(set.metadata(), None, context.features, &Path::new("metadata.annotations"), &mut errors);
    errors
}

/// Upstream: `ValidateReplicaSetUpdate`, `ValidateReplicaSetStatusUpdate`.
fn validate_update(new: &ReplicaSet, old: &ReplicaSet, context: &Context) -> Errors {
    let mut errors = Errors::new();
    delegation::validate_unchanged(&delegation::PAIR, new.metadata(), old.metadata(), context.features, &mut errors);
    if context.subresource == "status" {
        errors.append(&mut validate_status(new.status()));
        return errors;
    }

    validate_spec(new, &context.pod_options(Some(old.spec().template())), &mut errors);
    workload::validate_selector_unchanged(new.spec().selector(), old.spec().selector(), &mut errors);
    errors
}

/// Upstream: `ValidateReplicaSetStatus`, `ValidateReplicationControllerStatus`.
pub fn validate_status(status: &ReplicaSetStatus) -> Errors {
    let counters = [
        ReplicaSetStatus::REPLICAS,
        ReplicaSetStatus::FULLY_LABELED_REPLICAS,
        ReplicaSetStatus::READY_REPLICAS,
        ReplicaSetStatus::AVAILABLE_REPLICAS,
        ReplicaSetStatus::OBSERVED_GENERATION,
        ReplicaSetStatus::TERMINATING_REPLICAS,
    ];

    let capped = [
        ReplicaSetStatus::FULLY_LABELED_REPLICAS,
        ReplicaSetStatus::READY_REPLICAS,
        ReplicaSetStatus::AVAILABLE_REPLICAS,
    ];
    let mut errors = Errors::new();
    workload::validate_status_counters(status, &counters, &capped, &mut errors);
    workload::validate_available_replicas(status, "readyReplicas", &mut errors);
    errors
}

/// Upstream: `ValidateReplicaSetSpec`.
fn validate_spec(set: &ReplicaSet, options: &Options, errors: &mut Errors) {
    let spec = set.spec();
    non_negative(spec, ReplicaSetSpec::REPLICAS, &Path::SPEC, errors);
    non_negative(spec, ReplicaSetSpec::MIN_READY_SECONDS, &Path::SPEC, errors);
    workload::validate_selector(spec.selector(), "deployment", errors);
    if !workload::report_invalid_selector(spec.selector(), "invalid label selector", errors) {
        workload::validate_template_labels(spec.selector(), spec.template(), errors);
        workload::validate_template(spec.template(), "ReplicaSet", options, errors);
    }
}
