//! The rules of PodGroup and CompositePodGroup that have no tag, and their table printers.

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::meta_v1::Condition;
use kuorum_schema::changes::Change;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::value::name::{
    self, CONDITIONS, GANG, PARENT_COMPOSITE_POD_GROUP_NAME, PREEMPTION_POLICY, RESOURCE_CLAIM_STATUSES,
    RESOURCE_CLAIMS, SCHEDULING_POLICY, SPEC, STATUS, WORKLOAD_NAME, WORKLOAD_REF,
};

use crate::conditions;
use crate::descriptor::ResourceDescriptor;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::metadata::reset_status_metadata;
use crate::path::Path;
use crate::table::{self, AGE, Column, NAME, TablePrinter};

pub const HOOKS: Hooks = Hooks {
    prepare_update: Some(|new, old, context| reset_status_metadata(new, old, context.subresource)),
    validate_create: Some(|group, context| {
        let mut errors = validate_parent(&group[SPEC]);
        errors.extend(validate_disruption(&group[SPEC], context.features, &Path::SPEC));
        errors
    }),
    validate_update: Some(|new, _, context| match context.subresource {
        "status" => validate_status(new, context),
        _ => Errors::new(),
    }),
    table: Some(TABLE),
    ..Hooks::NONE
};

pub const COMPOSITE_HOOKS: Hooks = Hooks {
    validate_create: Some(|group, context| {
        validate_disruption(&group[SPEC], context.features, &Path::SPEC)
            .into_iter()
            .collect()
    }),
    table: Some(COMPOSITE_TABLE),
    ..HOOKS
};

const WORKLOAD: Column = table::column("Workload", "string", "Name of the referenced Workload object");

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::field("Policy", "string", "io.k8s.api.scheduling.v1beta1.PodGroupSpec", "schedulingPolicy"),
        WORKLOAD,
        table::column("Status", "string", "Status of the PodGroup"),
        AGE,
    ],
    |group, now| {
        let state = state(Items::of(&group[STATUS][CONDITIONS]));
        vec![table::name(group), policy(group), workload(group), state.into(), table::age(group, now)]
    },
);

const COMPOSITE_TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::field("Policy", "string", "io.k8s.api.scheduling.v1alpha3.CompositePodGroupSpec", "schedulingPolicy"),
        WORKLOAD,
        AGE,
    ],
    |group, now| vec![table::name(group), policy(group), workload(group), table::age(group, now)],
);

/// The gate of this field is gone, and its last default was off.
pub fn keep_preemption_policy(descriptor: &mut ResourceDescriptor, features: Features) {
    if features.has(Change::UNGATED_PREEMPTION_POLICY) {
        descriptor.ungated_fields = &[PREEMPTION_POLICY];
    }
}

pub fn adapt(descriptor: &mut ResourceDescriptor, features: Features) {
    keep_preemption_policy(descriptor, features);
    if features.enabled(Gate::PodGroupPreemptionPolicy) {
        descriptor.hooks.default_spec = Some(default_preemption_policy);
        descriptor.hooks.default_on_read = Some(default_preemption_policy);
    }
}

/// Upstream: `SetDefaults_PodGroup`, `SetDefaults_CompositePodGroup`.
fn default_preemption_policy(group: &mut Value) {
    if group[SPEC][PREEMPTION_POLICY].is_null() {
        group[SPEC][PREEMPTION_POLICY] = "PreemptLowerPriority".into();
    }
}

fn policy(group: &Value) -> Value {
    if is_gang(&group[SPEC]) { "Gang" } else { "Basic" }.into()
}

fn workload(group: &Value) -> Value {
    table::or_none(group[SPEC][WORKLOAD_REF][WORKLOAD_NAME].as_str().unwrap_or_default())
}

/// The condition that the scheduler sets is `PodGroupScheduled` in 1.36, and `PodGroupInitiallyScheduled` in 1.37.
fn state<'a>(conditions: Items<'a, &'a Condition>) -> &'a str {
    let disruption = conditions.iter().find(|condition| condition.r#type() == "DisruptionTarget");
    let is_scheduling = |kind: &str| kind.contains("PodGroup") && kind.ends_with("Scheduled");
    match (disruption, conditions.iter().find(|condition| is_scheduling(condition.r#type()))) {
        (Some(disruption), _) => disruption.reason(),
        (_, Some(scheduling)) if scheduling.status() == "True" => "Scheduled",
        (_, Some(_)) => "Unschedulable",
        (None, None) => "Pending",
    }
}

/// Like the next functions, this takes a group's spec or a template.
pub fn is_gang(spec: &Value) -> bool {
    !spec[SCHEDULING_POLICY][GANG].is_null()
}

pub fn is_disrupted_whole(spec: &Value) -> bool {
    !spec[name::DISRUPTION_MODE][name::ALL].is_null()
}

pub fn validate_disruption(spec: &Value, features: Features, path: &Path) -> Option<FieldError> {
    let detail = r#"cannot have "all" disruption mode when scheduling policy is other than "gang""#;
    (features.has(Change::CONSISTENT_POD_GROUPS) && !is_gang(spec) && is_disrupted_whole(spec))
        .then(|| FieldError::invalid_without_value(path.child(name::DISRUPTION_MODE), detail))
}

fn validate_parent(spec: &Value) -> Errors {
    let lacks_workload = !spec[PARENT_COMPOSITE_POD_GROUP_NAME].is_null() && spec[WORKLOAD_REF].is_null();
    let detail = "must be set when parentCompositePodGroupName is set";
    lacks_workload
        .then(|| FieldError::required(Path::SPEC.child(WORKLOAD_REF), detail))
        .into_iter()
        .collect()
}

/// Upstream: `ValidatePodGroupStatusUpdate`.
fn validate_status(group: &Value, context: &Context) -> Errors {
    let status = &group[STATUS];
    let mut errors = Errors::new();
    conditions::validate(
        Items::of(&status[CONDITIONS]),
        &Path::STATUS.child(CONDITIONS),
        context.features,
        &mut errors,
    );

    let names = |list| {
        Items::<&Value>::of(list)
            .iter()
            .map(|item| item[name::NAME].as_str().unwrap_or_default())
    };
    let claims: HashSet<&str> = names(&group[SPEC][RESOURCE_CLAIMS]).collect();
    let path = Path::STATUS.child(RESOURCE_CLAIM_STATUSES);

    for (index, claim) in names(&status[RESOURCE_CLAIM_STATUSES])
        .enumerate()
        .filter(|(_, claim)| !claims.contains(claim))
    {
        let detail = "must match the name of an entry in `spec.resourceClaims`";
        errors.push(FieldError::invalid(path.index(index).child(name::NAME), &claim.into(), detail));
    }
    errors
}
