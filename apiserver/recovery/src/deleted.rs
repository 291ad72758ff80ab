//! Lists what was deleted and has not returned, in groups that one recovery each brings back.
//!
//! A group names only what a recovery has to be told. What returns with a namespace, a CRD or an owner is omitted, and
//! so is what a recovery leaves out.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::RangeInclusive;

use kuorum_schema::Value;

use crate::error::{Error, Result};
use crate::helm::{self, is_departing};
use crate::metadata::{owner_uids, uid};
use crate::object_id::{NAMESPACES, ObjectId};
use crate::reader::{Reader, Version};
use crate::selection::Role;
use crate::{manifest, rules};

/// A longer pause between two deletions begins a new group. Helm and kubectl delete several objects a second.
const PAUSE_MAX_MS: u64 = 10_000;
/// How far the list reaches back from the last change in the history, unless the operator gives a time.
const DEFAULT_SPAN_MS: u64 = 3_600_000;

/// The deletions in a history.
pub struct Deleted {
    /// The oldest first.
    pub groups: Vec<Group>,
    /// Why objects that were deleted are in no group.
    pub unreadable: Vec<Error>,
}

/// Objects that were deleted together.
#[derive(Debug)]
pub struct Group {
    /// The namespace that the objects are, are in, or have their Helm release in. Empty for any other.
    pub namespace: String,
    /// When the first deletion began, if that is known.
    pub time_ms: Option<u64>,
    /// The revision before that, at which all objects existed. It is unknown if the history lacks it.
    pub revision: Option<u64>,
    pub objects: BTreeSet<ObjectId>,
    last_time_ms: u64,
}

/// A revision, with its Unix time or 0.
#[derive(Clone, Copy, Default)]
struct Point {
    revision: u64,
    time_ms: u64,
}

/// What the history shows of the last object that had a name.
#[derive(Default)]
struct Fate {
    /// The revision of its creation or its last edit. From there on, it would return as it was deleted.
    edited: u64,
    /// A hash of what a recovery takes from its last version, which tells an edit from a write of the status.
    content: u64,
    /// The beginning of its deletion.
    deletion: Option<Point>,
    uid: String,
    owners: Vec<String>,
    release_namespace: String,
    is_left_out: bool,
    unreadable: Option<String>,
}

/// An object that a recovery has to be told about.
struct Root<'a> {
    id: &'a ObjectId,
    fate: &'a Fate,
    deletion: Point,
    /// The last edit of this object, or of one that returns with it.
    edited: u64,
}

/// Lists the objects that are gone or terminating, and were last changed at the Unix time `since_ms` or later.
pub fn deleted(reader: &Reader, namespace: Option<&str>, since_ms: Option<u64>) -> Result<Deleted> {
    let mut fates = BTreeMap::<ObjectId, Fate>::new();
    reader.replay(&reader.keys(&candidates(reader, since_ms)?), &mut |version| {
        fates.entry(version.id.clone()).or_default().record(&version);
        Ok(())
    })?;

    let ranges = reader.source.ranges()?;
    let mut deleted = Deleted { groups: Vec::new(), unreadable: Vec::new() };
    let is_wanted = |id: &ObjectId, fate: &Fate| namespace.is_none_or(|namespace| namespace == fate.namespace(id));
    for root in roots(&fates).iter().filter(|root| is_wanted(root.id, root.fate)) {
        deleted.add(root, &ranges);
    }

    // A recovery stops at an object that it has no keys for, even one that it is not told about.
    let gone = fates.iter().filter(|(id, fate)| fate.deletion.is_some() && is_wanted(id, fate));
    let unreadable =
        gone.filter_map(|(id, fate)| Some(Error::Unreadable { id: id.clone(), cause: fate.unreadable.clone()? }));
    deleted.unreadable.extend(unreadable);
    Ok(deleted)
}

/// Returns the objects that have changed since a time, and are gone or departing at the end of the history.
fn candidates(reader: &Reader, since_ms: Option<u64>) -> Result<BTreeSet<ObjectId>> {
    let is_listed =
        |id: &ObjectId| rules::is_state(&id.resource) && (!id.namespace.is_empty() || rules::is_installed(id));
    let changes = reader.last_changes(is_listed)?;
    let last_ms = changes.values().copied().max().unwrap_or(0);
    let since_ms = since_ms.unwrap_or(last_ms.saturating_sub(DEFAULT_SPAN_MS));
    let recent = changes.into_iter().filter(|(_, time_ms)| *time_ms == 0 || *time_ms >= since_ms);
    let mut candidates = BTreeSet::from_iter(recent.map(|(id, _)| id));

    let end = *reader.source.ranges()?.last().ok_or(Error::Compacted)?.end();
    let keys = reader.keys(&candidates);
    reader.state(end, &keys, &mut |id, object| {
        if !object.is_ok_and(|object| is_departing(&object)) {
            candidates.remove(&id);
        }
        Ok(())
    })?;
    Ok(candidates)
}

impl Fate {
    fn record(&mut self, version: &Version) {
        let point = Point { revision: version.revision, time_ms: version.time_ms };
        match &version.object {
            Some(object) if !is_departing(object) => {
                let comparable = manifest::comparable(&version.id, object, false).to_string();
                let content = BuildHasherDefault::<DefaultHasher>::new().hash_one(comparable);
                let is_edit = version.is_create || content != self.content;
                *self = Self {
                    edited: if is_edit { version.revision } else { self.edited },
                    content,
                    unreadable: version.unreadable.clone(),
                    ..Self::of(&version.id, object)
                };
            }
            // The deletion began before the history does, or the version before it is unreadable.
            Some(object) if self.uid.is_empty() => {
                *self = Self { deletion: Some(point), ..Self::of(&version.id, object) };
            }
            _ => drop(self.deletion.get_or_insert(point)),
        }
    }

    fn of(id: &ObjectId, object: &Value) -> Self {
        Self {
            uid: uid(object).to_owned(),
            owners: owner_uids(object).map(str::to_owned).collect(),
            release_namespace: helm::release_namespace(object).to_owned(),
            is_left_out: rules::reason_to_leave_out(id, object, Role::Content).is_some(),
            ..Self::default()
        }
    }

    /// See [`Group::namespace`].
    fn namespace<'a>(&'a self, id: &'a ObjectId) -> &'a str {
        if id.resource == NAMESPACES {
            &id.name
        } else if id.namespace.is_empty() {
            &self.release_namespace
        } else {
            &id.namespace
        }
    }
}

/// Returns the roots in the order of their deletions.
fn roots(fates: &BTreeMap<ObjectId, Fate>) -> Vec<Root<'_>> {
    let by_uid: HashMap<&str, &ObjectId> = fates.iter().map(|(id, fate)| (fate.uid.as_str(), id)).collect();
    let mut gone = Vec::from_iter(fates.iter().filter_map(|(id, fate)| Some((id, fate, fate.deletion?))));
    gone.sort_by_key(|(_, _, deletion)| deletion.revision);

    // An object is deleted after its causes, so in reverse each has heard of all that returns with it.
    let mut contents_edited = BTreeMap::<ObjectId, u64>::new();
    let mut roots = Vec::new();
    for (id, fate, deletion) in gone.into_iter().rev() {
        let own = if fate.is_left_out { 0 } else { fate.edited };
        let edited = contents_edited.remove(id).unwrap_or(0).max(own);

        let owners = fate.owners.iter().filter_map(|owner| by_uid.get(owner.as_str()));
        let mut causes = Vec::from_iter(owners.map(|&id| id.clone()).chain(id.containers()));
        let deletion_of = |cause: &ObjectId| fates.get(cause)?.deletion;
        causes.retain(|cause| deletion_of(cause).is_some_and(|earlier| earlier.revision < deletion.revision));

        if causes.is_empty() && !fate.is_left_out && fate.unreadable.is_none() {
            roots.push(Root { id, fate, deletion, edited });
        }
        for cause in causes {
            let latest = contents_edited.entry(cause).or_default();
            *latest = edited.max(*latest);
        }
    }
    roots.reverse();
    roots
}

impl Deleted {
    /// Adds an object to the last group of its namespace, or else to a new one.
    fn add(&mut self, root: &Root<'_>, ranges: &[RangeInclusive<u64>]) {
        let &Root { id, fate, deletion, .. } = root;
        let namespace = fate.namespace(id);
        let time_ms = Some(deletion.time_ms).filter(|time_ms| *time_ms != 0);
        let before = deletion.revision.saturating_sub(1);
        let is_known = ranges.iter().any(|range| range.contains(&before));
        match self.groups.iter_mut().rfind(|group| group.namespace == namespace) {
            Some(group) if is_known && group.takes(root) => {
                group.objects.insert(id.clone());
                group.last_time_ms = deletion.time_ms;
            }
            _ => self.groups.push(Group {
                namespace: namespace.to_owned(),
                time_ms,
                revision: is_known.then_some(before),
                objects: [id.clone()].into(),
                last_time_ms: deletion.time_ms,
            }),
        }
    }
}

impl Group {
    /// Returns whether an object was deleted with the others, and would return from their revision as it was last.
    fn takes(&self, root: &Root<'_>) -> bool {
        let is_close = self.time_ms.is_some() && root.deletion.time_ms.abs_diff(self.last_time_ms) <= PAUSE_MAX_MS;
        is_close && self.revision.is_some_and(|revision| root.edited <= revision)
    }
}
