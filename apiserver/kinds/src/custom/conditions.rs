//! The lifecycle conditions of a CRD: name acceptance, establishment and deletion. Each function returns the next
//! status, or `None` if nothing changes.

use std::collections::BTreeSet;

use kuorum_schema::{Value, json};

use crate::builtin::apiextensions_v1::approval::{self, Approval};
use crate::value::{self, get, items, set, text};

/// The finalizer that keeps a CRD until its custom resources are deleted.
pub const CLEANUP_FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

const NAMES_ACCEPTED: &str = "NamesAccepted";
const ESTABLISHED: &str = "Established";
const TERMINATING: &str = "Terminating";
const DELETION_FAILED: &str = "InstanceDeletionFailed";
const APPROVED: &str = "KubernetesAPIApprovalPolicyConformant";

/// Returns the condition of type `kind`, or `Null`.
fn condition<'v>(crd: &'v Value, kind: &str) -> &'v Value {
    items(crd, "status.conditions").iter().find(|c| text(c, "type") == kind).unwrap_or(&Value::Null)
}

fn is_condition_true(crd: &Value, kind: &str) -> bool {
    text(condition(crd, kind), "status") == "True"
}

/// Returns whether the CRD is established, so that its resources are served.
pub fn is_established(crd: &Value) -> bool {
    is_condition_true(crd, ESTABLISHED)
}

/// Returns whether the CRD has a `NamesAccepted` condition.
pub fn has_names_accepted_condition(crd: &Value) -> bool {
    condition(crd, NAMES_ACCEPTED).is_object()
}

/// Sets a condition, keeping `lastTransitionTime` if its status is unchanged. Upstream: `SetCRDCondition`.
fn set_condition(status: &mut Value, kind: &str, is_true: bool, reason: &str, message: &str, now: &str) {
    let condition_status = if is_true { "True" } else { "False" };
    let mut conditions = items(status, "conditions").to_vec();
    let new = |since: &Value| json!({"type": kind, "status": condition_status, "lastTransitionTime": since, "reason": reason, "message": message});
    match conditions.iter_mut().find(|c| text(c, "type") == kind) {
        Some(old) if text(old, "status") == condition_status => *old = new(get(old, "lastTransitionTime")),
        Some(old) => *old = new(&now.into()),
        None => conditions.push(new(&now.into())),
    }
    set(status, "conditions", conditions);
}

/// Returns the CRD's next status. `group` yields all CRDs in its API group.
pub fn next_status<'v>(crd: &Value, group: impl Iterator<Item = &'v Value>, now: &str) -> Option<Value> {
    update_approval_condition(crd, now).or_else(|| accept_names(crd, group, now)).or_else(|| establish(crd, now))
}

/// Accepts the requested names that no other CRD in `group` uses. Upstream: `calculateNamesAndConditions`.
fn accept_names<'v>(crd: &Value, group: impl Iterator<Item = &'v Value>, now: &str) -> Option<Value> {
    let (requested, current) = (get(crd, "spec.names"), get(crd, "status.acceptedNames"));
    if value::equal(requested, current) {
        return None;
    }
    let (mut resources, mut kinds) = (BTreeSet::new(), BTreeSet::new());
    for names in group.map(|other| get(other, "status.acceptedNames")) {
        resources.extend([text(names, "plural"), text(names, "singular")]);
        resources.extend(items(names, "shortNames").iter().filter_map(Value::as_str));
        kinds.extend([text(names, "kind"), text(names, "listKind")]);
    }
    let mut accepted = if current.is_object() { current.clone() } else { json!({}) };
    let mut conflict = None;
    let in_use = |name: &str| format!("{name:?} is already in use");
    for (key, reason, used) in [("plural", "PluralConflict", &resources), ("singular", "SingularConflict", &resources)]
    {
        accept_name(key, reason, used, requested, current, &mut accepted, &mut conflict);
    }
    if !value::equal(get(requested, "shortNames"), get(current, "shortNames")) {
        let current_short_names = items(current, "shortNames");
        let new = items(requested, "shortNames")
            .iter()
            .filter(|name| !current_short_names.contains(name))
            .filter_map(Value::as_str);
        let messages: Vec<String> = new.filter(|name| resources.contains(name)).map(in_use).collect();
        match messages.as_slice() {
            [] => value::copy_field(&mut accepted, requested, "shortNames"),
            [one] => conflict = Some(("ShortNamesConflict", one.clone())),
            many => conflict = Some(("ShortNamesConflict", format!("[{}]", many.join(", ")))),
        }
    }
    for (key, reason) in [("kind", "KindConflict"), ("listKind", "ListKindConflict")] {
        accept_name(key, reason, &kinds, requested, current, &mut accepted, &mut conflict);
    }
    value::copy_field(&mut accepted, requested, "categories");

    let mut status = get(crd, "status").clone();
    set(&mut status, "acceptedNames", accepted);
    match &conflict {
        Some((reason, message)) => set_condition(&mut status, NAMES_ACCEPTED, false, reason, message, now),
        None => set_condition(&mut status, NAMES_ACCEPTED, true, "NoConflicts", "no conflicts found", now),
    }
    if !is_condition_true(crd, ESTABLISHED) {
        let (reason, message) = match conflict {
            None => ("Installing", "the initial names have been accepted"),
            Some(_) => ("NotAccepted", "not all names are accepted"),
        };
        set_condition(&mut status, ESTABLISHED, false, reason, message, now);
    }
    (status != *get(crd, "status")).then_some(status)
}

/// Accepts one name if the CRD already has it or it is unused.
fn accept_name(
    key: &str,
    reason: &'static str,
    used: &BTreeSet<&str>,
    requested: &Value,
    current: &Value,
    accepted: &mut Value,
    conflict: &mut Option<(&'static str, String)>,
) {
    let name = text(requested, key);
    if name == text(current, key) || !used.contains(name) {
        value::copy_field(accepted, requested, key);
    } else {
        *conflict = Some((reason, format!("{name:?} is already in use")));
    }
}

/// Sets the API approval condition of a CRD in a protected group. Upstream:
/// `KubernetesAPIApprovalPolicyConformantConditionController`.
fn update_approval_condition(crd: &Value, now: &str) -> Option<Value> {
    if !approval::is_protected(text(crd, "spec.group")) {
        return None;
    }
    let (is_true, reason) = match approval::approval_state(crd) {
        Approval::Missing => (false, "MissingAnnotation"),
        Approval::Invalid => (false, "InvalidAnnotation"),
        Approval::Bypassed => (false, "UnapprovedAnnotation"),
        Approval::Approved => (true, "ApprovedAnnotation"),
    };
    let mut status = get(crd, "status").clone();
    set_condition(&mut status, APPROVED, is_true, reason, &approval::message(crd), now);
    (status != *get(crd, "status")).then_some(status)
}

/// Establishes a CRD whose names are accepted. Upstream: `EstablishingController`.
fn establish(crd: &Value, now: &str) -> Option<Value> {
    if !is_condition_true(crd, NAMES_ACCEPTED)
        || is_condition_true(crd, ESTABLISHED)
        || value::is_set(crd, "metadata.deletionTimestamp")
    {
        return None;
    }
    let mut status = get(crd, "status").clone();
    set_condition(&mut status, ESTABLISHED, true, "InitialNamesAccepted", "the initial names have been accepted", now);
    Some(status)
}

/// Marks a CRD for deletion and adds the cleanup finalizer.
pub fn mark_deleted(crd: &mut Value, now: &str) {
    let mut finalizers = items(crd, "metadata.finalizers").to_vec();
    if !finalizers.iter().any(|name| name == CLEANUP_FINALIZER) {
        finalizers.push(CLEANUP_FINALIZER.into());
    }
    if let Some(meta) = value::child(crd, "metadata") {
        set(meta, "deletionTimestamp", now);
        set(meta, "finalizers", finalizers);
    }
    if let Some(status) = value::child(crd, "status") {
        let message = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon";
        set_condition(status, TERMINATING, true, "InstanceDeletionPending", message, now);
    }
}

/// Returns the status of a CRD whose custom resources could not be deleted. The first error is kept until they are
/// gone, so that retries cause no writes.
pub fn deletion_failed_status(crd: &Value, error: &str, now: &str) -> Option<Value> {
    if has_deletion_failed(crd) {
        return None;
    }
    let mut status = get(crd, "status").clone();
    set_condition(
        &mut status,
        TERMINATING,
        true,
        DELETION_FAILED,
        &format!("could not issue all deletes: {error}"),
        now,
    );
    Some(status)
}

fn has_deletion_failed(crd: &Value) -> bool {
    text(condition(crd, TERMINATING), "reason") == DELETION_FAILED
}

/// Returns the status of a CRD whose custom resources are being deleted.
pub fn deletion_in_progress_status(crd: &Value, now: &str) -> Option<Value> {
    if has_deletion_failed(crd) {
        return None;
    }
    let mut status = get(crd, "status").clone();
    set_condition(
        &mut status,
        TERMINATING,
        true,
        "InstanceDeletionInProgress",
        "CustomResource deletion is in progress",
        now,
    );
    (status != *get(crd, "status")).then_some(status)
}

/// Returns the status of a CRD whose custom resources are all deleted.
pub fn deletion_completed_status(crd: &Value, now: &str) -> Option<Value> {
    let mut status = get(crd, "status").clone();
    set_condition(&mut status, TERMINATING, false, "InstanceDeletionCompleted", "removed all instances", now);
    (status != *get(crd, "status")).then_some(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: &str = "2026-01-01T00:00:00Z";

    fn new_crd(plural: &str, kind: &str, short: &[&str]) -> Value {
        let list = format!("{kind}List");
        json!({"spec": {"group": "example.com", "names": {"plural": plural, "singular": kind.to_lowercase(),
            "kind": kind, "listKind": list, "shortNames": short}}, "status": {"storedVersions": ["v1"]}})
    }

    fn with(mut crd: Value, status: Value) -> Value {
        crd["status"] = status;
        crd
    }

    fn reasons(status: &Value) -> Vec<(&str, &str, &str)> {
        items(status, "conditions").iter().map(|c| (text(c, "type"), text(c, "status"), text(c, "reason"))).collect()
    }

    #[test]
    fn crd_is_established_in_two_steps() {
        let crd = new_crd("widgets", "Widget", &["wd"]);
        let status = accept_names(&crd, [&crd].into_iter(), NOW).unwrap();
        assert_eq!(
            reasons(&status),
            [("NamesAccepted", "True", "NoConflicts"), ("Established", "False", "Installing")]
        );
        assert_eq!(status["acceptedNames"], crd["spec"]["names"]);
        let crd = with(crd, status);
        assert!(!is_established(&crd) && accept_names(&crd, [&crd].into_iter(), NOW).is_none());
        let crd = with(crd.clone(), establish(&crd, NOW).unwrap());
        assert!(is_established(&crd) && establish(&crd, NOW).is_none());
    }

    #[test]
    fn conflicting_names_are_rejected_and_others_accepted() {
        let first = new_crd("widgets", "Widget", &["wd"]);
        let first = with(first.clone(), accept_names(&first, [&first].into_iter(), NOW).unwrap());
        let second = new_crd("gizmos", "Widget", &["widgets", "wd", "gz"]);
        let status = accept_names(&second, [&first, &second].into_iter(), NOW).unwrap();
        assert_eq!(status["acceptedNames"], json!({"plural": "gizmos"}));
        assert_eq!(
            reasons(&status),
            [("NamesAccepted", "False", "ListKindConflict"), ("Established", "False", "NotAccepted"),]
        );
        let second = with(second, status);
        assert!(accept_names(&second, [&first, &second].into_iter(), "later").is_none(), "the status is unchanged");
        assert!(establish(&second, NOW).is_none());
        // The names are free again.
        let status = accept_names(&second, [&second].into_iter(), NOW).unwrap();
        assert_eq!(status["acceptedNames"], second["spec"]["names"]);
    }

    #[test]
    fn deleted_crd_waits_for_its_custom_resources() {
        let mut crd = new_crd("widgets", "Widget", &[]);
        mark_deleted(&mut crd, NOW);
        assert_eq!(crd["metadata"], json!({"deletionTimestamp": NOW, "finalizers": [CLEANUP_FINALIZER]}));
        assert_eq!(reasons(&crd["status"]), [("Terminating", "True", "InstanceDeletionPending")]);
        let status = deletion_in_progress_status(&crd, "later").unwrap();
        assert_eq!(status["conditions"][0]["lastTransitionTime"], NOW);
        assert!(deletion_in_progress_status(&with(crd, status), "later").is_none());
    }
}
