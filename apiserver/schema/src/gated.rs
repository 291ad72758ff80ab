//! Removes from a written object the fields that the served release lacks, or whose feature gate is off.
//!
//! The catalog has the fields of every release, so reading and storing never lose one. Only new uses are refused: if
//! the old object uses any field of a gate, or of another release, all fields of it stay. Upstream:
//! `dropDisabledFields` of each kind.

use std::fmt::Write;

use crate::codec::STRICT_ERRORS_MAX;
use crate::features::{Features, Release};
use crate::model::plan::{Condition, Conditions, Place, Plan};
use crate::value::{Name, name};
use crate::{Schema, Value};

/// Optional structs that upstream removes when it has dropped their last field. Others stay as `{}`.
const REMOVED_WHEN_EMPTIED: [Name; 1] = [name::LIFECYCLE];

/// Drops the fields of `object` that `features` do not allow. `old` is the stored object, or `Null` for a new one.
pub fn drop_disabled(object: &mut Value, schema: &Schema, old: &Value, features: Features) {
    drop_disabled_except(object, schema, old, features, &[]);
}

/// Like [`drop_disabled`], but leaves the fields that have one of the `kept` names.
pub fn drop_disabled_except(object: &mut Value, schema: &Schema, old: &Value, features: Features, kept: &[Name]) {
    let is_unmet = |condition| match condition {
        Condition::Gate(gate) => !features.enabled(gate),
        Condition::Releases(releases) => !releases.contains(features.release()),
    };
    if let Some((root, refused)) = newly_used(object, schema, old, &is_unmet) {
        remove(object, root, refused, kept);
    }
}

/// Like [`drop_disabled`], for only those fields that `release` lacks.
pub fn drop_unknown(object: &mut Value, schema: &Schema, old: &Value, release: Release) {
    if let Some((root, refused)) = newly_used(object, schema, old, &excludes(release)) {
        remove(object, root, refused, &[]);
    }
}

/// Returns a strict decoding error for each field that [`drop_unknown`] would drop.
pub fn unknown_fields(object: &Value, schema: &Schema, old: &Value, release: Release) -> Vec<String> {
    let mut errors = Vec::new();
    if let Some((root, refused)) = newly_used(object, schema, old, &excludes(release)) {
        report(object, root, refused, &mut String::new(), &mut errors);
    }
    errors
}

fn excludes(release: Release) -> impl Fn(Condition) -> bool {
    move |condition| matches!(condition, Condition::Releases(releases) if !releases.contains(release))
}

/// Returns the unmet conditions whose fields `object` uses and `old` does not, if there are any.
fn newly_used<'s>(
    object: &Value,
    schema: &'s Schema,
    old: &Value,
    is_unmet: &dyn Fn(Condition) -> bool,
) -> Option<(&'s Place, Conditions)> {
    let plan = Plan::of(schema)?;
    let used = find(object, old, &plan.root, plan.select(is_unmet));
    let refused = used & !find(old, &Value::Null, &plan.root, used);
    (refused != 0).then_some((&plan.root, refused))
}

/// Returns those of the `wanted` conditions whose fields `value` uses. Parts that it shares with `known` are skipped,
/// so that an update neither parses nor visits what it leaves unchanged.
fn find(value: &Value, known: &Value, place: &Place, wanted: Conditions) -> Conditions {
    if place.within & wanted == 0 || value.is_shared_with(known) {
        return 0;
    }

    let mut found = 0;
    match (value, &place.elements) {
        (Value::Array(items), Some(each)) => {
            items
                .iter()
                .enumerate()
                .for_each(|(at, item)| found |= find(item, &known[at], each, wanted));
        }
        (Value::Object(entries), Some(each)) => {
            entries
                .iter()
                .for_each(|(key, entry)| found |= find(entry, &known[key], each, wanted));
        }
        _ => {
            for step in place.steps(wanted) {
                let member = &value[&step.key];
                if !member.is_null() {
                    found |= (step.own & wanted) | find(member, &known[&step.key], &step.place, wanted);
                }
            }
        }
    }
    found
}

/// Removes the fields of the `refused` conditions. Parts without them stay shared.
fn remove(value: &mut Value, place: &Place, refused: Conditions, kept: &[Name]) {
    if find(value, &Value::Null, place, refused) == 0 {
        return;
    }

    match (value, &place.elements) {
        (Value::Array(items), Some(each)) => items.iter_mut().for_each(|item| remove(item, each, refused, kept)),
        (Value::Object(entries), Some(each)) => {
            entries.values_mut().for_each(|entry| remove(entry, each, refused, kept))
        }
        (Value::Object(members), None) => {
            for step in place.steps(refused).filter(|step| !kept.iter().any(|name| step.key == *name)) {
                let Some(member) = members.get_mut(&step.key) else { continue };
                let was_set = member.is_set();
                remove(member, &step.place, refused, kept);
                let stays_if_empty = step.pointer && !REMOVED_WHEN_EMPTIED.iter().any(|name| step.key == *name);
                if step.own & refused != 0 || (was_set && !member.is_set() && !stays_if_empty) {
                    members.remove(&step.key);
                }
            }
        }
        _ => {}
    }
}

/// Adds an error for each field of the `refused` conditions. `path` leads to `value`, and starts with a dot.
fn report(value: &Value, place: &Place, refused: Conditions, path: &mut String, errors: &mut Vec<String>) {
    let len = path.len();
    let mut visit = |segment: std::fmt::Arguments, value: &Value, place: &Place, is_refused: bool| {
        if value.is_null() || errors.len() >= STRICT_ERRORS_MAX {
            return;
        }

        // Writing to a String cannot fail.
        let _ = path.write_fmt(segment);
        if is_refused {
            errors.push(format!("unknown field \"{}\"", path.trim_start_matches('.')));
        } else {
            report(value, place, refused, path, errors);
        }
        path.truncate(len);
    };

    match (value, &place.elements) {
        (Value::Array(items), Some(each)) => {
            items
                .iter()
                .enumerate()
                .for_each(|(at, item)| visit(format_args!("[{at}]"), item, each, false));
        }
        (Value::Object(entries), Some(each)) => {
            for (key, entry) in entries {
                visit(format_args!(".{}", crate::messages::abbreviate(key)), entry, each, false);
            }
        }
        _ => {
            for step in place.steps(refused) {
                visit(format_args!(".{}", step.key.as_str()), &value[&step.key], &step.place, step.own & refused != 0);
            }
        }
    }
}

#[cfg(test)]
mod tests;
