//! Keeps the heap within the memory budget. As it grows, the largest resources are evicted, then writes are refused,
//! and at last the largest resource is unloaded. [`crate::memory::MemoryShares`] has the thresholds.
//!
//! | a resource that is | has in memory | and is |
//! |---|---|---|
//! | evicted | its objects without their bodies, or nothing if it is *uncached* | fully served, partly from the store |
//! | unloaded | nothing | without watches, and the front-end is not ready |
//!
//! To *compact* a resource is to copy its objects, which frees partly used pages. It is unrelated to the compaction of
//! the store's revisions.

use std::cmp::Reverse;
use std::sync::atomic::Ordering;

use crate::error::StoreError;
use crate::inner::StoreInner;
use crate::memory::Growth;
use crate::resource::Resource;

/// A ring keeps this much of its events at any age, which spares the watchers of a quiet resource a new list.
const AGELESS_RING_BYTES: usize = 256 << 10;

impl StoreInner {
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

    /// Evicts resources, the largest first, until the heap is small enough. During a reload this would free nothing,
    /// because the reload shares the cached bodies. It evicts them itself if it needs room.
    pub async fn evict_until_there_is_room(&self) {
        let memory = &self.context.memory;
        let mut candidates = self.evictable();
        candidates.sort_by_cached_key(|resource| Reverse(resource.cached_bytes()));

        for resource in candidates {
            let heap = memory.measure();
            if heap <= memory.shares().heap_for_eviction() || self.is_reloading() {
                return;
            }

            // The bodies that a list is sending are freed only if it is aborted, which is the last resort.
            if !resource.shared.pins.has_readers() || heap > memory.shares().heap_for(Growth::Essential) {
                resource.evict().await;
            } else if !memory.is_full() {
                // There is time to wait for those lists. Only if memory is full does a smaller resource go instead.
                return;
            }
        }
    }

    fn is_reloading(&self) -> bool {
        self.reloading.try_lock().is_err()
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
        large.filter(|resource| resource.is_cached()).cloned().collect()
    }

    pub async fn compact_all(&self) {
        for resource in self.significant() {
            resource.compact().await;
        }
    }

    pub async fn compact_what_is_due(&self) {
        for resource in self.significant().into_iter().filter(Resource::is_compaction_due) {
            resource.compact().await;
        }
    }

    /// Unloads the largest resource if the heap is too large, and returns whether it has done so.
    pub fn unload_if_exhausted(&self) -> bool {
        let memory = &self.context.memory;
        let shares = memory.shares();
        if memory.heap_without_loads() <= shares.heap_max() || self.is_reloading() {
            return false;
        }
        // If the objects are this small, something else fills the heap, such as connections. An unload would then take
        // the front-end out of service, and free little.
        if memory.objects.bytes() < shares.transient() / 2 {
            return false;
        }

        let candidates = self.significant().into_iter();
        let largest = candidates.max_by_key(Resource::cached_bytes);
        let Some(largest) = largest.filter(Resource::may_be_unloaded) else {
            return false;
        };
        // An eviction, which keeps the resource in service, gets its chance first.
        if largest.is_evictable() || largest.is_being_evicted() {
            return false;
        }

        largest.unload();
        true
    }

    /// Reads the bodies of evicted resources back, the smallest resource first, as long as they fit.
    pub async fn restore_what_fits(&self) {
        let mut evicted = self.resources();
        evicted.retain(|resource| resource.is_cached() && resource.is_evicted());
        evicted.sort_by_cached_key(Resource::evicted_bytes);

        for resource in evicted {
            if self.is_reloading() || resource.evicted_bytes() >= self.room_for_return() {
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
        if heap > shares.heap_for_eviction() || self.context.unloads.any() {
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
            resource.shrink_index();
        }
    }

    /// Refuses a write for which there is no memory. Every front-end would have to cache it, so all of them would come
    /// closer to an unload. A resource that can leave memory entirely, such as Events, is exempt.
    pub fn check_growth(&self, resource: &Resource, growth: Growth) -> Result<(), StoreError> {
        let memory = &self.context.memory;
        let shares = memory.shares();
        let heap = memory.heap_without_loads();
        // After an unload the heap is small, but only because it lacks data that belongs there.
        let is_full = heap > shares.heap_for(Growth::Large) || self.context.unloads.any();
        if !is_full || resource.may_be_uncached() {
            return Ok(());
        }

        let is_refused = match growth {
            _ if resource.is_unloaded() => true,
            Growth::Essential => heap > shares.heap_for(Growth::Essential),
            Growth::Large if self.is_first_to_stop(resource) => true,
            Growth::Large | Growth::Small => heap > shares.heap_for(Growth::Small),
        };
        if is_refused {
            return Err(StoreError::NoMemory(resource.spec().prefix.clone()));
        }
        Ok(())
    }

    /// Whether large writes to `resource` are refused as soon as memory is full. They are not if the resource is small,
    /// and so is not what fills the heap, or if an eviction is about to make room.
    fn is_first_to_stop(&self, resource: &Resource) -> bool {
        let is_large = self.context.memory.is_significant(resource.cached_bytes());
        is_large && (self.context.unloads.any() || self.evictable().is_empty())
    }
}
