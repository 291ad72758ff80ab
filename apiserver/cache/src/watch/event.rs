//! One change of one object, shared by all watchers, and batches of such changes.

use std::sync::{Arc, OnceLock};

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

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

/// The previous and new state of an object. At least one is set, and only the previous one may lack its body.
#[derive(Debug)]
pub struct Event {
    revision: u64,
    before: Option<Arc<Object>>,
    after: Option<Arc<Object>>,
    /// Whether the cache does not hold `after`.
    owns_after: bool,
    /// When the cache received the event, unless it was read again from the store.
    received: Option<Instant>,
    /// `before` at this event's revision, built for the first watcher that needs it.
    deleted: OnceLock<Arc<Object>>,
}

/// How much of an object a watcher needs to know to select it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Inspects {
    Key,
    /// Also its labels and selectable fields.
    Metadata,
    Body,
}

impl Event {
    pub(crate) fn new(revision: u64, before: Option<Arc<Object>>, after: Option<Arc<Object>>) -> Self {
        Event {
            revision,
            before,
            after,
            owns_after: false,
            received: None,
            deleted: OnceLock::new(),
        }
    }

    /// Sets whether the new version counts towards this event's memory.
    pub(crate) fn owning_after(self, owns_after: bool) -> Self {
        Event { owns_after, ..self }
    }

    pub(super) fn received_at(self, now: Instant) -> Self {
        Event { received: Some(now), ..self }
    }

    pub(super) fn received(&self) -> Option<Instant> {
        self.received
    }

    /// Whether a watcher must read this event from the store, because it may need the evicted previous version.
    pub(super) fn is_incomplete_for(&self, inspects: Inspects) -> bool {
        let Some(before) = self.before().filter(|before| !before.has_body()) else {
            return false;
        };

        match (self.after(), inspects) {
            (None, _) | (_, Inspects::Body) => true,
            // An object that is no longer selected is sent in its previous version.
            (Some(after), Inspects::Metadata) => !after.is_selected_like(before),
            (Some(_), Inspects::Key) => false,
        }
    }

    /// Whether the previous version could have had any labels and fields.
    pub(super) fn has_unknown_past(&self) -> bool {
        self.before().is_some_and(|before| before.is_unknown())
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
        let leaving = self
            .before
            .as_ref()
            .filter(|before| before.has_body() && (filtered || self.after.is_none()));

        // A filter inspects the previous version, and a DELETED event has a copy of it at this event's revision.
        let inspected = if filtered { leaving } else { None };
        self.after
            .iter()
            .chain(inspected)
            .chain(leaving.map(|before| self.last_state(before)))
    }

    /// Returns the object for a DELETED event: its last state, with this event's revision.
    fn last_state(&self, before: &Object) -> &Arc<Object> {
        self.deleted.get_or_init(|| Arc::new(before.at_revision(self.revision)))
    }

    /// Returns the size of the object that a watcher receives.
    pub(super) fn json_len(&self) -> usize {
        self.after().or(self.before()).map_or(0, |object| object.json_len())
    }

    /// Returns the approximate bytes that only this event keeps alive.
    pub(super) fn memory_bytes(&self) -> usize {
        // A deletion makes a second copy of the object under the new revision.
        let copies = if self.after.is_none() { 2 } else { 1 };
        let before = self.before().map_or(0, |object| object.memory_bytes() * copies);
        let after = match self.after() {
            Some(object) if self.owns_after => object.memory_bytes(),
            _ => 0,
        };
        size_of::<Self>() + before + after
    }
}

/// The revisions in `(after, up_to]`.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Revisions {
    pub after: u64,
    pub up_to: u64,
}

impl Revisions {
    /// Leaves out the revisions after `last`.
    pub fn until(self, last: u64) -> Self {
        Revisions { up_to: self.up_to.min(last), ..self }
    }
}

/// The next events of a bucket.
pub(crate) struct Batch {
    pub events: Vec<Arc<Event>>,
    /// The revision up to which they are complete.
    pub reached: u64,
    /// Allows the batch to be larger than a chunk.
    pub read_ahead: Option<OwnedSemaphorePermit>,
}

/// Size limits of a chunk. A chunk always takes at least one event.
#[derive(Clone, Copy, Debug)]
pub struct ChunkLimits {
    pub events: usize,
    pub bytes: usize,
}

impl Default for ChunkLimits {
    /// Large enough that framing and TLS cost little per event, small enough that a slow client holds little.
    fn default() -> Self {
        ChunkLimits { events: 256, bytes: 64 << 10 }
    }
}

/// Takes events up to the limits, and then the rest of the last revision, because the store cannot resume within one.
pub(super) fn whole_revisions<'e>(
    events: impl Iterator<Item = &'e Arc<Event>>,
    limits: ChunkLimits,
) -> Vec<Arc<Event>> {
    let mut taken = Vec::<Arc<Event>>::new();
    let mut bytes = 0;
    for event in events {
        bytes += event.json_len();
        let is_full = taken.len() >= limits.events || bytes > limits.bytes;
        if is_full && taken.last().is_some_and(|last| last.revision != event.revision) {
            break;
        }
        taken.push(event.clone());
    }
    taken
}
