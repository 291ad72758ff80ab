//! Keeps the caches within the memory budget. History goes first, then the largest resources are served from the store,
//! and finally those that must stay cached stop growing.

use std::sync::atomic::Ordering;

use kuorum_proto::v1::op::Op;

use crate::error::StoreError;
use crate::inner::StoreInner;
use crate::resource::{CachePolicy, Resource};
use crate::txn::Txn;

/// A write may add this much to an object that may not grow, so that statuses and deletion timestamps can be set.
const GROWTH_BYTES_MAX: usize = 4 << 10;
/// So much of a resource's history is kept at any age. It spares the watchers of a quiet resource a new list.
const AGELESS_HISTORY_BYTES: usize = 256 << 10;

impl StoreInner {
    /// Only the task that applies events may call this.
    pub fn enforce_budget(&self) {
        let memory = &self.context.memory;
        while memory.history.bytes() > memory.shares().history() {
            let hubs = self.resources().into_iter().map(|resource| (resource.shared.hub.ring_bytes(), resource));
            let Some((bytes, resource)) = hubs.filter(|(bytes, _)| *bytes > 0).max_by_key(|(bytes, _)| *bytes) else {
                break;
            };
            resource.shared.hub.shrink_ring(bytes / 2, u64::MAX);
        }
        while memory.objects.bytes() > memory.shares().objects()
            && let Some(largest) = self.evictable().into_iter().max_by_key(Resource::cached_bytes)
        {
            largest.evict();
        }
    }

    /// Returns the cached resources that could be served from the store, and are large enough to matter.
    pub fn evictable(&self) -> Vec<Resource> {
        let (mut resources, bytes_min) = (self.resources(), self.context.memory.shares().significant_resource());
        resources.retain(|resource| resource.policy() == CachePolicy::IfRoom && resource.is_cached());
        resources.retain(|resource| resource.cached_bytes() > bytes_min);
        resources
    }

    /// Returns whether a load that has read `bytes` of `resource` may go on. Larger resources are evicted to make room.
    pub fn has_room_to_load(&self, resource: &Resource, bytes: usize) -> bool {
        let (used, shares) = (self.context.memory.objects.bytes(), self.context.memory.shares());
        if used <= shares.objects() {
            return true;
        }
        let mut evictable = self.evictable().into_iter().map(|other| other.cached_bytes());
        match resource.policy() {
            CachePolicy::Always => used.saturating_sub(evictable.sum()) <= shares.loaded_objects(),
            _ => bytes <= shares.significant_resource() || evictable.any(|other| other > bytes),
        }
    }

    /// Releases the snapshots that have expired, and the history from before the previous call.
    pub fn release_old_versions(&self) {
        let aged = self.aged_revision.swap(self.context.progress.revision(), Ordering::Relaxed);
        for resource in self.resources() {
            resource.shared.pins.release_expired();
            resource.shared.hub.shrink_ring(AGELESS_HISTORY_BYTES, aged);
        }
    }

    /// Refuses a write that adds to caches which are nearly too large to load. All front-ends would fail at once.
    pub fn check_growth(&self, txn: &Txn) -> Result<(), StoreError> {
        let shares = self.context.memory.shares();
        let is_full = |bytes: usize| bytes > shares.growing_objects();
        // The total also counts a reload.
        if !is_full(self.context.memory.objects.bytes())
            || !is_full(self.resources().iter().map(Resource::cached_bytes).sum())
        {
            return Ok(());
        }
        for op in &txn.ops {
            let Some(Op::Put(put)) = &op.op else { continue };
            let Some(resource) = self.resource_for_key(&put.key) else { continue };
            let current = resource.relative_key(&put.key).and_then(|key| resource.get_key(key));
            let grows = current.is_none_or(|current| put.value.len() > current.json_len() + GROWTH_BYTES_MAX);
            if grows && resource.cached_bytes() > shares.significant_resource() {
                return Err(StoreError::NoMemory(resource.spec().prefix.clone()));
            }
        }
        Ok(())
    }
}
