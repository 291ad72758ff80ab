//! One change of one object, shared by all watchers.

use std::sync::{Arc, OnceLock};

use crate::object::Object;

/// The type of a watch event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EventType {
    Added,
    Modified,
    Deleted,
}

impl EventType {
    /// Returns the name used on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            EventType::Added => "ADDED",
            EventType::Modified => "MODIFIED",
            EventType::Deleted => "DELETED",
        }
    }
}

/// The previous and new state of an object. At least one is set.
#[derive(Debug)]
pub struct Event {
    /// Position in the resource's event sequence, used for eviction from buckets.
    pub(super) sequence: u64,
    revision: u64,
    before: Option<Arc<Object>>,
    after: Option<Arc<Object>>,
    /// `before` at this event's revision, built for the first watcher that needs it.
    deleted: OnceLock<Arc<Object>>,
}

impl Event {
    pub(crate) fn new(sequence: u64, revision: u64, before: Option<Arc<Object>>, after: Option<Arc<Object>>) -> Self {
        Event { sequence, revision, before, after, deleted: OnceLock::new() }
    }

    /// The store's revision that made the change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn before(&self) -> Option<&Arc<Object>> {
        self.before.as_ref()
    }

    pub fn after(&self) -> Option<&Arc<Object>> {
        self.after.as_ref()
    }

    /// Returns the event type and object for a watcher with the predicate `selects`. The object is the new version or,
    /// for DELETED, the last selected version at this event's revision.
    pub fn for_watcher(&self, selects: impl Fn(&Object) -> bool) -> Option<(EventType, &Arc<Object>)> {
        let before = self.before.as_ref().filter(|object| selects(object));
        let after = self.after.as_ref().filter(|object| selects(object));
        match (before, after) {
            (None, None) => None,
            (None, Some(object)) => Some((EventType::Added, object)),
            (Some(_), Some(object)) => Some((EventType::Modified, object)),
            (Some(object), None) => Some((EventType::Deleted, self.last_state(object))),
        }
    }

    /// Returns every object that [`Event::for_watcher`] may inspect or return. With `filtered`, a modified object can
    /// stop matching.
    pub(crate) fn objects(&self, filtered: bool) -> impl Iterator<Item = &Arc<Object>> {
        let leaving = self.before.as_ref().filter(|_| filtered || self.after.is_none());
        self.after.iter().chain(leaving.filter(|_| filtered)).chain(leaving.map(|before| self.last_state(before)))
    }

    /// Returns the object for a DELETED event: its last state, with this event's revision.
    fn last_state(&self, before: &Object) -> &Arc<Object> {
        self.deleted.get_or_init(|| Arc::new(before.at_revision(self.revision)))
    }

    /// Returns the approximate bytes of both versions, neither of which the cache shares if they come from the store.
    pub(crate) fn versions_bytes(&self) -> usize {
        self.before.iter().chain(&self.after).map(|object| object.memory_bytes()).sum()
    }

    /// Returns the approximate bytes that only this event keeps alive. The new version is excluded, because the cache
    /// usually holds it.
    pub(super) fn memory_bytes(&self) -> usize {
        // A deletion makes a second copy of the object under the new revision.
        let copies = if self.after.is_none() { 2 } else { 1 };
        size_of::<Self>() + self.before.as_ref().map_or(0, |object| object.memory_bytes() * copies)
    }
}
