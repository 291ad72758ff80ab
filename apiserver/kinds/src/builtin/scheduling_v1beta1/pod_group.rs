//! The rules of PodGroup and CompositePodGroup that have no tag, and their table printer.

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::meta_v1::Condition;
use kuorum_schema::value::name::{
    self, CONDITIONS, GANG, PARENT_COMPOSITE_POD_GROUP_NAME, RESOURCE_CLAIM_STATUSES, RESOURCE_CLAIMS,
    SCHEDULING_POLICY, SPEC, STATUS, WORKLOAD_NAME, WORKLOAD_REF,
};

use crate::conditions;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::metadata::reset_status_metadata;
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};

pub const HOOKS: Hooks = Hooks {
    prepare_update: Some(|new, old, context| reset_status_metadata(new, old, context.subresource)),
    validate_create: Some(|group, _| validate_parent(&group[SPEC])),
    validate_update: Some(|new, _, context| match context.subresource {
        "status" => validate_status(new, context),
        _ => Errors::new(),
    }),
    table: Some(TABLE),
    ..Hooks::NONE
};

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::field("Policy", "string", "io.k8s.api.scheduling.v1alpha2.PodGroupSpec", "schedulingPolicy"),
        table::column("Workload", "string", "Name of the referenced Workload object"),
        table::column("Status", "string", "Status of the PodGroup"),
        AGE,
    ],
    |group, now| {
        vec![
            table::name(group),
            if group[SPEC][SCHEDULING_POLICY][GANG].is_null() {
                "Basic"
            } else {
                "Gang"
            }
            .into(),
            table::or_none(group[SPEC][WORKLOAD_REF][WORKLOAD_NAME].as_str().unwrap_or_default()),
            state(Items::of(&group[STATUS][CONDITIONS])).into(),
            table::age(group, now),
        ]
    },
);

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
