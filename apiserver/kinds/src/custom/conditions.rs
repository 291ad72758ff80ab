//! The lifecycle conditions of a CRD: name acceptance, establishment and deletion. Each function returns the next
//! status, or `None` if nothing changes.

use std::collections::BTreeSet;

use kuorum_schema::api::apiextensions_v1::{
    CustomResourceDefinition as Crd, CustomResourceDefinitionCondition as Condition,
    CustomResourceDefinitionNames as Names, CustomResourceDefinitionStatus as Status,
};
use kuorum_schema::value::{Name, ToValue};
use kuorum_schema::{Value, json, object};

use crate::builtin::apiextensions_v1::approval::{self, Approval};
use crate::builtin::apiextensions_v1::ca_bundle;
use crate::equality::equal;

/// The finalizer that keeps a CRD until its custom resources are deleted.
pub const CLEANUP_FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

const NAMES_ACCEPTED: &str = "NamesAccepted";
const ESTABLISHED: &str = "Established";
const TERMINATING: &str = "Terminating";
const DELETION_FAILED: &str = "InstanceDeletionFailed";
const APPROVED: &str = "KubernetesAPIApprovalPolicyConformant";

/// Returns the condition of type `kind`, or one without fields.
fn condition<'v>(crd: &'v Crd, kind: &str) -> &'v Condition {
    crd.status()
        .conditions()
        .iter()
        .find(|c| c.r#type() == kind)
        .unwrap_or(Condition::of(&Value::Null))
}

fn is_condition_true(crd: &Crd, kind: &str) -> bool {
    condition(crd, kind).status() == "True"
}

/// Returns whether the CRD is established, so that its resources are served.
pub fn is_established(crd: &Value) -> bool {
    is_condition_true(Crd::of(crd), ESTABLISHED)
}

/// Returns whether the CRD has a `NamesAccepted` condition.
pub fn has_names_accepted_condition(crd: &Value) -> bool {
    condition(Crd::of(crd), NAMES_ACCEPTED).is_object()
}

/// Sets a condition, keeping `lastTransitionTime` if its status is unchanged. Upstream: `SetCRDCondition`.
fn set_condition(status: &mut Value, kind: &str, is_true: bool, reason: &str, message: &str, now: &str) {
    let condition_status = if is_true { "True" } else { "False" };
    let new = |since: &Value| {
        object!(Condition {
            TYPE: kind,
            STATUS: condition_status,
            LAST_TRANSITION_TIME: since,
            REASON: reason,
            MESSAGE: message,
        })
    };

    let status = Status::of_mut(status);
    let old = status.conditions_mut().items().find(|c| c.r#type() == kind);
    match old {
        Some(old) if old.status() == condition_status => **old = new(&old[Condition::LAST_TRANSITION_TIME]),
        Some(old) => **old = new(&now.into()),
        None => status.conditions_mut().push(new(&now.into())),
    }
}

/// Returns the CRD's next status. `group` yields all CRDs in its API group.
pub fn next_status<'v>(crd: &Value, group: impl Iterator<Item = &'v Value>, now: &str) -> Option<Value> {
    let crd = Crd::of(crd);
    update_approval_condition(crd, now)
        .or_else(|| accept_names(crd, group, now))
        .or_else(|| establish(crd, now))
}

/// Accepts the requested names that no other CRD in `group` uses. Upstream: `calculateNamesAndConditions`.
fn accept_names<'v>(crd: &Crd, group: impl Iterator<Item = &'v Value>, now: &str) -> Option<Value> {
    let requested = crd.spec().names();
    let current = crd.status().accepted_names();
    if equal(requested, current) {
        return None;
    }

    let mut resources = BTreeSet::new();
    let mut kinds = BTreeSet::new();
    for names in group.map(|other| Crd::of(other).status().accepted_names()) {
        resources.extend([names.plural(), names.singular()]);
        resources.extend(names.short_names().iter());
        kinds.extend([names.kind(), names.list_kind()]);
    }

    let mut accepted = if current.is_object() { current.to_value() } else { json!({}) };
    let names = Names::of_mut(&mut accepted);
    let mut conflict = None;
    let in_use = |name: &str| format!("{name:?} is already in use");
    for (key, reason) in [(Names::PLURAL, "PluralConflict"), (Names::SINGULAR, "SingularConflict")] {
        accept_name(key, reason, &resources, requested, current, names, &mut conflict);
    }

    if requested.short_names() != current.short_names() {
        let new = requested
            .short_names()
            .iter()
            .filter(|name| !current.short_names().contains(name));
        let messages: Vec<String> = new.filter(|name| resources.contains(name)).map(in_use).collect();
        match messages.as_slice() {
            [] => names.short_names_mut().copy_from(requested),
            [one] => conflict = Some(("ShortNamesConflict", one.clone())),
            many => conflict = Some(("ShortNamesConflict", format!("[{}]", many.join(", ")))),
        }
    }

    for (key, reason) in [(Names::KIND, "KindConflict"), (Names::LIST_KIND, "ListKindConflict")] {
        accept_name(key, reason, &kinds, requested, current, names, &mut conflict);
    }
    names.categories_mut().copy_from(requested);

    let mut status = crd.status().to_value();
    Status::of_mut(&mut status).accepted_names_mut().set(accepted);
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
    (status != **crd.status()).then_some(status)
}

/// Accepts one name if the CRD already has it or it is unused.
fn accept_name(
    key: Name,
    reason: &'static str,
    used: &BTreeSet<&str>,
    requested: &Names,
    current: &Names,
    accepted: &mut Names,
    conflict: &mut Option<(&'static str, String)>,
) {
    let name = requested[key].as_str().unwrap_or_default();
    if name == current[key].as_str().unwrap_or_default() || !used.contains(name) {
        accepted.set_member(key, requested[key].clone());
    } else {
        *conflict = Some((reason, format!("{name:?} is already in use")));
    }
}

/// Sets the API approval condition of a CRD in a protected group. Upstream:
/// `KubernetesAPIApprovalPolicyConformantConditionController`.
fn update_approval_condition(crd: &Crd, now: &str) -> Option<Value> {
    if !approval::is_protected(crd.spec().group()) {
        return None;
    }

    let (is_true, reason) = match approval::approval_state(crd) {
        Approval::Missing => (false, "MissingAnnotation"),
        Approval::Invalid => (false, "InvalidAnnotation"),
        Approval::Bypassed => (false, "UnapprovedAnnotation"),
        Approval::Approved => (true, "ApprovedAnnotation"),
    };
    let mut status = crd.status().to_value();
    set_condition(&mut status, APPROVED, is_true, reason, &approval::message(crd), now);
    (status != **crd.status()).then_some(status)
}

/// Establishes a CRD whose names are accepted, once its conversion webhook has a usable CA bundle. Upstream:
/// `EstablishingController`.
fn establish(crd: &Crd, now: &str) -> Option<Value> {
    if !is_condition_true(crd, NAMES_ACCEPTED)
        || is_condition_true(crd, ESTABLISHED)
        || crd.metadata().deletion_timestamp().is_some()
    {
        return None;
    }

    let mut status = crd.status().to_value();
    let bundle = crd.spec().conversion().webhook().client_config().ca_bundle();
    let (is_true, reason, message) = if bundle.is_empty() || ca_bundle::no_certificate(bundle).is_none() {
        (true, "InitialNamesAccepted", "the initial names have been accepted")
    } else {
        (false, "InvalidCABundle", "The conversion webhook CABundle is invalid")
    };
    set_condition(&mut status, ESTABLISHED, is_true, reason, message, now);
    (status != **crd.status()).then_some(status)
}

/// Marks a CRD for deletion and adds the cleanup finalizer.
pub fn mark_deleted(crd: &mut Value, now: &str) {
    let crd = Crd::of_mut(crd);
    let meta = crd.metadata_mut().or_insert();
    meta.deletion_timestamp_mut().set(now);
    if !meta.finalizers().contains(CLEANUP_FINALIZER) {
        meta.finalizers_mut().push(CLEANUP_FINALIZER);
    }

    let message = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon";
    set_condition(crd.status_mut().or_insert(), TERMINATING, true, "InstanceDeletionPending", message, now);
}

/// Returns the status of a CRD whose custom resources could not be deleted. The first error is kept until they are
/// gone, so that retries cause no writes.
pub fn deletion_failed_status(crd: &Value, error: &str, now: &str) -> Option<Value> {
    let crd = Crd::of(crd);
    if has_deletion_failed(crd) {
        return None;
    }

    let mut status = crd.status().to_value();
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

fn has_deletion_failed(crd: &Crd) -> bool {
    condition(crd, TERMINATING).reason() == DELETION_FAILED
}

/// Returns the status of a CRD whose custom resources are being deleted.
pub fn deletion_in_progress_status(crd: &Value, now: &str) -> Option<Value> {
    let crd = Crd::of(crd);
    if has_deletion_failed(crd) {
        return None;
    }

    let mut status = crd.status().to_value();
    set_condition(
        &mut status,
        TERMINATING,
        true,
        "InstanceDeletionInProgress",
        "CustomResource deletion is in progress",
        now,
    );
    (status != **crd.status()).then_some(status)
}

/// Returns the status of a CRD whose custom resources are all deleted.
pub fn deletion_completed_status(crd: &Value, now: &str) -> Option<Value> {
    let crd = Crd::of(crd);
    let mut status = crd.status().to_value();
    set_condition(&mut status, TERMINATING, false, "InstanceDeletionCompleted", "removed all instances", now);
    (status != **crd.status()).then_some(status)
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
        Status::of(status)
            .conditions()
            .iter()
            .map(|c| (c.r#type(), c.status(), c.reason()))
            .collect()
    }

    #[test]
    fn crd_is_established_in_two_steps() {
        let crd = new_crd("widgets", "Widget", &["wd"]);
        let status = accept_names(Crd::of(&crd), [&crd].into_iter(), NOW).unwrap();
        assert_eq!(
            reasons(&status),
            [("NamesAccepted", "True", "NoConflicts"), ("Established", "False", "Installing")]
        );
        assert_eq!(status["acceptedNames"], crd["spec"]["names"]);

        let crd = with(crd, status);
        assert!(!is_established(&crd) && accept_names(Crd::of(&crd), [&crd].into_iter(), NOW).is_none());
        let crd = with(crd.clone(), establish(Crd::of(&crd), NOW).unwrap());
        assert!(is_established(&crd) && establish(Crd::of(&crd), NOW).is_none());
    }

    #[test]
    fn conflicting_names_are_rejected_and_others_accepted() {
        let first = new_crd("widgets", "Widget", &["wd"]);
        let first = with(first.clone(), accept_names(Crd::of(&first), [&first].into_iter(), NOW).unwrap());
        let second = new_crd("gizmos", "Widget", &["widgets", "wd", "gz"]);
        let status = accept_names(Crd::of(&second), [&first, &second].into_iter(), NOW).unwrap();
        assert_eq!(status["acceptedNames"], json!({"plural": "gizmos"}));
        assert_eq!(
            reasons(&status),
            [("NamesAccepted", "False", "ListKindConflict"), ("Established", "False", "NotAccepted"),]
        );

        let second = with(second, status);
        assert!(
            accept_names(Crd::of(&second), [&first, &second].into_iter(), "later").is_none(),
            "the status is unchanged"
        );
        assert!(establish(Crd::of(&second), NOW).is_none());

        // The names are free again.
        let status = accept_names(Crd::of(&second), [&second].into_iter(), NOW).unwrap();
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
