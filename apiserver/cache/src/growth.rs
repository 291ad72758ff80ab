//! Refuses the writes for which there is no room. Every front-end has to cache what one of them accepts.

use std::sync::atomic::Ordering;

use crate::error::StoreError;
use crate::inner::StoreInner;
use crate::occupancy::{Limit, Refusal, Room};
use crate::resource::Resource;

/// An object takes at most about this many times its estimate, with its part of the controllers' indexes.
const ESTIMATE_FACTOR: usize = 2;

/// What a write adds to the data.
#[derive(Clone, Copy, Debug)]
pub struct Growth<'a> {
    /// Empty for a cluster-scoped object.
    pub namespace: &'a str,
    /// 0 for a write that only takes more memory.
    pub stored_bytes: usize,
    /// Whether the write may use the reserve, however much its namespace takes.
    pub is_essential: bool,
}

impl StoreInner {
    pub fn is_short(&self) -> bool {
        self.context.memory.room().is_short() || self.room(Limit::Quota).is_short() || self.context.unloads.is_closed()
    }

    fn room(&self, limit: Limit) -> Room {
        match limit {
            Limit::Memory => self.memory_room(),
            Limit::Quota => *self.context.quota.read(),
        }
    }

    /// The heap also holds requests, which come and go, and must not take the reserve from those whom it is for. So the
    /// reserve counts as used only as far as the objects have grown since it was last seen free.
    fn memory_room(&self) -> Room {
        let measured = self.context.memory.room();
        if !measured.is_short() {
            return measured;
        }

        let object_bytes = ESTIMATE_FACTOR * self.context.occupancy.cached_bytes();
        let unused = self.reserve_end.load(Ordering::Relaxed).saturating_sub(object_bytes);
        Room {
            free: unused.clamp(measured.free, measured.reserve - 1),
            ..measured
        }
    }

    /// Measures the heap, and notes how much of the reserve is free.
    pub fn measure_heap(&self) -> usize {
        let heap = self.context.memory.measure();
        let room = self.memory_room();
        let object_bytes = ESTIMATE_FACTOR * self.context.occupancy.cached_bytes();
        self.reserve_end
            .store(object_bytes + room.free.min(room.reserve), Ordering::Relaxed);
        heap
    }

    pub fn check_growth(&self, resource: &Resource, growth: Growth<'_>) -> Result<(), StoreError> {
        // Events can leave memory entirely, and the members keep them from filling the store.
        if resource.may_be_uncached() {
            return Ok(());
        }

        let prefix = &resource.spec().prefix;
        let check_share = |limit| {
            let occupancy = &self.context.occupancy;
            let checked = occupancy.check(limit, self.room(limit), prefix, growth.namespace, growth.stored_bytes);
            checked.map_err(StoreError::Refused)
        };

        // The heap of a closed front-end is small, but only because it lacks data that belongs there.
        let is_closed = self.context.unloads.is_closed();
        if is_closed && growth.is_essential {
            return Ok(());
        }
        let memory = self.memory_room();
        if is_closed || memory.free == 0 {
            return Err(match check_share(Limit::Memory) {
                Err(StoreError::Refused(refusal)) if refusal.bytes > memory.reserve => StoreError::Refused(refusal),
                _ => StoreError::NoMemory(prefix.clone()),
            });
        }
        if growth.is_essential {
            return Ok(());
        }

        if !self.is_about_to_shrink(resource) {
            check_share(Limit::Memory)?;
        }
        // A full store rejects the write itself, with the error that clients know from etcd.
        if growth.stored_bytes > 0 && self.room(Limit::Quota).free > 0 {
            check_share(Limit::Quota)?;
        }
        Ok(())
    }

    /// Whether an eviction will give back what writes to `resource` take of the reserve.
    fn is_about_to_shrink(&self, resource: &Resource) -> bool {
        let is_large = self.context.memory.is_significant(resource.cached_bytes());
        is_large && resource.can_free_bodies() && !resource.shared.pins.has_readers()
    }

    pub fn refusals(&self) -> Vec<Refusal> {
        let of_limit = |limit| self.context.occupancy.refusals(limit, self.room(limit));
        [Limit::Memory, Limit::Quota].into_iter().flat_map(of_limit).collect()
    }
}
