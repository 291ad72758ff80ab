//! The Pod strategy: server-set fields, and the fields that each subresource may change. Upstream:
//! `pkg/registry/core/pod/strategy.go`.

use kuorum_schema::{Value, json};

use super::app_armor;
use crate::hooks::Context;
use crate::metadata;
use crate::pod_template::{disabled, resources::qos_class};
use crate::value::{child, copy_field, existing, get, index_by, int, is_set, items, items_mut, set, text};

/// Upstream: `PrepareForCreate`.
pub fn create(pod: &mut Value, context: &Context) {
    if let Some(spec) = existing(pod, "spec") {
        disabled::drop_from_spec(spec, None);
        clamp_grace_period(spec);
    }
    let mut status = json!({"phase": "Pending", "qosClass": qos_class(pod)});
    if is_set(pod, "spec.schedulingGates") {
        status["conditions"] = json!([{
            "type": "PodScheduled",
            "status": "False",
            "reason": "SchedulingGated",
            "message": "Scheduling is blocked due to non-empty scheduling gates",
            "lastProbeTime": null,
            "lastTransitionTime": context.now,
        }]);
    }
    set(pod, "status", status);
    merge_match_label_keys(pod);
    app_armor::copy_annotations_to_fields(pod);
}

/// Replaces a negative grace period with one second.
fn clamp_grace_period(spec: &mut Value) {
    if int(spec, "terminationGracePeriodSeconds").is_some_and(|seconds| seconds < 0) {
        set(spec, "terminationGracePeriodSeconds", 1);
    }
}

/// Upstream: `PrepareForUpdate` of the pod strategy and of its subresource strategies.
pub fn update(new: &mut Value, old: &Value, context: &Context) {
    match context.subresource {
        "" => {
            if let Some(spec) = existing(new, "spec") {
                disabled::drop_from_spec(spec, Some(get(old, "spec")));
                clamp_grace_period(spec);
            }
        }
        "status" => {
            if let Some(meta) = child(new, "metadata") {
                copy_field(meta, get(old, "metadata"), "ownerReferences");
                copy_field(meta, get(old, "metadata"), "deletionTimestamp");
            }
            if !is_set(new, "status.qosClass")
                && let Some(status) = child(new, "status")
            {
                copy_field(status, get(old, "status"), "qosClass");
            }
            if let Some(status) = existing(new, "status") {
                keep_observed_generations(status, get(old, "status"));
                disabled::drop_from_status(status, get(old, "status"));
            }
        }
        "ephemeralcontainers" => {
            let requested = get(new, "spec.ephemeralContainers").clone();
            restore_from_old(new, old);
            if let Some(spec) = child(new, "spec") {
                set(spec, "ephemeralContainers", requested);
            }
        }
        "resize" => drop_non_resize_updates(new, old),
        _ => {}
    }
}

/// Older clients omit `observedGeneration` from status updates. Upstream: `preserveOldObservedGeneration`.
fn keep_observed_generations(status: &mut Value, old: &Value) {
    let key = "observedGeneration";
    let keep = |object: &mut Value, before: &Value| {
        if int(object, key).unwrap_or(0) == 0 && int(before, key).unwrap_or(0) != 0 {
            copy_field(object, before, key);
        }
    };
    keep(status, old);
    let previous = index_by(items(old, "conditions"), "type");
    for condition in items_mut(status, "conditions") {
        if let Some(before) = previous.get(text(condition, "type")).copied() {
            keep(condition, before);
        }
    }
}

/// Restores everything from the old object except the resource version and managed fields.
fn restore_from_old(new: &mut Value, old: &Value) {
    for key in ["spec", "status"] {
        copy_field(new, old, key);
    }
    metadata::reset_for_status(new, old);
}

/// Keeps only changes to resources and resize policies. Upstream: `dropNonResizeUpdates`.
///
/// Added, removed or reordered containers are left for validation to reject.
fn drop_non_resize_updates(new: &mut Value, old: &Value) {
    for list in ["containers", "initContainers"] {
        let names = |pod| items(get(pod, "spec"), list).iter().map(|c| text(c, "name"));
        if !names(new).eq(names(old)) {
            return;
        }
    }
    let requested = new.get("spec").cloned().unwrap_or_default();
    restore_from_old(new, old);
    let Some(spec) = existing(new, "spec") else { return };
    for list in ["containers", "initContainers"] {
        for (container, requested_container) in items_mut(spec, list).iter_mut().zip(items(&requested, list)) {
            copy_field(container, requested_container, "resources");
            copy_field(container, requested_container, "resizePolicy");
        }
    }
    copy_field(spec, &requested, "resources");
}

/// Expands `matchLabelKeys` into selector requirements using the pod's labels. Upstream: `mutatePodAffinity`,
/// `mutateTopologySpreadConstraints`.
fn merge_match_label_keys(pod: &mut Value) {
    let labels = get(pod, "metadata.labels").clone();
    let Some(spec) = existing(pod, "spec") else { return };
    for constraint in items_mut(spec, "topologySpreadConstraints") {
        add_requirements(constraint, &labels, "matchLabelKeys", "In");
    }
    let Some(affinity) = existing(spec, "affinity") else { return };
    for kind in ["podAffinity", "podAntiAffinity"] {
        let Some(rules) = existing(affinity, kind) else { continue };
        for term in items_mut(rules, "requiredDuringSchedulingIgnoredDuringExecution") {
            merge_affinity_term(term, &labels);
        }
        for weighted in items_mut(rules, "preferredDuringSchedulingIgnoredDuringExecution") {
            if let Some(term) = existing(weighted, "podAffinityTerm") {
                merge_affinity_term(term, &labels);
            }
        }
    }
}

fn merge_affinity_term(term: &mut Value, labels: &Value) {
    add_requirements(term, labels, "matchLabelKeys", "In");
    add_requirements(term, labels, "mismatchLabelKeys", "NotIn");
}

fn add_requirements(term: &mut Value, labels: &Value, keys: &str, operator: &str) {
    let added: Vec<Value> = items(term, keys)
        .iter()
        .filter_map(|key| {
            // The label is not validated yet, so it may be arbitrarily long, and many keys may reference it.
            let value = kuorum_schema::messages::abbreviate(labels.get(key.as_str()?)?.as_str()?);
            Some(json!({"key": key, "operator": operator, "values": [value]}))
        })
        .collect();
    if added.is_empty() {
        return;
    }
    // A nil selector matches nothing, with or without these keys.
    let Some(selector) = existing(term, "labelSelector") else { return };
    let mut expressions = items(selector, "matchExpressions").to_vec();
    expressions.extend(added);
    set(selector, "matchExpressions", expressions);
}
