//! The objects of a cached resource, with the indexes that find them by key and by node.

use std::borrow::Borrow;
use std::collections::HashSet;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::RwLock;

use crate::node_index::NodeIndex;
use crate::object::{Field, Object};
use crate::observer::Change;
use crate::snapshot::ResourceState;
use crate::transform::{Unreadable, UnreadableSet};

/// Events change it in place. A load makes a new one, and an unload drops it, so it never lacks an object.
pub(crate) struct Contents {
    /// Written inside the write locks of both indexes.
    pub state: ArcSwap<ResourceState>,
    /// Finds an object without a search in the tree. Invariant: it has exactly the objects of `state`.
    pub(super) index: RwLock<HashSet<ByKey>>,
    /// Invariant: it agrees with `state`.
    pub(super) nodes: RwLock<NodeIndex>,
    pub unreadable: UnreadableSet,
    /// The revision of the load.
    pub loaded_at: u64,
}

impl Contents {
    /// `objects` must be in strict key order.
    pub(super) fn new(fields: &[Field], objects: &[Arc<Object>], unreadable: Vec<Unreadable>, revision: u64) -> Self {
        let state = ResourceState {
            omits_values: !unreadable.is_empty(),
            ..ResourceState::new(objects.to_vec(), revision)
        };
        Contents {
            index: RwLock::new(objects.iter().cloned().map(ByKey).collect()),
            nodes: RwLock::new(NodeIndex::new(fields, objects)),
            state: ArcSwap::from_pointee(state),
            unreadable: UnreadableSet::new(unreadable),
            loaded_at: revision,
        }
    }

    /// Returns the object under `key`, or else the unreadable value that is in its place.
    pub(super) fn find(&self, key: &str) -> Option<Result<Arc<Object>, Unreadable>> {
        // The lock is held for both reads, so that a value which becomes readable cannot slip between them.
        let index = self.index.read();
        match index.get(key) {
            Some(ByKey(object)) => Some(Ok(object.clone())),
            None => self.unreadable.get(key).map(Err),
        }
    }

    /// Takes on a new state, with the changes that have led to it.
    pub(super) fn swap(&self, state: Arc<ResourceState>, changes: &[Change]) {
        let mut index = self.index.write();
        let mut nodes = self.nodes.write();
        for change in changes {
            nodes.update(change.before.as_ref(), change.after.as_ref());
            match (&change.before, &change.after) {
                (_, Some(object)) => drop(index.replace(ByKey(object.clone()))),
                (Some(object), None) => drop(index.remove(object.key())),
                (None, None) => {}
            }
        }

        // Swap inside the lock, so that a get never returns a newer object than a subsequent list.
        self.state.store(state);
    }

    /// Frees the capacity that the resource needed when it was much larger.
    pub fn shrink_index(&self) {
        let mut index = self.index.write();
        let objects = index.len();
        index.shrink_to(4 * objects);
    }
}

/// An object that hashes and compares as its key.
pub(super) struct ByKey(pub Arc<Object>);

impl Borrow<str> for ByKey {
    fn borrow(&self) -> &str {
        self.0.key()
    }
}

impl Hash for ByKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.key().hash(state);
    }
}

impl PartialEq for ByKey {
    fn eq(&self, other: &Self) -> bool {
        self.0.key() == other.0.key()
    }
}

impl Eq for ByKey {}
