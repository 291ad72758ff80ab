//! Follows the selected objects from the moment to the end of the history. What somebody has done to an object since,
//! such as revoking it, is not part of the accident that a recovery undoes.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;

use kuorum_kinds::metadata::object_meta;

use super::Loader;
use crate::error::Result;
use crate::metadata::{is_terminating, uid};
use crate::object_id::ObjectId;
use crate::selection::{Item, Role, Selection};

impl Loader<'_> {
    /// Fills in [`Item::later`]. It also replaces each terminating object with its version from before the deletion
    /// began, if the source has that. That version has the finalizers that were removed since.
    pub(super) fn follow(&mut self, deleted: &BTreeSet<ObjectId>) -> Result<()> {
        let Selection { targets, revision, items, origins, shows_accident, .. } = &mut self.selection;
        let revision = *revision;
        let followed = Vec::from_iter(
            items
                .iter()
                .filter(|(id, item)| item.left_out.is_none() || targets.contains(id)),
        );
        let keys = self.reader.keys(followed.iter().map(|(id, _)| *id));
        let since = if followed.iter().any(|(_, item)| is_terminating(&item.object)) {
            0
        } else {
            revision
        };

        // An accident is a time at which one of `causes` was terminating or gone. That of one target says nothing about
        // the contents and dependents of another.
        let causes = causes_of(targets);
        let own_causes =
            HashMap::<&ObjectId, _>::from_iter(origins.iter().map(|(id, origins)| (id, causes_of(origins))));
        let causes_for = |id: &ObjectId| own_causes.get(id).unwrap_or(&causes);
        let mut accidents = Vec::<(ObjectId, Range<u64>)>::new();
        let mut deletions = HashMap::<ObjectId, u64>::new();
        for target in &*targets {
            if items.get(target).is_some_and(|item| is_terminating(&item.object)) {
                deletions.insert(target.clone(), 0);
            }
        }

        self.reader.replay_since(since, &keys, &mut |version| {
            let Some(item) = items.get_mut(&version.id) else { return Ok(()) };
            let intact = version.object.as_ref().filter(|object| !is_terminating(object));
            if intact.is_none() {
                deletions.entry(version.id.clone()).or_insert(version.revision);
            } else if let Some(began) = deletions.remove(&version.id)
                && causes.contains(&version.id)
            {
                accidents.push((version.id.clone(), began..version.revision));
            }

            if version.revision > revision {
                if intact.is_some() && !causes_for(&version.id).iter().any(|cause| deletions.contains_key(cause)) {
                    item.later.intact = intact.cloned();
                }
                if version.unreadable.is_none()
                    && let Some(object) = version.object
                {
                    item.later.last = Some(object);
                }
            } else if let Some(object) = intact.filter(|object| since == 0 && uid(object) == uid(&item.object)) {
                *item = Item::new(&version.id, object.clone(), item.role);
            } else if let Some(object) = version
                .object
                .filter(|object| is_terminating(object) && uid(object) == uid(&item.object))
            {
                item.later.last = Some(object);
            }
            Ok(())
        })?;

        accidents.extend(
            causes
                .iter()
                .filter_map(|cause| Some((cause.clone(), *deletions.get(cause)?..u64::MAX))),
        );
        *shows_accident = !accidents.is_empty();

        let gone = items
            .iter()
            .filter(|(id, _)| deleted.contains(*id) || deletions.contains_key(*id));
        let gone: HashSet<String> = gone.map(|(_, item)| uid(&item.object).to_owned()).collect();
        for (id, began) in deletions {
            let Some(item) = items.get_mut(&id) else { continue };
            let is_victim =
                |cause: &ObjectId| item.role != Role::Content || cause.contains(&id) || is_garbage(item, &gone);
            let mut own_accidents = accidents.iter().filter(|(cause, _)| causes_for(&id).contains(cause));
            if !own_accidents.any(|(cause, time)| time.contains(&began) && is_victim(cause)) {
                item.later.removed_at = Some(began);
            }
        }
        Ok(())
    }
}

/// Returns the targets and their namespaces.
fn causes_of(targets: &BTreeSet<ObjectId>) -> BTreeSet<ObjectId> {
    let namespaces = targets.iter().map(|target| ObjectId::of_namespace(&target.namespace));
    namespaces.chain(targets.iter().cloned()).collect()
}

/// Returns whether an object named one of the `gone` owners to the end, unlike one that was orphaned.
fn is_garbage(item: &Item, gone: &HashSet<String>) -> bool {
    let last = object_meta(item.later.last.as_ref().unwrap_or(&item.object)).owner_references();
    // After an earlier recovery, the owner has had another UID.
    let mut owners = object_meta(&item.object)
        .owner_references()
        .iter()
        .filter(|owner| gone.contains(owner.uid()));
    owners.any(|owner| {
        last.iter()
            .any(|kept| (kept.kind(), kept.name()) == (owner.kind(), owner.name()))
    })
}
