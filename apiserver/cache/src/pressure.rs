//! Keeps the heap within the memory budget. The largest resources are evicted, and when nothing is left to evict, the
//! others stop growing.

use std::cmp::Reverse;
use std::sync::atomic::Ordering;

use kuorum_proto::v1::op::Op;

use crate::error::StoreError;
use crate::inner::StoreInner;
use crate::resource::Resource;
use crate::txn::Txn;

/// A write may add this much to an object that may not grow, so that its status can be set.
const STATUS_BYTES_MAX: usize = 4 << 10;
/// What a deletion adds to an object that has finalizers or a grace period.
const DELETION_BYTES_MAX: usize = 1 << 10;
/// A smaller resource is never evicted.
const EVICTED_BYTES_MIN: usize = 16 << 10;
/// So much of a resource's history is kept at any age. It spares the watchers of a quiet resource a new list.
const AGELESS_HISTORY_BYTES: usize = 256 << 10;

impl StoreInner {
    /// Keeps the history of all resources within its share.
    pub fn limit_history(&self) {
        let memory = &self.context.memory;
        while memory.history.bytes() > memory.shares().history() {
            let hubs = self
                .resources()
                .into_iter()
                .map(|resource| (resource.shared.hub.ring_bytes(), resource));
            let Some((bytes, resource)) = hubs.filter(|(bytes, _)| *bytes > 0).max_by_key(|(bytes, _)| *bytes) else {
                break;
            };
            // Halving the largest ring leaves the history of quiet resources alone.
            resource.shared.hub.shrink_ring(bytes / 2, u64::MAX);
        }
    }

    /// Evicts resources, the largest first, until the heap is small enough. A reload makes its own room, because it
    /// shares their bodies.
    pub async fn evict_until_there_is_room(&self) {
        let memory = &self.context.memory;
        let mut candidates = self.evictable();
        candidates.sort_by_cached_key(|resource| Reverse(resource.cached_bytes()));

        for resource in candidates {
            let heap = memory.measure();
            if heap <= memory.shares().heap_for_eviction() || self.reloading.try_lock().is_err() {
                return;
            }

            // The bodies that a list is sending are freed only if it is aborted, which is the last resort.
            if !resource.shared.pins.has_readers() || heap > memory.shares().heap_for_loads() {
                resource.evict().await;
            } else if !memory.is_full() {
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
        let memory = &self.context.memory;
        let bytes_min = if memory.is_full() {
            EVICTED_BYTES_MIN
        } else {
            memory.shares().significant_resource()
        };

        let resources = self.resources.read();
        let large = resources.values().filter(|resource| resource.cached_bytes() > bytes_min);
        large
            .filter(|resource| resource.is_cached() && resource.is_evictable())
            .cloned()
            .collect()
    }

    /// Reads the evicted bodies of those resources back that fit, the smallest first.
    pub async fn restore_what_fits(&self) {
        let mut evicted = self.resources();
        evicted.retain(Resource::is_evicted);
        evicted.sort_by_cached_key(Resource::evicted_bytes);

        for resource in evicted {
            if self.reloading.try_lock().is_err() || resource.evicted_bytes() >= self.room_for_return() {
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

        // The allocator rounds sizes up, and an object has an index of its JSON.
        let room = shares.heap_for_return().saturating_sub(heap) / 4 * 3;
        if heap <= shares.heap_for_eviction() {
            room.max(shares.significant_resource() / 2)
        } else {
            0
        }
    }

    /// Returns whether a load that has read `bytes` of `resource` may go on.
    pub fn has_room_to_load(&self, resource: &Resource, bytes: usize) -> bool {
        let shares = self.context.memory.shares();
        if bytes <= shares.significant_resource() {
            return true;
        }

        let heap = self.context.memory.measure();
        if heap <= shares.heap_for_eviction() {
            return true;
        }

        let is_optional = resource.is_evictable() || resource.is_uncached();
        let gives_way = is_optional && self.evictable().iter().all(|other| other.cached_bytes() <= bytes);
        !gives_way && heap <= shares.heap_for_loads()
    }

    /// Releases the snapshots that have expired, the history from before the previous call, and unused capacity.
    pub fn release_old_versions(&self) {
        let aged = self.aged_revision.swap(self.context.progress.revision(), Ordering::Relaxed);
        for resource in self.resources() {
            resource.shared.pins.release_expired();
            resource.shared.hub.shrink_ring(AGELESS_HISTORY_BYTES, aged);
            resource.shared.hub.release_compacted(self.context.progress.compacted());
            resource.shrink_index();
        }
    }

    /// Refuses a write that adds to caches which are nearly too large to load. All front-ends would fail at once.
    pub fn check_growth(&self, txn: &Txn) -> Result<(), StoreError> {
        let heap = self.context.memory.heap();
        let shares = self.context.memory.shares();
        if heap <= shares.heap_for_growth() {
            return Ok(());
        }

        let is_critical = heap > shares.heap_for_any_growth();
        if !is_critical && !self.evictable().is_empty() {
            return Ok(());
        }

        for op in &txn.ops {
            let Some(Op::Put(put)) = &op.op else { continue };
            let Some(resource) = self.resource_for_key(&put.key).filter(Resource::is_cached) else {
                continue;
            };

            let current = resource.relative_key(&put.key).and_then(|key| resource.peek_key(key));
            let is_terminating = current.as_ref().is_some_and(|current| current.deleting());
            let allowance = if is_critical && !is_terminating {
                DELETION_BYTES_MAX
            } else {
                STATUS_BYTES_MAX
            };
            let grows = current.is_none_or(|current| put.value.len() > current.json_len() + allowance);
            let is_large = resource.cached_bytes() > shares.significant_resource();
            if grows && (is_large || (is_critical && resource.cached_bytes() > EVICTED_BYTES_MIN)) {
                return Err(StoreError::NoMemory(resource.spec().prefix.clone()));
            }
        }
        Ok(())
    }
}
