//! What a deletion does to an object, as a pure function: finalizers, grace periods, the two steps of a namespace.

use kuorum_kinds::custom::conditions;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::row::{DefaultDelete, Deletion};
use kuorum_kinds::value as json;
use kuorum_schema::time::Timestamp;
use serde_json::Value;

use crate::verbs::delete_options::{DeleteOptions, Policy};

/// What a deletion does.
#[derive(Debug, PartialEq)]
pub enum Decision {
    /// It is under way already; nothing changes.
    Pending,
    /// The object stays, changed: marked, with less time, or with other finalizers.
    Mark(Value),
    /// It goes now; where given, it is first marked so.
    Remove(Option<Value>),
}

impl Decision {
    /// The seconds that the object is given, where its kind knows grace.
    pub fn grace_period(&self, kind: &Kind) -> Option<i64> {
        let (Decision::Mark(marked) | Decision::Remove(Some(marked))) = self else { return None };
        json::int(marked, "metadata.deletionGracePeriodSeconds").filter(|_| kind.row.deletion == Deletion::Graceful)
    }
}

/// What deleting `object` means now (`now`: seconds since 1970). The rules of `rest.BeforeDelete` and the registry.
pub fn decide(kind: &Kind, object: &Value, options: &DeleteOptions, now: i64) -> Decision {
    let row = &kind.row;
    if row.deletion == Deletion::AfterContents
        && let Some(decision) = decide_namespace(object, options, now)
    {
        return decision;
    }
    if row.deletion == Deletion::AfterInstances && !json::is_set(object, "metadata.deletionTimestamp") {
        // A definition is marked, with a finalizer of the server's own: its objects go first.
        let mut marked = object.clone();
        conditions::mark_deleted(&mut marked, &timestamp(now));
        return Decision::Mark(marked);
    }
    let mut changed = object.clone();
    let graceful = match grace(kind, &mut changed, options, now) {
        Grace::Pending => return Decision::Pending,
        Grace::Seconds(seconds) => Some(seconds),
        Grace::None => None,
    };
    let finalizers = garbage_finalizers(row.default_delete, object, options);
    let waits = !finalizers.is_empty();
    set_finalizers(&mut changed, finalizers);
    match graceful {
        Some(seconds) if seconds > 0 || waits => Decision::Mark(changed),
        Some(_) => Decision::Remove(Some(changed)),
        None if waits => {
            mark(&mut changed, now);
            Decision::Mark(changed)
        }
        None => Decision::Remove(None),
    }
}

/// First a namespace is marked and its content goes; the namespace itself follows when nothing waits any more.
fn decide_namespace(object: &Value, options: &DeleteOptions, now: i64) -> Option<Decision> {
    if json::is_set(object, "metadata.deletionTimestamp") {
        return json::is_set(object, "spec.finalizers").then_some(Decision::Pending);
    }
    let mut marked = object.clone();
    if let Some(meta) = json::child(&mut marked, "metadata") {
        json::set(meta, "deletionTimestamp", timestamp(now));
    }
    let by_old_option =
        options.orphan_dependents.map(|orphan| if orphan { Policy::Orphan } else { Policy::Foreground });
    if let Some(policy) = by_old_option.or(options.propagation_policy) {
        set_finalizers(&mut marked, with_garbage_finalizers(object, policy));
    }
    if let Some(status) = json::child(&mut marked, "status") {
        json::set(status, "phase", "Terminating");
    }
    Some(Decision::Mark(marked))
}

enum Grace {
    /// The kind goes at once.
    None,
    /// It is terminating with no less time than asked for.
    Pending,
    /// The object is marked, with so many seconds left.
    Seconds(i64),
}

/// Graceful deletion. Marks `object`.
fn grace(kind: &Kind, object: &mut Value, options: &DeleteOptions, now: i64) -> Grace {
    if kind.row.deletion != Deletion::Graceful {
        return Grace::None;
    }
    let asked = options.grace_period_seconds.map(at_least_one_if_negative);
    let meta = json::get(object, "metadata");
    if json::is_set(meta, "deletionTimestamp") {
        let left = json::int(meta, "deletionGracePeriodSeconds").map_or(0, at_least_one_if_negative);
        if left == 0 {
            return Grace::None;
        }
        return match asked {
            Some(period) if period < left => {
                let ends = Timestamp::parse(json::text(meta, "deletionTimestamp")).map_or(now + left, |t| t.seconds);
                let ends = ends - left + period;
                // Time that is over already cannot be given: it ends now, and whoever ends the pod gets to see that.
                let (ends, period) = if ends < now { (now, period.min(1)) } else { (ends, period) };
                set_deletion(object, ends, period, false);
                Grace::Seconds(period)
            }
            _ => Grace::Pending,
        };
    }
    let own = json::int(object, "spec.terminationGracePeriodSeconds").unwrap_or(0);
    let mut period = asked.unwrap_or(own);
    let finished = matches!(json::text(object, "status.phase"), "Failed" | "Succeeded");
    if finished || json::text(object, "spec.nodeName").is_empty() {
        period = 0;
    }
    let period = at_least_one_if_negative(period);
    set_deletion(object, now + period, period, true);
    Grace::Seconds(period)
}

fn at_least_one_if_negative(seconds: i64) -> i64 {
    if seconds < 0 { 1 } else { seconds }
}

/// Marks an object whose kind knows no grace.
fn mark(object: &mut Value, now: i64) {
    let deleted = Timestamp::parse(json::text(object, "metadata.deletionTimestamp")).ok();
    let first = deleted.is_none();
    let at = deleted.map_or(now, |t| t.seconds.min(now));
    set_deletion(object, at, 0, first);
}

/// Sets the mark; the first time the generation grows, where the object has one.
fn set_deletion(object: &mut Value, at: i64, grace_seconds: i64, first: bool) {
    let Some(meta) = json::child(object, "metadata") else { return };
    json::set(meta, "deletionTimestamp", timestamp(at));
    json::set(meta, "deletionGracePeriodSeconds", grace_seconds);
    let generation = json::int(meta, "generation").unwrap_or(0);
    if first && generation > 0 {
        json::set(meta, "generation", generation + 1);
    }
}

fn timestamp(seconds: i64) -> String {
    Timestamp { seconds, nanos: 0 }.to_rfc3339()
}

fn set_finalizers(object: &mut Value, finalizers: Vec<Value>) {
    let Some(meta) = json::child(object, "metadata") else { return };
    if finalizers.is_empty() {
        json::remove(meta, "finalizers");
    } else {
        json::set(meta, "finalizers", finalizers);
    }
}

const ORPHAN: &str = "orphan";
const FOREGROUND: &str = "foregroundDeletion";

/// The finalizers of an object that is deleted, with those that tell the garbage collector what to do about dependents.
fn garbage_finalizers(default: DefaultDelete, object: &Value, options: &DeleteOptions) -> Vec<Value> {
    let own = json::items(object, "metadata.finalizers");
    let policy = if default == DefaultDelete::Unsupported {
        Policy::Background
    } else if let Some(orphan) = options.orphan_dependents {
        if orphan { Policy::Orphan } else { Policy::Background }
    } else if let Some(policy) = options.propagation_policy {
        policy
    } else if let Some(first) = own.iter().find(|f| *f == ORPHAN || *f == FOREGROUND) {
        // Set on the object, it overrides the kind's default.
        if first == ORPHAN { Policy::Orphan } else { Policy::Foreground }
    } else if default == DefaultDelete::Orphan {
        Policy::Orphan
    } else {
        Policy::Background
    };
    with_garbage_finalizers(object, policy)
}

/// The object's finalizers, with the garbage collector's for `policy`.
fn with_garbage_finalizers(object: &Value, policy: Policy) -> Vec<Value> {
    let own = json::items(object, "metadata.finalizers");
    let wanted = match policy {
        Policy::Orphan => Some(ORPHAN),
        Policy::Foreground => Some(FOREGROUND),
        Policy::Background => None,
    };
    let is_for_collector = |name: &&Value| *name == ORPHAN || *name == FOREGROUND;
    // The order changes only if the set does.
    if own.iter().filter(is_for_collector).filter_map(Value::as_str).eq(wanted) {
        return own.to_vec();
    }
    own.iter().filter(|name| !is_for_collector(name)).cloned().chain(wanted.map(Value::from)).collect()
}

#[cfg(test)]
mod tests;
