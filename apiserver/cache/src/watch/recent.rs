//! What a front-end remembers of a resource's events: the newest in a ring, and many more in an index.

use std::collections::VecDeque;
use std::sync::Arc;

use super::bucket::BucketKey;
use super::event::{Batch, ChunkLimits, Event, Revisions, whole_revisions};
use super::index::EventIndex;
use crate::invariants::{Violation, check_account, check_event_order, debit};
use crate::memory::SharedLimit;

/// Maximum events in a resource's ring: enough for a client to reconnect, and for a slow watcher to catch up after a
/// burst. Older events are read from the store.
const RING_EVENTS_MAX: usize = 16_384;
/// Maximum bytes held only by the ring (old object versions). All rings together have a budget as well.
const RING_BYTES_MAX: usize = 8 << 20;

pub(crate) struct RecentEvents {
    /// Invariant: the revisions are greater than `horizon`, and never decrease.
    ring: VecDeque<Arc<Event>>,
    /// Invariant: it is the sum of the ring's [`Event::memory_bytes`].
    ring_bytes: usize,
    /// Every event with a greater revision is in the ring.
    horizon: u64,
    /// Covers the ring, too.
    index: EventIndex,
}

/// Where the next events of a late watcher are.
pub(crate) enum Missed {
    InRing(Batch),
    InStore(Revisions),
    /// They are in the store, and [`RecentEvents::prepend`] could add these revisions to the index.
    Unindexed(Revisions),
}

impl RecentEvents {
    /// Begins after `revision`.
    pub fn new(node_field: Option<usize>, index_limit: SharedLimit, revision: u64) -> Self {
        let index = EventIndex::new(node_field, index_limit, revision);
        RecentEvents {
            ring: VecDeque::new(),
            ring_bytes: 0,
            horizon: revision,
            index,
        }
    }

    pub fn horizon(&self) -> u64 {
        self.horizon
    }

    /// Returns the revision after which there are no events yet.
    pub fn newest(&self) -> u64 {
        self.ring.back().map_or(self.horizon, |event| event.revision())
    }

    pub fn push(&mut self, event: Arc<Event>) {
        self.index.push(&event);
        if event.revision() > self.horizon {
            self.ring_bytes += event.memory_bytes();
            self.ring.push_back(event);
        }
    }

    /// Frees the index of the events up to `compacted`, as far as they have left the ring.
    pub fn release_compacted(&mut self, compacted: u64) {
        self.index.release(compacted.min(self.horizon));
    }

    pub fn ring_bytes(&self) -> usize {
        self.ring_bytes
    }

    pub fn check_invariants(&self) -> Result<(), Violation> {
        check_event_order(self.ring.iter().map(|event| event.revision()), self.horizon)?;

        let counted = self.ring.iter().map(|event| event.memory_bytes()).sum();
        check_account("recent events", self.ring_bytes, counted)
    }

    /// Records an event that could not be decoded. Only watchers that pass its revision will fail.
    pub fn push_unreadable(&mut self, revision: u64) {
        self.index.push_unreadable(revision);
        self.ring = VecDeque::new();
        self.ring_bytes = 0;
        self.horizon = revision;
    }

    /// Drops the oldest events beyond the ring's limits.
    pub fn trim(&mut self, trimmed: impl FnMut(&Event)) {
        self.trim_beyond(RING_BYTES_MAX, u64::MAX, trimmed);
    }

    /// Drops the oldest events until the ring has at most `bytes`, but none after the revision `up_to`.
    pub fn shrink(&mut self, bytes: usize, up_to: u64, trimmed: impl FnMut(&Event)) {
        self.trim_beyond(bytes, up_to, trimmed);
        self.ring.shrink_to(2 * self.ring.len());
    }

    fn trim_beyond(&mut self, bytes: usize, up_to: u64, mut trimmed: impl FnMut(&Event)) {
        while let Some(event) = self.ring.front()
            && event.revision() <= up_to
        {
            let is_over_limit = self.ring.len() > RING_EVENTS_MAX || self.ring_bytes > bytes;
            // A watch cannot resume within a revision, so the events of one revision leave the ring together.
            let is_rest_of_revision = event.revision() == self.horizon;
            if !is_over_limit && !is_rest_of_revision {
                break;
            }

            self.ring_bytes = debit("recent events", self.ring_bytes, event.memory_bytes());
            self.horizon = event.revision();
            trimmed(event);
            self.ring.pop_front();
        }
    }

    /// Adds `older`, which has the events up to `up_to`, as far as there is room and no gap in between.
    pub fn prepend(&mut self, mut older: RecentEvents, up_to: u64) {
        self.index.prepend(older.index, up_to);
        if self.horizon == up_to {
            older.ring.append(&mut self.ring);
            self.ring = older.ring;
            self.horizon = older.horizon;
            self.ring_bytes += older.ring_bytes;
            // This trims only events of `older`, which are in no bucket.
            self.trim(|_| {});
        }
    }

    /// Returns the revisions after `after` that the index lacks, unless it has no room for them.
    pub fn unindexed(&self, after: u64) -> Option<Revisions> {
        let up_to = self.index.horizon();
        (after < up_to && !self.index.is_full()).then_some(Revisions { after, up_to })
    }

    /// Finds the first events of `bucket` in `range`. The work is bounded, because the caller holds the hub's lock.
    pub fn missed(&self, bucket: &BucketKey, range: Revisions) -> Missed {
        if range.after < self.index.horizon() {
            let range = range.until(self.index.horizon());
            return if self.index.is_full() {
                Missed::InStore(range)
            } else {
                Missed::Unindexed(range)
            };
        }

        let run = self.index.next_run(bucket, range);
        if run.after < run.up_to.min(self.horizon) {
            return Missed::InStore(run.until(self.horizon));
        }

        let mut events = whole_revisions(self.in_ring(run), ChunkLimits::default());
        let reached = events.last().map_or(run.up_to, |event| event.revision());
        events.retain(|event| bucket.matches(event));
        Missed::InRing(Batch { events, reached, read_ahead: None })
    }

    /// Returns those events of `range` that are in the ring.
    pub fn in_ring(&self, range: Revisions) -> impl Iterator<Item = &Arc<Event>> {
        let first = self.ring.partition_point(|event| event.revision() <= range.after);
        self.ring
            .range(first..)
            .take_while(move |event| event.revision() <= range.up_to)
    }
}
