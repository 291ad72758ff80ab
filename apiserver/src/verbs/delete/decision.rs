//! Decides what a delete does to an object: finalizers, grace periods and namespace termination. These are pure
//! functions.

use kuorum_kinds::custom::conditions;
use kuorum_kinds::descriptor::{DefaultDelete, Deletion};
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Namespace, Pod};
use kuorum_schema::time::Timestamp;

use crate::verbs::delete::options::{DeleteOptions, PropagationPolicy};

/// The effect of a delete.
#[derive(Debug, PartialEq)]
pub enum DeleteDecision {
    /// Deletion is already in progress; nothing changes.
    Pending,
    /// The object is updated, with a deletion timestamp, a shorter grace period or different finalizers.
    Mark(Value),
    /// The object is removed now. If a value is given, it is written first.
    Remove(Option<Value>),
}

impl DeleteDecision {
    /// Returns the grace period in seconds, for kinds that support graceful deletion.
    pub fn grace_period(&self, kind: &Kind) -> Option<i64> {
        let (DeleteDecision::Mark(marked) | DeleteDecision::Remove(Some(marked))) = self else {
            return None;
        };
        if kind.descriptor.deletion != Deletion::Graceful {
            return None;
        }
        object_meta(marked).deletion_grace_period_seconds()
    }
}

/// Decides how to delete `object` at the Unix time `now`. Upstream: `BeforeDelete` and the generic registry's
/// `Store.Delete`.
pub fn decide(kind: &Kind, object: &Value, options: &DeleteOptions, now: i64) -> DeleteDecision {
    let descriptor = &kind.descriptor;
    if descriptor.deletion == Deletion::AfterContents
        && let Some(decision) = decide_namespace(object, options, now)
    {
        return decision;
    }
    if descriptor.deletion == Deletion::AfterInstances && object_meta(object).deletion_timestamp().is_none() {
        // A CRD gets the cleanup finalizer, so that its custom resources are deleted first.
        let mut marked = object.clone();
        conditions::mark_deleted(&mut marked, &timestamp(now));
        return DeleteDecision::Mark(marked);
    }

    let mut changed = object.clone();
    let graceful = match apply_grace_period(kind, &mut changed, options, now) {
        Grace::Pending => return DeleteDecision::Pending,
        Grace::Seconds(seconds) => Some(seconds),
        Grace::None => None,
    };

    let finalizers = gc_finalizers(descriptor.default_delete, object, options);
    let has_finalizers = !finalizers.is_empty();
    set_finalizers(&mut changed, finalizers);

    match graceful {
        Some(seconds) if seconds > 0 || has_finalizers => DeleteDecision::Mark(changed),
        Some(_) => DeleteDecision::Remove(Some(changed)),
        None if has_finalizers => {
            mark_deleting(&mut changed, now);
            DeleteDecision::Mark(changed)
        }
        None => DeleteDecision::Remove(None),
    }
}

/// A namespace is first marked as terminating, and is only removed once `spec.finalizers` is empty.
fn decide_namespace(object: &Value, options: &DeleteOptions, now: i64) -> Option<DeleteDecision> {
    if object_meta(object).deletion_timestamp().is_some() {
        let has_finalizers = !Namespace::of(object).spec().finalizers().is_empty();
        return has_finalizers.then_some(DeleteDecision::Pending);
    }

    let mut marked = object.clone();
    object_meta_mut(&mut marked).deletion_timestamp_mut().set(timestamp(now));
    let legacy_policy = options.orphan_dependents.map(|orphan| {
        if orphan {
            PropagationPolicy::Orphan
        } else {
            PropagationPolicy::Foreground
        }
    });
    if let Some(policy) = legacy_policy.or(options.propagation_policy) {
        set_finalizers(&mut marked, with_gc_finalizer(object, policy));
    }

    Namespace::of_mut(&mut marked)
        .status_mut()
        .or_insert()
        .phase_mut()
        .set("Terminating");
    Some(DeleteDecision::Mark(marked))
}

enum Grace {
    /// The object is deleted without a grace period.
    None,
    /// The object is already terminating, with a grace period no longer than the requested one.
    Pending,
    /// The object is marked, with this many seconds left.
    Seconds(i64),
}

/// Applies the graceful deletion rules, updating `object`.
fn apply_grace_period(kind: &Kind, object: &mut Value, options: &DeleteOptions, now: i64) -> Grace {
    if kind.descriptor.deletion != Deletion::Graceful {
        return Grace::None;
    }

    let requested = options.grace_period_seconds.map(at_least_one_if_negative);
    let meta = object_meta(object);
    if meta.deletion_timestamp().is_some() {
        let remaining = meta.deletion_grace_period_seconds().map_or(0, at_least_one_if_negative);
        if remaining == 0 {
            return Grace::None;
        }

        return match requested {
            Some(period) if period < remaining => shorten_grace_period(object, remaining, period, now),
            _ => Grace::Pending,
        };
    }

    let pod = Pod::of(object);
    let pod_default = pod.spec().termination_grace_period_seconds().unwrap_or(0);
    let mut period = requested.unwrap_or(pod_default);
    let finished = matches!(pod.status().phase(), "Failed" | "Succeeded");
    if finished || pod.spec().node_name().is_empty() {
        period = 0;
    }

    let period = at_least_one_if_negative(period);
    set_deletion(object, now.saturating_add(period), period);
    increment_generation(object);
    Grace::Seconds(period)
}

/// Replaces the grace period of a terminating object. The new one also counts from the start of the deletion.
fn shorten_grace_period(object: &mut Value, old_period: i64, mut period: i64, now: i64) -> Grace {
    let old_end = Timestamp::parse(object_meta(object).deletion_timestamp().unwrap_or_default()).ok();
    let start = match old_end {
        Some(end) if end.seconds < *Timestamp::SECONDS.end() => end.seconds.saturating_sub(old_period),
        // A timestamp that has saturated does not tell when the deletion began.
        _ => now,
    };

    let mut end = start.saturating_add(period);
    if end < now {
        // The new deadline has already passed. It moves to now, and a grace period stays so that the kubelet sees it.
        end = now;
        period = period.min(1);
    }

    set_deletion(object, end, period);
    Grace::Seconds(period)
}

fn at_least_one_if_negative(seconds: i64) -> i64 {
    if seconds < 0 { 1 } else { seconds }
}

/// Marks an object of a kind without graceful deletion. Upstream: `markAsDeleting`.
fn mark_deleting(object: &mut Value, now: i64) {
    let deleted = Timestamp::parse(object_meta(object).deletion_timestamp().unwrap_or_default()).ok();
    let deletion_time = deleted.map_or(now, |t| t.seconds.min(now));
    set_deletion(object, deletion_time, 0);
    if deleted.is_none() {
        increment_generation(object);
    }
}

/// Sets the deletion timestamp and grace period.
fn set_deletion(object: &mut Value, deletion_time: i64, grace_seconds: i64) {
    let meta = object_meta_mut(object);
    meta.deletion_timestamp_mut().set(timestamp(deletion_time));
    meta.deletion_grace_period_seconds_mut().set(grace_seconds);
}

/// The start of a deletion counts as a new generation, for objects that have generations.
fn increment_generation(object: &mut Value) {
    let meta = object_meta_mut(object);
    let generation = meta.generation();
    if generation > 0 {
        meta.generation_mut().set(generation + 1);
    }
}

fn timestamp(seconds: i64) -> String {
    Timestamp { seconds, nanos: 0 }.to_rfc3339()
}

fn set_finalizers(object: &mut Value, finalizers: Vec<Value>) {
    let meta = object_meta_mut(object);
    if finalizers.is_empty() {
        meta.finalizers_mut().remove();
    } else {
        meta.finalizers_mut().set(finalizers);
    }
}

const ORPHAN: &str = "orphan";
const FOREGROUND: &str = "foregroundDeletion";

/// Returns the object's finalizers, adjusted for the propagation policy. Upstream:
/// `deletionFinalizersForGarbageCollection`.
fn gc_finalizers(default: DefaultDelete, object: &Value, options: &DeleteOptions) -> Vec<Value> {
    let existing = object_meta(object).finalizers();
    let policy = if default == DefaultDelete::Unsupported {
        PropagationPolicy::Background
    } else if let Some(orphan) = options.orphan_dependents {
        if orphan {
            PropagationPolicy::Orphan
        } else {
            PropagationPolicy::Background
        }
    } else if let Some(policy) = options.propagation_policy {
        policy
    } else if let Some(first) = existing.iter().find(|f| *f == ORPHAN || *f == FOREGROUND) {
        // A finalizer on the object overrides the kind's default.
        if first == ORPHAN {
            PropagationPolicy::Orphan
        } else {
            PropagationPolicy::Foreground
        }
    } else if default == DefaultDelete::Orphan {
        PropagationPolicy::Orphan
    } else {
        PropagationPolicy::Background
    };
    with_gc_finalizer(object, policy)
}

/// Returns the object's finalizers, with the garbage collector's replaced by the one for `policy`.
fn with_gc_finalizer(object: &Value, policy: PropagationPolicy) -> Vec<Value> {
    let existing = object_meta(object).finalizers();
    let desired = match policy {
        PropagationPolicy::Orphan => Some(ORPHAN),
        PropagationPolicy::Foreground => Some(FOREGROUND),
        PropagationPolicy::Background => None,
    };

    let is_for_collector = |name: &&str| *name == ORPHAN || *name == FOREGROUND;
    // The order changes only if the set does.
    if existing.iter().filter(is_for_collector).eq(desired) {
        return existing.as_slice().to_vec();
    }

    existing
        .iter()
        .filter(|name| !is_for_collector(name))
        .chain(desired)
        .map(Value::from)
        .collect()
}

#[cfg(test)]
mod tests;
