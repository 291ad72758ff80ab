//! Keeps the heap within the memory budget. As it grows, the largest resources are evicted, then `growth` refuses writes,
//! and at last the largest resource is unloaded. [`crate::memory::MemoryShares`] has the thresholds.
//!
//! | a resource that is | has in memory | and is |
//! |---|---|---|
//! | evicted | its objects without their bodies, or nothing if it is *uncached* | fully served, partly from the store |
//! | unloaded | nothing | why the front-end is closed |
//!
//! To *compact* a resource is to copy its objects, which frees partly used pages. It is unrelated to the compaction of
//! the store's revisions.

use std::cmp::Reverse;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use crate::inner::{CacheInner, Excess};
use crate::resource::Resource;
use crate::unloads::UnloadCount;

/// How long the heap may be too large for another reason than new data. Aborted responses take two seconds to end.
const EXCESS_TIME_MAX: Duration = Duration::from_secs(3);
/// The same while a compaction can still free some of it, which takes long on a busy machine.
const COMPACTION_TIME_MAX: Duration = Duration::from_secs(15);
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

    /// Evicts resources, the largest first, until the heap is small enough.
    pub async fn evict_until_there_is_room(&self) {
        let memory = &self.context.memory;
        let mut candidates = self.evictable();
        candidates.sort_by_cached_key(|resource| Reverse(resource.cached_bytes()));

        for resource in candidates {
            let heap = memory.measure();
            if heap <= memory.shares().heap_for_eviction() {
                return;
            }

            // The bodies that a list is sending are freed only if it is aborted, which is the last resort.
            if !resource.shared.pins.has_readers() || heap > memory.shares().heap_when_full() {
                resource.evict().await;
            } else if !memory.room().is_short() {
                // There is time to wait for those lists. Only if memory is short does a smaller resource go instead.
                return;
            }
        }
    }

    pub async fn evict_all(&self) {
        for resource in self.resources() {
            if resource.cached_bytes() > 0 {
                resource.evict().await;
            }
        }
    }

    /// Returns the resources that are worth evicting.
    fn evictable(&self) -> Vec<Resource> {
        let mut resources = self.significant();
        resources.retain(Resource::is_evictable);
        resources
    }

    /// Returns the cached resources that take enough memory to be worth freeing it.
    fn significant(&self) -> Vec<Resource> {
        let bytes_min = self.context.memory.shares().significant_resource();
        let resources = self.resources.read();
        let large = resources.values().filter(|resource| resource.cached_bytes() > bytes_min);
        large.filter(|resource| resource.is_loaded()).cloned().collect()
    }

    pub async fn compact_all(&self) {
        for resource in self.significant() {
            resource.repack().await;
        }
    }

    pub async fn compact_what_is_due(&self) {
        for resource in self.due_for_compaction() {
            resource.repack().await;
        }
    }

    fn due_for_compaction(&self) -> Vec<Resource> {
        let is_urgent = self.is_about_to_close.load(Ordering::Relaxed);
        let mut resources = self.significant();
        resources.retain(|resource| resource.is_repacking_due(is_urgent));
        resources
    }

    /// Closes the front-end if the heap is too large even without the `request_bytes` that requests have reserved, and
    /// stays so or has grown by data. Before that, it aborts the responses that hold old versions.
    pub fn close_if_exhausted(&self, request_bytes: usize) {
        let memory = &self.context.memory;
        let shares = memory.shares();
        let heap = memory.heap_without_loads();
        if heap > shares.heap_max() {
            self.context.pins.abort_all();
        }

        let data_bytes = self.context.occupancy.cached_bytes();
        let mut excess = self.excess.lock();
        // Growth counts from the least data since the heap became full, or a deletion just before would hide it.
        let least_data_bytes = match excess.least_data_bytes {
            Some(least) if heap > shares.heap_when_full() => least.min(data_bytes),
            _ => data_bytes,
        };
        excess.least_data_bytes = Some(least_data_bytes);

        let is_exhausted = heap.saturating_sub(request_bytes) > shares.heap_max() && self.has_much_data();
        self.is_about_to_close.store(is_exhausted, Ordering::Relaxed);
        if !is_exhausted {
            excess.since = None;
            return;
        }

        // This front-end has long refused growth. A deletion adds little, so more than is left must have come through
        // another one, and will not stop. During a peak nothing is left, and a little proves nothing.
        let has_grown = data_bytes - least_data_bytes > shares.unused(heap).max(shares.reserve() / 2);
        let time_max = if self.due_for_compaction().is_empty() {
            EXCESS_TIME_MAX
        } else {
            COMPACTION_TIME_MAX
        };
        let has_lasted = excess.since.get_or_insert_with(Instant::now).elapsed() > time_max;
        if (has_grown || has_lasted) && self.unload_largest() {
            *excess = Excess::default();
        }
    }

    /// Otherwise something else fills the heap, such as connections. To close would then take the front-end out of
    /// service, and free little.
    fn has_much_data(&self) -> bool {
        let memory = &self.context.memory;
        memory.objects.bytes() >= memory.shares().transient() / 2
    }

    /// Unloads the largest resource, and returns whether it has done so.
    pub fn unload_largest(&self) -> bool {
        // An eviction, which keeps the resource in service, gets its chance first.
        let largest = self.largest().filter(|largest| !largest.can_free_bodies());
        largest.inspect(Resource::unload).is_some()
    }

    /// Makes room for a load that has not fit with `bytes`. If no resource is larger, that of the load is given up.
    pub fn make_room_for(&self, resource: &Resource, bytes: usize) {
        if resource.may_be_uncached() {
            return resource.start_uncached(resource.current_revision());
        }

        match self.largest() {
            // The load is weighted too, because CRDs and RBAC objects take several times their JSON.
            Some(largest) if largest.weighted_bytes(0) > bytes * resource.weight() => largest.unload(),
            _ if resource.may_be_unloaded() => resource.unload(),
            _ => {}
        }
    }

    fn largest(&self) -> Option<Resource> {
        first_to_unload(&self.significant(), |_| 0).cloned()
    }

    /// Opens a closed front-end if it has all resources, has lost none since `since`, and has a margin.
    pub fn open_if_room(&self, since: UnloadCount) {
        let memory = &self.context.memory;
        if self.next_deferred().is_none() && memory.measure() <= memory.shares().heap_when_full() {
            self.context.unloads.open(since);
        }
    }

    /// Reads the bodies of evicted resources back, the smallest resource first, as long as they fit.
    pub async fn restore_what_fits(&self) {
        let mut evicted = self.resources();
        evicted.retain(|resource| resource.contents().is_some() && resource.is_evicted());
        evicted.sort_by_cached_key(Resource::evicted_bytes);

        for resource in evicted {
            if resource.evicted_bytes() >= self.room_for_return() {
                return;
            }
            if let Err(error) = resource.restore_bodies().await {
                tracing::warn!(prefix = resource.spec().prefix, %error, "an evicted resource failed to load; retrying");
            }
        }
    }

    /// Returns the size below which an evicted resource can return without soon being evicted again.
    pub fn room_for_return(&self) -> usize {
        let heap = self.context.memory.measure();
        let shares = self.context.memory.shares();

        // The room that an unloaded resource has left is not free, because that resource must return first.
        if heap > shares.heap_for_eviction() || self.context.unloads.is_closed() {
            return 0;
        }

        // Objects take more than their JSON: the allocator rounds sizes up, and each has an index of its JSON.
        let room = shares.heap_for_return().saturating_sub(heap) / 4 * 3;
        // A small resource may return even without that room, because it is not worth evicting.
        room.max(shares.significant_resource() / 2)
    }

    /// Returns whether a load that has read `bytes` of `resource` may go on.
    pub fn has_room_to_load(&self, resource: &Resource, bytes: usize) -> bool {
        // The order matters: `has_room_for` measures the heap, and `is_next_to_evict` uses that measurement.
        self.context.memory.has_room_for(bytes) && !self.is_next_to_evict(resource, bytes)
    }

    /// Returns whether `resource` would be evicted first if it were cached with `bytes`. Loading it would be in vain.
    fn is_next_to_evict(&self, resource: &Resource, bytes: usize) -> bool {
        let memory = &self.context.memory;
        let is_memory_short = memory.heap() > memory.shares().heap_for_eviction();
        if !memory.is_significant(bytes) || !is_memory_short {
            return false;
        }

        let may_be_evicted = resource.is_evictable() || resource.is_uncached();
        may_be_evicted && self.evictable().iter().all(|other| other.cached_bytes() <= bytes)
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

/// Returns the resource that takes most, together with what a load has read of it.
pub(crate) fn first_to_unload(resources: &[Resource], loaded_bytes: impl Fn(&Resource) -> usize) -> Option<&Resource> {
    let candidates = resources.iter().filter(|resource| resource.may_be_unloaded());
    candidates.max_by_key(|resource| resource.weighted_bytes(loaded_bytes(resource)))
}

impl Resource {
    fn weighted_bytes(&self, loaded_bytes: usize) -> usize {
        (self.cached_bytes() + loaded_bytes) * self.weight()
    }
}
