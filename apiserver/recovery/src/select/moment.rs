//! Chooses the revision from which all objects of a recovery come.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_kinds::equality::equal_objects;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;

use crate::error::{Error, Result};
use crate::helm::is_departing;
use crate::manifest;
use crate::metadata::is_terminating;
use crate::object_id::ObjectId;
use crate::reader::Reader;
use crate::selection::Selection;

/// The beginning of an object's deletion.
struct Deletion {
    revision: u64,
    /// Unix time on the leader, or 0 if it is unknown.
    time_ms: u64,
    /// The object just before, if that is known and readable.
    intact: Option<Value>,
}

/// What a replay has seen of one object so far.
#[derive(Default)]
struct Trace {
    deletion: Option<Deletion>,
    intact: Option<Value>,
    is_deleted: bool,
    is_unreadable: bool,
}

/// Returns a selection with nothing but a moment at which all `targets` existed.
pub(super) fn choose(reader: &Reader, targets: &BTreeSet<ObjectId>, revision: Option<u64>) -> Result<Selection> {
    if let Some(revision) = revision {
        return at_or_before(reader, targets, revision);
    }

    let deletions = last_deletions(reader, targets, u64::MAX)?;
    let (first, deletion) = earliest(&deletions)?;
    let selection = before(reader, first, deletion)?;
    if targets.len() > 1 {
        let objects = objects_at(reader, targets, selection.revision)?;
        let mut later = deletions.iter();
        if let Some((id, _)) = later.find(|(id, deletion)| has_changed(id, &objects[*id], deletion)) {
            return Err(Error::NoCommonMoment {
                id: Box::new(id.clone()),
                first: Box::new(first.clone()),
                revision: selection.revision,
            });
        }
    }
    Ok(before_namespace_deletion(reader, targets, selection.revision)?.unwrap_or(selection))
}

/// Returns whether an object would return in another version than the one that was deleted.
fn has_changed(id: &ObjectId, object: &Value, deletion: &Deletion) -> bool {
    let Some(intact) = &deletion.intact else { return false };
    let comparable = |object| manifest::comparable(id, object, false);
    !object.is_null() && !equal_objects(&comparable(object), &comparable(intact))
}

/// Chooses `revision`, unless a target was being deleted then.
fn at_or_before(reader: &Reader, targets: &BTreeSet<ObjectId>, revision: u64) -> Result<Selection> {
    let revision = locate(reader, targets, revision)?;
    let objects = objects_at(reader, targets, revision)?.into_iter();
    let departing = BTreeSet::from_iter(objects.filter(|(_, object)| is_departing(object)).map(|(id, _)| id));
    if departing.is_empty() {
        return Ok(Selection { revision, ..Selection::default() });
    }

    let deletions = last_deletions(reader, &departing, revision)?;
    let (first, deletion) = earliest(&deletions)?;
    let mut selection = before(reader, first, deletion)?;
    if targets.len() > 1 {
        objects_at(reader, targets, selection.revision)?;
    }
    let warning = format!("{first} was being deleted at revision {revision}, so an earlier one is used");
    selection.warnings.insert(0, warning);
    Ok(selection)
}

/// A namespace is emptied in no particular order, so an object's dependents may be gone before the object is.
fn before_namespace_deletion(
    reader: &Reader,
    targets: &BTreeSet<ObjectId>,
    revision: u64,
) -> Result<Option<Selection>> {
    let namespaced = targets.iter().filter(|target| !target.namespace.is_empty());
    let mut namespaces = BTreeSet::from_iter(namespaced.map(|target| ObjectId::of_namespace(&target.namespace)));
    namespaces.retain(|namespace| {
        reader
            .get(namespace, revision)
            .is_ok_and(|found| found.as_ref().is_some_and(is_terminating))
    });
    if namespaces.is_empty() {
        return Ok(None);
    }

    let earlier = at_or_before(reader, &namespaces, revision)?;
    let is_intact = |object: &Value| !object.is_null() && !is_departing(object);
    let existed = objects_at(reader, targets, earlier.revision).is_ok_and(|objects| objects.values().all(is_intact));
    Ok((existed && !earlier.is_partial).then_some(earlier))
}

/// Returns a known revision at which the targets were as at `revision`.
fn locate(reader: &Reader, targets: &BTreeSet<ObjectId>, revision: u64) -> Result<u64> {
    if reader.source.ranges()?.iter().any(|range| range.contains(&revision)) {
        return Ok(revision);
    }

    let mut located = revision;
    for target in targets {
        located = reader.locate(target, revision)?;
        // That a namespace or a CRD is unchanged at a later revision says nothing about its contents.
        if target.is_container() {
            return Err(Error::UnknownRevision { revision, known: format!("from {located} on") });
        }
    }
    Ok(located)
}

/// Returns each of `targets` as it was at a revision. One that is unreadable is null, and loading it deals with that.
fn objects_at(reader: &Reader, targets: &BTreeSet<ObjectId>, revision: u64) -> Result<BTreeMap<ObjectId, Value>> {
    let mut objects = BTreeMap::new();
    reader.state(revision, &reader.keys(targets), &mut |id, object| {
        objects.insert(id, object.unwrap_or_default());
        Ok(())
    })?;

    match targets.iter().find(|target| !objects.contains_key(target)) {
        Some(absent) => Err(Error::Absent { id: absent.clone(), revision }),
        None => Ok(objects),
    }
}

/// Returns the last deletion of each target that began no later than the revision `until`.
fn last_deletions(reader: &Reader, targets: &BTreeSet<ObjectId>, until: u64) -> Result<BTreeMap<ObjectId, Deletion>> {
    let mut traces = BTreeMap::<ObjectId, Trace>::new();
    reader.replay(&reader.keys(targets), &mut |version| {
        let trace = traces.entry(version.id.clone()).or_default();
        let is_deleted = version.object.as_ref().is_none_or(is_departing);
        if is_deleted && !trace.is_deleted && version.revision <= until {
            trace.deletion = Some(Deletion {
                // A terminating version is better than an unreadable one before it.
                revision: version.revision + u64::from(trace.is_unreadable && version.object.is_some()),
                time_ms: version.time_ms,
                intact: trace.intact.take(),
            });
        }

        trace.is_deleted = is_deleted;
        trace.is_unreadable = version.unreadable.is_some();
        trace.intact = version.readable().cloned();
        Ok(())
    })?;

    let deletions = targets.iter().map(|target| {
        let trace = traces.remove(target).ok_or_else(|| Error::NoHistory(target.clone()))?;
        let deletion = trace.deletion.ok_or_else(|| Error::NotDeleted(target.clone()))?;
        Ok((target.clone(), deletion))
    });
    deletions.collect()
}

fn earliest(deletions: &BTreeMap<ObjectId, Deletion>) -> Result<(&ObjectId, &Deletion)> {
    let first = deletions.iter().min_by_key(|(_, deletion)| deletion.revision);
    first.ok_or_else(|| Error::NotAnObject(String::new()))
}

/// Chooses the last known revision before the deletion of `target`.
fn before(reader: &Reader, target: &ObjectId, deletion: &Deletion) -> Result<Selection> {
    let began = deletion.revision;
    let ranges = reader.source.ranges()?;
    let mut selection = Selection {
        deleted_at_ms: Some(deletion.time_ms).filter(|time_ms| *time_ms != 0),
        ..Selection::default()
    };

    selection.revision = match ranges.iter().rfind(|range| *range.start() < began) {
        Some(range) if *range.end() < began - 1 => {
            let warning = "the deletion began in a gap of the backup, so later changes and dependents may be missing";
            selection.warnings.push(warning.to_owned());
            selection.is_partial = !reader.source.is_restored_after(*range.end());
            *range.end()
        }
        Some(_) => began - 1,
        None => {
            let warning = "the deletion began before the history does, so objects may be missing. An earlier \
                           snapshot or backup may have them";
            selection.warnings.push(warning.to_owned());

            let oldest = *ranges.first().ok_or(Error::Compacted)?.start();
            let object = reader.get(target, oldest)?.ok_or(Error::Compacted)?;
            // Otherwise nothing else is deleted until the target is gone.
            selection.is_partial =
                target.is_container() || object_meta(&object).finalizers().contains("foregroundDeletion");
            oldest
        }
    };
    Ok(selection)
}
