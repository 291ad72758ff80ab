//! Snapshots: all objects of one resource at one revision, immutable, taken in O(1).

use std::ops::Range;
use std::sync::Arc;

use crate::error::StoreError;
use crate::object::Object;
use crate::ordered::Ordered;

/// Why there is no snapshot of the wanted revision.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The revision was compacted. 410 Expired.
    #[error("revision {wanted} has been compacted; the oldest is {oldest}")]
    Compacted { wanted: u64, oldest: u64 },
    /// The revision has not happened, or not reached this front-end.
    #[error("revision {wanted} is in the future; the current one is {current}")]
    Future { wanted: u64, current: u64 },
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// What the applier publishes: the objects and the revision at which they last changed.
#[derive(Clone, Default)]
pub(crate) struct State {
    pub objects: Ordered,
    pub changed: u64,
}

/// All objects of a resource as they were at one revision. Cheap to clone; holds on to the objects.
#[derive(Clone)]
pub struct Snapshot {
    pub(crate) state: Arc<State>,
    pub(crate) revision: u64,
}

impl Snapshot {
    /// The store's revision that this is the state of: the list's resourceVersion.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn len(&self) -> usize {
        self.state.objects.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The object with this key (`<namespace>/<name>` or `<name>`).
    pub fn get(&self, key: &str) -> Option<&Arc<Object>> {
        self.state.objects.get(key)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<Object>> {
        self.state.objects.iter()
    }

    /// The objects of a namespace (empty: of all) whose key is not less than `start` (empty: from the first).
    pub fn walk(&self, namespace: &str, start: &str) -> Walk {
        let objects = &self.state.objects;
        let (first, end) = match namespace {
            "" => (0, objects.len()),
            // '0' is the character behind '/'.
            _ => (objects.rank(&format!("{namespace}/")), objects.rank(&format!("{namespace}0"))),
        };
        self.walk_ranks(first.max(objects.rank(start))..end)
    }

    /// The one object with this key, if there is one.
    pub fn walk_one(&self, key: &str) -> Walk {
        let rank = self.state.objects.rank(key);
        self.walk_ranks(rank..rank + usize::from(self.get(key).is_some()))
    }

    fn walk_ranks(&self, ranks: Range<usize>) -> Walk {
        Walk { snapshot: self.clone(), ranks, leaf: Ordered::default(), leaf_rank: 0 }
    }
}

/// A walk over a part of a snapshot, which it keeps alive. Copies nothing.
#[derive(Clone)]
pub struct Walk {
    snapshot: Snapshot,
    ranks: Range<usize>,
    /// Where the last object was, and the rank at which that leaf begins.
    leaf: Ordered,
    leaf_rank: usize,
}

impl Walk {
    /// The next object, borrowed from the snapshot.
    pub fn next_object(&mut self) -> Option<&Arc<Object>> {
        let rank = self.ranks.next()?;
        if rank >= self.leaf_rank + self.leaf.len() {
            let (leaf, within) = self.snapshot.state.objects.leaf(rank);
            (self.leaf, self.leaf_rank) = (leaf.clone(), rank - within);
        }
        self.leaf.at(rank - self.leaf_rank)
    }

    /// The object that the walk ends with.
    pub fn last(&self) -> Option<&Arc<Object>> {
        self.snapshot.state.objects.at(self.ranks.clone().next_back()?)
    }

    /// How many objects are left.
    pub fn remaining(&self) -> usize {
        self.ranks.len()
    }

    /// Ends the walk behind the next `count` objects; returns how many were cut off.
    pub fn truncate(&mut self, count: usize) -> usize {
        let cut = self.remaining().saturating_sub(count);
        self.ranks.end -= cut;
        cut
    }

    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }
}
