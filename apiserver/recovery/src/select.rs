//! Reads the objects that belong to a recovery: the targets, what they contained, what was deleted with them, and what
//! all of those need.

mod dependents;
mod later;
mod moment;
mod unreadable;

use std::collections::BTreeSet;

use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;

use crate::error::Result;
use crate::metadata::{identity_of, uid};
use crate::object_id::{CRDS, NAMESPACES, ObjectId};
use crate::reader::Reader;
use crate::resources::Resources;
use crate::rules::{self, workloads};
use crate::selection::{Item, Later, Role, Selection};
use crate::source::Keys;

/// Selects what recovering `targets` involves. Without a `revision`, the moment is just before the first of their last
/// deletions began.
pub fn select(
    reader: &Reader,
    targets: &[ObjectId],
    revision: Option<u64>,
    skip_unreadable: bool,
) -> Result<Selection> {
    let targets = &BTreeSet::from_iter(targets.iter().cloned());
    let mut selection = moment::choose(reader, targets, revision)?;
    selection.targets.clone_from(targets);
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

    let mut loader = Loader { reader, targets, resources, selection, skip_unreadable };
    loader.load(&loader.contents().with(reader.keys(targets)), Role::Content)?;
    let may_depend = |id: &ObjectId| rules::is_state(&id.resource) && targets.iter().any(|target| target.may_own(id));
    let deleted = reader.deletions(loader.selection.revision, may_depend)?;
    loader.load_dependents(&deleted)?;

    // A StatefulSet may be an owner, and its claims have owners of their own.
    loader.load_prerequisites()?;
    loader.load_claims(&deleted)?;
    loader.load_prerequisites()?;
    loader.trace_origins();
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

struct Loader<'a> {
    reader: &'a Reader<'a>,
    targets: &'a BTreeSet<ObjectId>,
    resources: Resources,
    selection: Selection,
    skip_unreadable: bool,
}

impl Loader<'_> {
    fn load(&mut self, keys: &Keys, role: Role) -> Result<()> {
        let Selection { revision, items, .. } = &mut self.selection;
        let mut errors = Vec::new();
        let role_of = |id: &ObjectId| if self.targets.contains(id) { Role::Target } else { role };
        self.reader.state(*revision, keys, &mut |id, object| {
            match object {
                Ok(object) => drop(items.entry(id.clone()).or_insert(Item::new(&id, object, role_of(&id)))),
                Err(error) => errors.push((role_of(&id), id, error)),
            }
            Ok(())
        })?;
        self.load_unreadable(errors)
    }

    /// Returns the keys that are deleted with the namespaces and CRDs among the targets.
    fn contents(&self) -> Keys {
        let namespaced = self.resources.iter().filter(|resource| resource.is_namespaced);
        let namespaced = namespaced.map(|resource| resource.stored_as.as_str());
        let namespaced = Vec::from_iter(namespaced.filter(|resource| rules::is_state(resource)));

        let mut scopes = Vec::new();
        for target in self.targets {
            match target.resource.as_str() {
                NAMESPACES => scopes.extend(namespaced.iter().map(|resource| (*resource, target.name.as_str()))),
                CRDS => scopes.push((target.name.as_str(), "")),
                _ => {}
            }
        }
        self.reader.directories(scopes)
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
