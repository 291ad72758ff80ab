//! Chooses the moment of a recovery, and reads the objects that belong to it: the target, what it contained, what was
//! deleted with it, and what all of those need.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use kuorum_kinds::metadata::object_meta;
use kuorum_schema::{Value, json};

use crate::error::{Error, Result};
use crate::metadata::{api_version, is_terminating, owner_uids, uid};
use crate::reader::Reader;
use crate::resources::{CRDS, NAMESPACES, ObjectId, Resources};
use crate::source::Keys;
use crate::{manifest, rules};

/// The objects to recover, as they were at one revision.
pub struct Selection {
    pub revision: u64,
    /// When the deletion began, if the revision is the one before it and the time is known.
    pub deleted_at_ms: Option<u64>,
    pub warnings: Vec<String>,
    pub(crate) items: BTreeMap<ObjectId, Item>,
    /// The UID of the Namespace `kube-system`, which identifies a cluster.
    pub(crate) cluster_uid: Option<String>,
}

pub(crate) struct Item {
    pub role: Role,
    /// Only the UID and the owners, if the object is left out.
    pub object: Value,
    pub left_out: Option<&'static str>,
}

/// Why an object is selected.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Target,
    /// An object in the target namespace or of the target CRD, or a dependent that was deleted.
    Content,
    /// A namespace, CRD or owner of another object. It is never overwritten.
    Prerequisite,
}

/// Selects what recovering `target` involves. Without a `revision`, the moment is just before its last deletion began.
pub fn select(reader: &Reader, target: &ObjectId, revision: Option<u64>, skip_unreadable: bool) -> Result<Selection> {
    let mut selection = choose_moment(reader, target, revision)?;
    let mut resources = Resources::built_in();
    // Each read of a backup is a pass over its base, so sets of keys are read together where they can be.
    let keys = reader.directories([(CRDS, "")]).with(reader.keys([&ObjectId::of_namespace("kube-system")]));
    reader.state(selection.revision, &keys, &mut |id, object| {
        match id.resource.as_str() {
            CRDS => resources.add_crd(&object?),
            _ => selection.cluster_uid = object.ok().map(|namespace| uid(&namespace).to_owned()),
        }
        Ok(())
    })?;

    let mut loader = Loader { reader, target, resources, selection, skip_unreadable };
    loader.load(&loader.contents().with(reader.keys([target])), Role::Content)?;
    loader.load_dependents()?;
    loader.load_prerequisites()?;
    loader.rewind_terminating()?;
    Ok(loader.selection)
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
    let (items, warnings) = Default::default();
    let mut selection = Selection { revision: 0, deleted_at_ms: None, warnings, items, cluster_uid: None };
    let revision = revision.map(|revision| locate_with_contents(reader, target, revision)).transpose()?;
    if let Some(revision) = revision {
        let object = reader.get(target, revision)?.ok_or_else(|| Error::Absent { id: target.clone(), revision })?;
        if !is_terminating(&object) {
            return Ok(Selection { revision, ..selection });
        }
        selection
            .warnings
            .push(format!("{target} was being deleted at revision {revision}, so an earlier one is used"));
    }
    let (mut began, mut was_deleted) = (None, false);
    reader.versions(target, &mut |version| {
        let is_deleted = version.object.as_ref().is_none_or(is_terminating);
        if is_deleted && !was_deleted && revision.is_none_or(|revision| version.revision <= revision) {
            began = Some((version.revision, version.time_ms));
        }
        was_deleted = is_deleted;
        Ok(())
    })?;
    let (began, time_ms) = began.ok_or_else(|| Error::NotDeleted(target.clone()))?;
    let ranges = reader.source.ranges()?;
    selection.deleted_at_ms = Some(time_ms).filter(|time_ms| *time_ms != 0);
    selection.revision = match ranges.iter().rfind(|range| *range.start() < began) {
        Some(range) if *range.end() < began - 1 => {
            let warning = "the deletion began in a gap of the backup, so later changes and dependents may be missing";
            selection.warnings.push(warning.to_owned());
            *range.end()
        }
        Some(_) => began - 1,
        None => {
            let warning =
                "the deletion began before the history does, so objects may be missing. A backup may have them";
            selection.warnings.push(warning.to_owned());
            let oldest = *ranges.first().ok_or(Error::Compacted)?.start();
            reader.get(target, oldest)?.map(|_| oldest).ok_or(Error::Compacted)?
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
        let Selection { revision, items, warnings, .. } = &mut self.selection;
        self.reader.state(*revision, keys, &mut |id, object| {
            match object {
                Ok(object) => {
                    let item = Item::new(&id, object, if id == *self.target { Role::Target } else { role });
                    items.entry(id).or_insert(item);
                }
                Err(error) if self.skip_unreadable => warnings.push(error.to_string()),
                Err(Error::Unreadable { id, cause }) => {
                    return Err(Error::Unreadable { id, cause: cause + ". --skip-unreadable recovers the rest" });
                }
                Err(error) => return Err(error),
            }
            Ok(())
        })
    }

    /// Returns the keys that are deleted with a namespace or a CRD.
    fn contents(&self) -> Keys {
        let target = self.target;
        match target.resource.as_str() {
            NAMESPACES => {
                let namespaced = self.resources.iter().filter(|resource| resource.is_namespaced);
                let resources = namespaced.map(|resource| resource.stored_as.as_str()).filter(|r| rules::is_state(r));
                self.reader.directories(resources.map(|resource| (resource, target.name.as_str())))
            }
            CRDS => self.reader.directories([(target.name.as_str(), "")]),
            _ => Keys::default(),
        }
    }

    /// Adds what the garbage collector has deleted after the selected objects.
    fn load_dependents(&mut self) -> Result<()> {
        let target = self.target;
        let Selection { revision, items, warnings, .. } = &mut self.selection;
        let known: BTreeSet<&str> = self.resources.iter().map(|resource| resource.stored_as.as_str()).collect();
        let candidates = self.reader.deletions(*revision, |id| {
            let is_in_reach = target.namespace.is_empty() || id.namespace == target.namespace;
            is_in_reach
                && known.contains(id.resource.as_str())
                && rules::is_state(&id.resource)
                && !items.contains_key(id)
        })?;
        let (mut by_owner, mut unreadable) = (HashMap::<String, Vec<(ObjectId, String)>>::new(), Vec::new());
        self.reader.state(*revision, &self.reader.keys(&candidates), &mut |id, object| {
            match object {
                Ok(object) => owner_uids(&object).for_each(|owner| {
                    by_owner.entry(owner.to_owned()).or_default().push((id.clone(), uid(&object).to_owned()));
                }),
                Err(error) => unreadable.push(error),
            }
            Ok(())
        })?;
        if let Some(error) = unreadable.first() {
            warnings.push(format!("{} deleted objects may have been dependents, but {error}", unreadable.len()));
        }
        let (mut owners, mut dependents) =
            (Vec::from_iter(items.values().map(|item| uid(&item.object).to_owned())), vec![]);
        while let Some(owner) = owners.pop() {
            for (id, uid) in by_owner.remove(&owner).unwrap_or_default() {
                dependents.push(id);
                owners.push(uid);
            }
        }
        self.load(&self.reader.keys(&dependents), Role::Content)
    }

    /// Adds namespaces, CRDs and owners, and theirs in turn.
    fn load_prerequisites(&mut self) -> Result<()> {
        let mut requested = BTreeSet::new();
        loop {
            let selected = &self.selection.items;
            let wanted = selected.iter().filter(|(_, item)| item.left_out.is_none() || item.role != Role::Content);
            let needed = wanted.flat_map(|(id, item)| {
                let namespace = (!id.namespace.is_empty()).then(|| ObjectId::of_namespace(&id.namespace));
                let crd = self.resources.is_custom(&id.resource).then(|| ObjectId::new(CRDS, "", &id.resource));
                let references = object_meta(&item.object).owner_references().iter();
                references
                    .filter_map(|reference| self.resources.owner(reference, &id.namespace))
                    .chain(namespace)
                    .chain(crd)
            });
            let missing =
                Vec::from_iter(needed.filter(|id| !selected.contains_key(id) && requested.insert(id.clone())));
            if missing.is_empty() {
                return Ok(());
            }
            self.load(&self.reader.keys(&missing), Role::Prerequisite)?;
        }
    }

    /// Replaces each terminating object with its version from before the deletion began, if the source has that. It
    /// has the finalizers that were removed since.
    fn rewind_terminating(&mut self) -> Result<()> {
        let Selection { revision, items, .. } = &mut self.selection;
        let keys = self.reader.keys(items.iter().filter(|(_, item)| is_terminating(&item.object)).map(|(id, _)| id));
        if keys.single.is_empty() {
            return Ok(());
        }
        self.reader.replay(&keys, &mut |version| {
            if let (Some(item), Some(object)) = (items.get_mut(&version.id), version.object)
                && version.revision <= *revision
                && !is_terminating(&object)
                && uid(&object) == uid(&item.object)
            {
                *item = Item::new(&version.id, object, item.role);
            }
            Ok(())
        })
    }
}

impl Item {
    fn new(id: &ObjectId, mut object: Value, role: Role) -> Self {
        let left_out = rules::reason_to_leave_out(id, &object, role == Role::Target);
        manifest::detach_claim(id, &mut object);
        if left_out.is_some() {
            let kept = json!({"uid": uid(&object), "ownerReferences": object_meta(&object).owner_references()});
            object = json!({"apiVersion": api_version(&object), "metadata": kept});
        }
        Self { role, object, left_out }
    }
}
