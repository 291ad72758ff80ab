//! Validation of pod spec updates. An update may change images, shorten the deadline, add tolerations and remove
//! scheduling gates. A gated pod may also narrow its node constraints.

use std::collections::HashSet;

use kuorum_schema::Value;

use super::{format_diff, template};
use crate::field::{Errors, FieldError};
use crate::internal;
use crate::path::Path;
use crate::pod_template::validate::validate_tolerations;
use crate::value::{child, copy_field, entries, equal, existing, get, int, is_set, items, items_mut, remove, text};

const DETAIL: &str = "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// Upstream: `ValidatePodUpdate`.
pub fn validate_pod_update(new: &Value, old: &Value, errors: &mut Errors) {
    template::validate_pod(new, errors);
    template::annotations::validate_update(new, old, errors);
    template::annotations::validate(get(new, "metadata"), get(new, "spec"), &Path::new("metadata.annotations"), errors);
    let path = Path::new("spec");
    let (after, before) = (get(new, "spec"), get(old, "spec"));
    for list in ["containers", "initContainers"] {
        if !validate_container_updates(after, before, list, &path, errors) {
            return;
        }
    }
    if !validate_deadline_update(after, before, errors) {
        return;
    }
    validate_only_added_tolerations(after, before, &path, errors);
    validate_only_deleted_gates(after, before, &path, errors);
    if equal(after, before) {
        return;
    }
    let mut rest = after.clone();
    reset_mutable_fields(&mut rest, before);
    if is_set(before, "schedulingGates") {
        validate_gated_update(&mut rest, before, &path, errors);
    }
    if !equal(&rest, before) {
        let detail = format!("{DETAIL}\n{}", format_diff("PodSpec", before, &rest));
        errors.push(FieldError::forbidden("spec", &detail));
    }
}

/// Requires the same number of containers, each with an image. Returns whether validation should continue. Upstream:
/// `ValidateContainerUpdates`.
fn validate_container_updates(after: &Value, before: &Value, list: &str, path: &Path, errors: &mut Errors) -> bool {
    let path = path.child(list);
    if items(after, list).len() != items(before, list).len() {
        errors.push(FieldError::forbidden(path, "pod updates may not add or remove containers"));
        return false;
    }
    for (i, container) in items(after, list).iter().enumerate() {
        let image = text(container, "image");
        if image.is_empty() {
            errors.push(FieldError::required(path.index(i).child("image"), ""));
        }
        if image.trim() != image {
            let detail = "must not have leading or trailing whitespace";
            errors.push(FieldError::invalid(path.index(i).child("image"), &image.into(), detail));
        }
    }
    true
}

/// The deadline may be set or shortened. Returns whether validation should continue.
fn validate_deadline_update(after: &Value, before: &Value, errors: &mut Errors) -> bool {
    let key = "activeDeadlineSeconds";
    let field = "spec.activeDeadlineSeconds";
    match (int(after, key), int(before, key)) {
        (Some(seconds), _) if !(0..=i64::from(i32::MAX)).contains(&seconds) => {
            let detail = format!("must be between 0 and {}, inclusive", i32::MAX);
            errors.push(FieldError::invalid(field, &seconds.into(), &detail));
            false
        }
        (Some(after), Some(before)) if after > before => {
            let detail = "must be less than or equal to previous value";
            errors.push(FieldError::invalid(field, &after.into(), detail));
            false
        }
        (None, Some(_)) => {
            let detail = "must not update from a positive integer to nil value";
            errors.push(FieldError::invalid(field, &Value::Null, detail));
            true
        }
        _ => true,
    }
}

/// Upstream: `validateOnlyAddedTolerations`.
fn validate_only_added_tolerations(after: &Value, before: &Value, path: &Path, errors: &mut Errors) {
    let path = path.child("tolerations");
    let without_seconds = |t: &Value| {
        let mut t = t.clone();
        remove(&mut t, "tolerationSeconds");
        t
    };
    let list = items(after, "tolerations");
    let kept: HashSet<Value> = list.iter().map(without_seconds).collect();
    if !items(before, "tolerations").iter().all(|toleration| kept.contains(&without_seconds(toleration))) {
        let detail = "existing toleration can not be modified except its tolerationSeconds";
        errors.push(FieldError::forbidden(path, detail));
        return;
    }
    validate_tolerations(list, &path, errors);
}

/// Upstream: `validateOnlyDeletedSchedulingGates`.
fn validate_only_deleted_gates(after: &Value, before: &Value, path: &Path, errors: &mut Errors) {
    let path = path.child("schedulingGates");
    let old_gates: HashSet<&str> = items(before, "schedulingGates").iter().map(|gate| text(gate, "name")).collect();
    for (i, gate) in items(after, "schedulingGates").iter().enumerate() {
        let name = text(gate, "name");
        if !old_gates.contains(name) {
            let detail = format!("only deletion is allowed, but found new scheduling gate '{name}'");
            errors.push(FieldError::forbidden(path.index(i).child("name"), &detail));
        }
    }
}

/// Resets the mutable fields to their old values so that the remainder can be compared.
fn reset_mutable_fields(spec: &mut Value, before: &Value) {
    for list in ["containers", "initContainers"] {
        for (container, old) in items_mut(spec, list).iter_mut().zip(items(before, list)) {
            copy_field(container, old, "image");
        }
    }
    for key in ["activeDeadlineSeconds", "schedulingGates", "tolerations"] {
        copy_field(spec, before, key);
    }
    let grace = "terminationGracePeriodSeconds";
    if int(before, grace).is_some_and(|seconds| seconds < 0) && int(spec, grace) == Some(1) {
        copy_field(spec, before, grace);
    }
}

/// Lets a gated pod add node constraints, then resets them in `spec`. Upstream: `validateNodeSelectorMutation`,
/// `validateNodeAffinityMutation`.
fn validate_gated_update(spec: &mut Value, before: &Value, path: &Path, errors: &mut Errors) {
    let kept = entries(before, "nodeSelector").all(|(key, value)| get(spec, "nodeSelector").get(key) == Some(value));
    if !kept {
        let detail = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        let rendered = crate::validators::render_labels(get(spec, "nodeSelector"));
        errors.push(FieldError::invalid_rendered(path.child("nodeSelector"), &rendered, detail));
    }
    copy_field(spec, before, "nodeSelector");
    let (after, old) = (get(spec, "affinity.nodeAffinity").clone(), get(before, "affinity.nodeAffinity"));
    if equal(&after, old) {
        return;
    }
    validate_node_affinity_update(&after, old, &path.child("affinity.nodeAffinity"), errors);
    let others = ["podAffinity", "podAntiAffinity"];
    let alone = !others.iter().any(|key| get(get(spec, "affinity"), key).is_object());
    if get(before, "affinity").is_null() && alone {
        remove(spec, "affinity");
    } else if old.is_null() {
        if let Some(affinity) = existing(spec, "affinity") {
            remove(affinity, "nodeAffinity");
        }
    } else if let Some(affinity) = child(spec, "affinity") {
        copy_field(affinity, get(before, "affinity"), "nodeAffinity");
    }
}

/// Required node selector terms may only gain requirements. Upstream: `validateNodeAffinityMutation`.
fn validate_node_affinity_update(after: &Value, before: &Value, path: &Path, errors: &mut Errors) {
    let terms = |affinity: &Value| items(get(affinity, REQUIRED), "nodeSelectorTerms").to_vec();
    let (new, old) = (terms(after), terms(before));
    let required = path.child(REQUIRED);
    let path = required.child("nodeSelectorTerms");
    if !old.is_empty() && old.len() != new.len() {
        let detail = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        let rendered = internal::render_list("NodeSelectorTerm", get(get(after, REQUIRED), "nodeSelectorTerms"));
        errors.push(FieldError::invalid_rendered(path, &rendered, detail));
        return;
    }
    for (i, (term, before)) in new.iter().zip(&old).enumerate() {
        if !only_additions(term, before) {
            let detail = "only additions are allowed (no mutations or deletions)";
            let rendered = internal::render("NodeSelectorTerm", term);
            errors.push(FieldError::invalid_rendered(path.index(i), &rendered, detail));
        }
    }
}

fn only_additions(after: &Value, before: &Value) -> bool {
    const LISTS: [&str; 2] = ["matchExpressions", "matchFields"];
    // An empty term matches nothing; with requirements it would match something.
    if !LISTS.iter().any(|list| is_set(before, list)) && LISTS.iter().any(|list| is_set(after, list)) {
        return false;
    }
    LISTS.iter().all(|list| items(after, list).starts_with(items(before, list)))
}
