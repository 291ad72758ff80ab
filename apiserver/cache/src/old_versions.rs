//! Bounds the old versions that the rings and the snapshots of all resources keep.

use std::sync::atomic::Ordering;

use crate::inner::CacheInner;

/// A ring keeps this much of its events at any age, which spares the watchers of a quiet resource a new list.
const AGELESS_RING_BYTES: usize = 256 << 10;

impl CacheInner {
    /// Keeps the rings of all resources within their share of the memory.
    pub fn limit_recent_events(&self) {
        let memory = &self.context.memory;
        while memory.recent_events.bytes() > memory.shares().recent_events() {
            let resources = self.resources();
            let Some(largest) = resources.iter().max_by_key(|resource| resource.shared.hub.ring_bytes()) else {
                break;
            };
            let bytes = largest.shared.hub.ring_bytes();
            if bytes == 0 {
                break;
            }

            // Halving the largest ring leaves the events of quiet resources alone.
            largest.shared.hub.shrink_ring(bytes / 2);
        }
    }

    /// Releases the snapshots that have expired, and unused capacity. Each ring shrinks to [`AGELESS_RING_BYTES`], but
    /// keeps the events that have arrived since the previous call.
    pub fn release_old_versions(&self) {
        let previous_revision = self.aged_revision.swap(self.context.progress.revision(), Ordering::Relaxed);
        for resource in self.resources() {
            resource.shared.pins.release_expired();
            resource.shared.hub.shrink_ring_through(AGELESS_RING_BYTES, previous_revision);
            resource.shared.hub.release_compacted(self.context.progress.compacted());
            resource.contents().inspect(|contents| contents.shrink_index());
        }
    }
}
