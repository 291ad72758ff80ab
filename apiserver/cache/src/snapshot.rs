//! Snapshots: all objects of one resource at one revision, immutable, taken in O(1).

use std::ops::Range;
use std::sync::Arc;

use crate::error::StoreError;
use crate::invariants::{Violation, check_account, check_not_newer, debit};
use crate::namespaces::Namespaces;
use crate::object::Object;
use crate::object_tree::ObjectTree;

/// Why a snapshot at the requested revision is unavailable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The revision was compacted. 410 Expired.
    #[error("revision {requested} has been compacted; the oldest is {oldest}")]
    Compacted { requested: u64, oldest: u64 },
    /// The revision has not happened, or not reached this front-end.
    #[error("revision {requested} is in the future; the current one is {current}")]
    Future { requested: u64, current: u64 },
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The published state of a resource: its objects and the revision of their last change.
#[derive(Clone, Default)]
pub(crate) struct ResourceState {
    pub objects: ObjectTree,
    /// Invariant: no object is newer. Only later events are applied, so an object's revision only grows.
    pub changed: u64,
    /// The size of the bodies that the objects lack. Invariant: it is the sum of their [`Object::evicted_bytes`].
    pub evicted_bytes: usize,
    /// Invariant: it is the sum of the objects' [`Object::json_len`].
    pub json_bytes: usize,
    /// Whether the store has further values, which cannot be read.
    pub omits_values: bool,
}

impl ResourceState {
    /// `objects` must be in key order.
    pub fn new(objects: Vec<Arc<Object>>, changed: u64) -> Self {
        let evicted_bytes = objects.iter().map(|object| object.evicted_bytes()).sum();
        let json_bytes = objects.iter().map(|object| object.json_len()).sum();
        ResourceState {
            objects: ObjectTree::from_sorted(objects),
            changed,
            evicted_bytes,
            json_bytes,
            omits_values: false,
        }
    }

    /// Returns the previous version.
    pub fn insert(&mut self, object: Arc<Object>) -> Option<Arc<Object>> {
        self.evicted_bytes += object.evicted_bytes();
        self.json_bytes += object.json_len();
        self.objects.insert(object).inspect(|before| self.release(before))
    }

    pub fn remove(&mut self, key: &str) -> Option<Arc<Object>> {
        self.objects.remove(key).inspect(|before| self.release(before))
    }

    fn release(&mut self, removed: &Object) {
        self.evicted_bytes = debit("evicted bodies", self.evicted_bytes, removed.evicted_bytes());
        self.json_bytes = debit("the objects' JSON", self.json_bytes, removed.json_len());
    }

    pub fn check_invariants(&self) -> Result<(), Violation> {
        let mut previous: Option<&str> = None;
        for object in self.objects.iter() {
            if previous.is_some_and(|previous| previous >= object.key()) {
                return Err(Violation::KeyOrder(object.key().to_owned()));
            }
            check_not_newer(object.revision(), self.changed)?;
            previous = Some(object.key());
        }

        let counted = self.objects.iter().map(|object| object.evicted_bytes()).sum();
        check_account("evicted bodies", self.evicted_bytes, counted)?;
        check_account("the objects' JSON", self.json_bytes, self.objects.iter().map(|object| object.json_len()).sum())
    }
}

/// All objects of a resource as they were at one revision. Cheap to clone; holds on to the objects.
#[derive(Clone)]
pub struct Snapshot {
    pub(crate) state: Arc<ResourceState>,
    pub(crate) revision: u64,
}

impl Snapshot {
    /// Builds a snapshot of just these objects, which are in key order.
    pub(crate) fn from_sorted(objects: Vec<Arc<Object>>, revision: u64) -> Self {
        // The objects' revisions do not show since when this state holds, because the last change may be a deletion.
        Snapshot {
            state: Arc::new(ResourceState::new(objects, revision)),
            revision,
        }
    }

    /// Whether [`Object::has_body`] holds for all objects.
    pub fn has_bodies(&self) -> bool {
        self.state.evicted_bytes == 0
    }

    /// Returns the snapshot's revision, which is the list's resourceVersion.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns a revision that stays the same only while the objects do.
    pub fn last_change(&self) -> u64 {
        self.state.changed
    }

    pub fn len(&self) -> usize {
        self.state.objects.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the size of all objects as JSON, whether or not their bodies are in memory.
    pub fn json_bytes(&self) -> usize {
        self.state.json_bytes
    }

    /// The object with this key (`<namespace>/<name>` or `<name>`).
    pub fn get(&self, key: &str) -> Option<&Arc<Object>> {
        self.state.objects.get(key)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<Object>> {
        self.state.objects.iter()
    }

    /// Returns a cursor over the objects of `namespaces` whose key is not less than `start`.
    pub fn cursor(&self, namespaces: Namespaces<'_>, start: &str) -> SnapshotCursor {
        self.cursor_in(&self.state.objects, namespaces, start)
    }

    /// Like [`Snapshot::cursor`], over a subset of the snapshot's objects.
    pub(crate) fn cursor_in(&self, objects: &ObjectTree, namespaces: Namespaces<'_>, start: &str) -> SnapshotCursor {
        let (first, end) = match namespaces {
            Namespaces::All => (0, objects.len()),
            // '0' is the character after '/'.
            Namespaces::Only(name) => (objects.rank(&format!("{name}/")), objects.rank(&format!("{name}0"))),
        };
        self.cursor_for_ranks(objects, first.max(objects.rank(start))..end)
    }

    /// Returns a cursor over the object with this key, which is empty if there is none.
    pub fn cursor_for_key(&self, key: &str) -> SnapshotCursor {
        let rank = self.state.objects.rank(key);
        self.cursor_for_ranks(&self.state.objects, rank..rank + usize::from(self.get(key).is_some()))
    }

    fn cursor_for_ranks(&self, objects: &ObjectTree, ranks: Range<usize>) -> SnapshotCursor {
        SnapshotCursor {
            snapshot: self.clone(),
            objects: objects.clone(),
            ranks,
            leaf: ObjectTree::default(),
            leaf_rank: 0,
        }
    }
}

/// A cursor over a range of a snapshot. It keeps the snapshot alive and copies no objects.
#[derive(Clone)]
pub struct SnapshotCursor {
    snapshot: Snapshot,
    /// The snapshot's objects, or the subset that an index has selected.
    objects: ObjectTree,
    ranks: Range<usize>,
    /// The leaf of the last object returned. `leaf_rank` is the rank of that leaf's first object.
    leaf: ObjectTree,
    leaf_rank: usize,
}

impl SnapshotCursor {
    /// The next object, borrowed from the snapshot.
    #[inline]
    pub fn next_object(&mut self) -> Option<&Arc<Object>> {
        let rank = self.ranks.next()?;
        if rank >= self.leaf_rank + self.leaf.len() {
            let (leaf, within) = self.objects.leaf(rank);
            self.leaf = leaf.clone();
            self.leaf_rank = rank - within;
        }
        self.leaf.at(rank - self.leaf_rank)
    }

    /// Passes the next objects, and returns the wanted ones. It stops after `bytes_max` of their JSON, and soon enough
    /// that the caller can yield.
    pub(crate) fn next_batch(&mut self, bytes_max: usize, is_wanted: impl Fn(&Object) -> bool) -> Vec<Arc<Object>> {
        const EXAMINED_MAX: usize = 512;

        let mut batch = Vec::new();
        let mut bytes = 0;
        for _ in 0..EXAMINED_MAX {
            let Some(object) = self.next_object() else { break };
            if is_wanted(object) {
                bytes += object.json_len();
                batch.push(object.clone());
            }
            if bytes >= bytes_max {
                break;
            }
        }
        batch
    }

    /// Returns the last object of the range.
    pub fn last(&self) -> Option<&Arc<Object>> {
        self.objects.at(self.ranks.clone().next_back()?)
    }

    /// How many objects are left.
    pub fn remaining(&self) -> usize {
        self.ranks.len()
    }

    /// Returns the size of the remaining objects in JSON. Beyond `exact_max`, it is extrapolated.
    pub fn json_bytes(&self, exact_max: usize) -> usize {
        let mut cursor = self.clone();
        let mut bytes = 0;
        let mut objects = 0;
        while bytes <= exact_max {
            let Some(object) = cursor.next_object() else { return bytes };
            bytes += object.json_len();
            objects += 1;
        }
        bytes + bytes / objects * cursor.remaining()
    }

    /// Limits the cursor to the next `count` objects, and returns how many were cut off.
    pub fn truncate(&mut self, count: usize) -> usize {
        let cut = self.remaining().saturating_sub(count);
        self.ranks.end -= cut;
        cut
    }

    /// Returns a cursor that keeps only the remaining objects alive, unless they have more JSON than `bytes_max`.
    pub(crate) fn detached(&self, mut bytes_max: usize) -> Option<Self> {
        let mut rest = self.clone();
        let mut objects = Vec::new();
        while let Some(object) = rest.next_object() {
            bytes_max = bytes_max.checked_sub(object.json_len())?;
            objects.push(object.clone());
        }
        Some(Snapshot::from_sorted(objects, self.snapshot.revision).cursor(Namespaces::All, ""))
    }

    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }
}
