//! Chooses the moment of a recovery, and reads the objects that belong to it: the target, what it contained, what was
//! deleted with it, and what all of those need.

mod dependents;
mod later;
mod unreadable;

use std::collections::BTreeSet;

use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;

use crate::error::{Error, Result};
use crate::metadata::{identity_of, is_terminating, uid};
use crate::object_id::{CRDS, NAMESPACES, ObjectId};
use crate::reader::Reader;
use crate::resources::Resources;
use crate::rules::{self, workloads};
use crate::selection::{Item, Later, Role, Selection};
use crate::source::Keys;

/// Selects what recovering `target` involves. Without a `revision`, the moment is just before its last deletion began.
pub fn select(reader: &Reader, target: &ObjectId, revision: Option<u64>, skip_unreadable: bool) -> Result<Selection> {
    let mut selection = choose_moment(reader, target, revision)?;
    if revision.is_none() {
        selection = before_namespace_deletion(reader, target, selection.revision)?.unwrap_or(selection);
    }
    let mut resources = Resources::built_in();

    // Each read of a backup is a pass over its base, so sets of keys are read together where they can be.
    let keys = reader
        .directories([(CRDS, "")])
        .with(reader.keys([&ObjectId::of_namespace("kube-system")]));
    unreadable::state_or_nearest(reader, selection.revision, &keys, &mut |id, object| match (&*id.resource, object) {
        (CRDS, Some(crd)) => resources.add_crd(&crd),
        (CRDS, None) => resources.add_unreadable_crd(&id.name),
        (_, namespace) => selection.cluster_uid = namespace.map(|namespace| uid(&namespace).to_owned()),
    })?;

    let mut loader = Loader { reader, target, resources, selection, skip_unreadable };
    loader.load(&loader.contents().with(reader.keys([target])), Role::Content)?;
    let deleted =
        reader.deletions(loader.selection.revision, |id| target.may_own(id) && rules::is_state(&id.resource))?;
    loader.load_dependents(&deleted)?;

    // A StatefulSet may be an owner, and its claims have owners of their own.
    loader.load_prerequisites()?;
    loader.load_claims(&deleted)?;
    loader.load_prerequisites()?;
    loader.follow(&deleted)?;
    loader.load_irreplaceable()?;

    let mut selection = Selection { resources: loader.resources, ..loader.selection };
    selection
        .items
        .iter_mut()
        .for_each(|(id, item)| item.later.was_deleted = deleted.contains(id));
    if selection.deleted_at_ms.is_none() {
        selection.time_ms = reader.time_of(selection.revision)?;
    }

    let lifetime = selection.deleted_at_ms.or(selection.time_ms).zip(reader.source.retention());
    selection.expires_at_ms = lifetime.map(|(since_ms, retention)| since_ms + retention.as_millis() as u64);
    Ok(selection)
}

/// A namespace is emptied in no particular order, so an object's dependents may be gone before the object is.
fn before_namespace_deletion(reader: &Reader, target: &ObjectId, revision: u64) -> Result<Option<Selection>> {
    let namespace = ObjectId::of_namespace(&target.namespace);
    if target.namespace.is_empty()
        || !reader
            .get(&namespace, revision)
            .is_ok_and(|found| found.as_ref().is_some_and(is_terminating))
    {
        return Ok(None);
    }

    let earlier = choose_moment(reader, &namespace, Some(revision))?;
    let existed = reader
        .get(target, earlier.revision)
        .is_ok_and(|found| found.is_some_and(|object| !is_terminating(&object)));
    Ok((existed && !earlier.is_partial).then_some(earlier))
}

/// That a namespace or a CRD is unchanged at a later revision says nothing about its contents.
fn locate_with_contents(reader: &Reader, target: &ObjectId, revision: u64) -> Result<u64> {
    match reader.locate(target, revision)? {
        next if next != revision && matches!(target.resource.as_str(), NAMESPACES | CRDS) => {
            Err(Error::UnknownRevision { revision, known: format!("from {next} on") })
        }
        located => Ok(located),
    }
}

fn choose_moment(reader: &Reader, target: &ObjectId, revision: Option<u64>) -> Result<Selection> {
    let mut selection = Selection::default();
    let revision = revision
        .map(|revision| locate_with_contents(reader, target, revision))
        .transpose()?;

    if let Some(revision) = revision {
        let object = match reader.get(target, revision) {
            // Loading the target deals with this.
            Err(Error::Unreadable { .. } | Error::NoKeys { .. }) => Value::Null,
            found => found?.ok_or_else(|| Error::Absent { id: target.clone(), revision })?,
        };
        if !is_terminating(&object) {
            return Ok(Selection { revision, ..selection });
        }

        selection
            .warnings
            .push(format!("{target} was being deleted at revision {revision}, so an earlier one is used"));
    }

    let mut began = None;
    let mut was_deleted = false;
    let mut was_unreadable = false;
    reader.versions(target, &mut |version| {
        let is_deleted = version.object.as_ref().is_none_or(is_terminating);
        if is_deleted && !was_deleted && revision.is_none_or(|revision| version.revision <= revision) {
            // A terminating version is better than an unreadable one before it.
            began = Some((version.revision + u64::from(was_unreadable && version.object.is_some()), version.time_ms));
        }

        was_deleted = is_deleted;
        was_unreadable = version.unreadable.is_some();
        Ok(())
    })?;

    let (began, time_ms) = began.ok_or_else(|| Error::NotDeleted(target.clone()))?;
    let ranges = reader.source.ranges()?;
    selection.deleted_at_ms = Some(time_ms).filter(|time_ms| *time_ms != 0);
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
            selection.is_partial = matches!(target.resource.as_str(), NAMESPACES | CRDS)
                || object_meta(&object).finalizers().contains("foregroundDeletion");
            oldest
        }
    };
    Ok(selection)
}

impl Selection {
    pub fn object_count(&self) -> usize {
        self.items.len()
    }
}

struct Loader<'a> {
    reader: &'a Reader<'a>,
    target: &'a ObjectId,
    resources: Resources,
    selection: Selection,
    skip_unreadable: bool,
}

impl Loader<'_> {
    fn load(&mut self, keys: &Keys, role: Role) -> Result<()> {
        let Selection { revision, items, .. } = &mut self.selection;
        let mut errors = Vec::new();
        let role_of = |id: &ObjectId| if id == self.target { Role::Target } else { role };
        self.reader.state(*revision, keys, &mut |id, object| {
            match object {
                Ok(object) => drop(items.entry(id.clone()).or_insert(Item::new(&id, object, role_of(&id)))),
                Err(error) => errors.push((role_of(&id), id, error)),
            }
            Ok(())
        })?;
        self.load_unreadable(errors)
    }

    /// Returns the keys that are deleted with a namespace or a CRD.
    fn contents(&self) -> Keys {
        let target = self.target;
        match target.resource.as_str() {
            NAMESPACES => {
                let namespaced = self.resources.iter().filter(|resource| resource.is_namespaced);
                let resources = namespaced
                    .map(|resource| resource.stored_as.as_str())
                    .filter(|r| rules::is_state(r));
                self.reader
                    .directories(resources.map(|resource| (resource, target.name.as_str())))
            }
            CRDS => self.reader.directories([(target.name.as_str(), "")]),
            _ => Keys::default(),
        }
    }

    /// Adds namespaces, CRDs and owners, and theirs in turn.
    fn load_prerequisites(&mut self) -> Result<()> {
        let mut requested = BTreeSet::new();
        loop {
            let mut containers = BTreeSet::new();
            let mut owners = BTreeSet::new();
            let selected = self.selection.items.iter();

            for (id, item) in
                selected.filter(|(_, item)| item.left_out.is_none() || matches!(item.role, Role::Target | Role::Owner))
            {
                containers.extend((!id.namespace.is_empty()).then(|| ObjectId::of_namespace(&id.namespace)));
                containers.extend(
                    self.resources
                        .is_custom(&id.resource)
                        .then(|| ObjectId::new(CRDS, "", &id.resource)),
                );
                owners.extend(object_meta(&item.object).owner_references().iter().filter_map(|reference| {
                    Some((self.resources.owner(reference, &id.namespace)?, Some(reference.uid().to_owned())))
                }));
            }

            let needed = containers.iter().map(|id| (id.clone(), None)).chain(owners.iter().cloned());
            let missing =
                needed.filter(|need| !self.selection.items.contains_key(&need.0) && requested.insert(need.clone()));
            let missing = BTreeSet::from_iter(missing.map(|(id, _)| id));
            self.load(&self.reader.keys(&missing), Role::Owner)?;
            self.selection.items.retain(|id, item| {
                if item.role == Role::Owner && containers.contains(id) {
                    item.role = Role::Container;
                }
                // As for the garbage collector, an object with another UID is not the owner.
                item.role != Role::Owner || owners.contains(&(id.clone(), Some(uid(&item.object).to_owned())))
            });

            if missing.is_empty() {
                return Ok(());
            }
        }
    }

    /// Reads in full the revisions and pods that the controllers of the selected workloads would not recreate.
    fn load_irreplaceable(&mut self) -> Result<()> {
        let Selection { revision, items, .. } = &mut self.selection;
        self.reader
            .state(*revision, &self.reader.keys(&workloads::irreplaceable(items)), &mut |id, object| {
                if let Some(item) = items.get_mut(&id) {
                    item.object = object?;
                    item.left_out = None;
                    item.is_adopted = true;
                }
                Ok(())
            })
    }
}

impl Item {
    fn new(id: &ObjectId, mut object: Value, role: Role) -> Self {
        let left_out = rules::reason_to_leave_out(id, &object, role);
        if left_out.is_some() {
            let mut summary = identity_of(&object);
            workloads::summarize(id, &object, &mut summary);
            object = summary;
        }

        Self {
            role,
            object,
            left_out,
            unreadable: None,
            is_adopted: false,
            later: Later::default(),
        }
    }
}
