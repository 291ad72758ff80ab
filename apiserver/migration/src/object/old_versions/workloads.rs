//! Old versions of the workload kinds, their autoscalers and their disruption budgets.

use crate::untyped::{
    child, existing, get, get_mut, int, is_set, items, remove, set_default, set_default_if_empty, set_default_text,
    text,
};
use kuorum_kinds::builtin::autoscaling_v1::convert_to_v2;
use kuorum_schema::{Value, json};

use super::annotate;

/// The annotations in which apps/v1 keeps fields that it no longer has.
const ROLLBACK_TO: &str = "deprecated.deployment.rollback.to";
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

/// A label that no pod has. Selectors use it to say what an empty selector says in the other version of `policy`.
const ABSENT_LABEL: &str = "pdb.kubernetes.io/deprecated-v1beta1-empty-selector-match";

/// Before apps/v1beta2, a workload's selector and labels default to the labels of its pods.
pub fn default_from_template_labels(workload: &mut Value) {
    if !is_set(workload, "spec.template.metadata.labels") {
        return;
    }

    let labels = get(workload, "spec.template.metadata.labels").clone();
    set_default(&mut workload["spec"], "selector", json!({"matchLabels": labels}));
    if let Some(metadata) = child(workload, "metadata") {
        set_default_if_empty(metadata, "labels", || labels);
    }
}

pub fn apps_deployment(deployment: &mut Value) {
    convert_deployment(deployment);
    if let Some(spec) = child(deployment, "spec") {
        set_default(spec, "revisionHistoryLimit", 2);
    }
}

pub fn extensions_deployment(deployment: &mut Value) {
    convert_deployment(deployment);
    let Some(spec) = child(deployment, "spec") else { return };
    // The greatest value means that there is no limit.
    set_default(spec, "revisionHistoryLimit", i32::MAX);
    set_default(spec, "progressDeadlineSeconds", i32::MAX);

    let Some(strategy) = child(spec, "strategy") else { return };
    if (matches!(text(strategy, "type"), "" | "RollingUpdate") || get(strategy, "rollingUpdate").is_object())
        && let Some(rolling_update) = child(strategy, "rollingUpdate")
    {
        set_default(rolling_update, "maxUnavailable", 1);
        set_default(rolling_update, "maxSurge", 1);
    }
}

fn convert_deployment(deployment: &mut Value) {
    default_from_template_labels(deployment);
    match existing(deployment, "spec").and_then(|spec| remove(spec, "rollbackTo")) {
        Some(rollback) => annotate(deployment, ROLLBACK_TO, int(&rollback, "revision").unwrap_or(0).to_string()),
        None => drop(get_mut(deployment, "metadata.annotations").and_then(|all| remove(all, ROLLBACK_TO))),
    }
}

pub fn daemon_set(daemon_set: &mut Value) {
    default_from_template_labels(daemon_set);
    default_to_on_delete(daemon_set);
    let generation = existing(daemon_set, "spec").and_then(|spec| remove(spec, "templateGeneration"));
    annotate(daemon_set, TEMPLATE_GENERATION, generation.unwrap_or(0.into()).to_string());
}

pub fn stateful_set(stateful_set: &mut Value) {
    default_from_template_labels(stateful_set);
    default_to_on_delete(stateful_set);
}

fn default_to_on_delete(workload: &mut Value) {
    if let Some(strategy) = child(workload, "spec").and_then(|spec| child(spec, "updateStrategy")) {
        set_default_text(strategy, "type", "OnDelete");
    }
}

/// Converts autoscaling/v1, whose annotations hold the fields of v2.
pub fn autoscaler(hpa: &mut Value) {
    if let Some(spec) = child(hpa, "spec") {
        set_default(spec, "minReplicas", 1);
    }
    // The annotations may hold all that the status has.
    child(hpa, "status");
    convert_to_v2(hpa);
}

/// An empty selector matches no pod in policy/v1beta1, and every pod in policy/v1.
pub fn disruption_budget(budget: &mut Value) {
    let Some(selector) = get_mut(budget, "spec.selector") else { return };
    if !is_set(selector, "matchLabels") && items(selector, "matchExpressions").is_empty() {
        *selector = json!({"matchExpressions": [{"key": ABSENT_LABEL, "operator": "Exists"}]});
    } else if let Some(Value::Array(expressions)) = get_mut(selector, "matchExpressions") {
        expressions.retain(|expression| text(expression, "key") != ABSENT_LABEL);
    }
}
