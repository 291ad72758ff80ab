//! Refuses the writes for which there is no room. Every front-end has to cache what one of them accepts.

use std::sync::atomic::Ordering;

use crate::error::StoreError;
use crate::inner::{CacheInner, ReserveMark};
use crate::reserve::{Limit, Refusal, Room};
use crate::resource::Resource;

/// What a write adds to the data.
#[derive(Clone, Copy, Debug)]
pub struct Growth<'a> {
    /// Empty for a cluster-scoped object.
    pub namespace: &'a str,
    pub is_create: bool,
    /// 0 for a write that only takes more memory.
    pub stored_bytes: usize,
    /// Whether the write may use the reserve, however much its namespace takes.
    pub is_essential: bool,
}

impl CacheInner {
    pub fn is_short(&self) -> bool {
        let unloads = &self.context.unloads;
        self.context.memory.room().is_short()
            || self.context.quota.read().is_short()
            || unloads.is_closed()
            || (self.was_short_before_reload.load(Ordering::Relaxed) && unloads.has_absent())
    }

    /// Returns the room in the unit of the occupants' sizes.
    fn room(&self, limit: Limit) -> Room {
        if limit == Limit::Quota {
            return *self.context.quota.read();
        }

        let Room { free, reserve } = self.memory_room();
        let factor = self.heap_per_estimate();
        Room {
            free: (free as f64 / factor) as usize,
            reserve: (reserve as f64 / factor).ceil() as usize,
        }
    }

    /// Estimates miss the indexes, which for some objects are many times as large as they are.
    fn heap_per_estimate(&self) -> f64 {
        let memory = &self.context.memory;
        let heap = memory.shares().above_base(memory.heap_without_loads());
        (heap as f64 / self.context.occupancy.cached_bytes().max(1) as f64).max(1.0)
    }

    /// The heap also holds requests, which come and go, and must not take the reserve from those whom it is for. So the
    /// reserve counts as used only as far as the objects have grown since it was last seen free.
    fn memory_room(&self) -> Room {
        let measured = self.context.memory.room();
        if !measured.is_short() {
            return measured;
        }

        let mark = *self.reserve_mark.lock();
        let grown = self.context.occupancy.cached_bytes() as f64 - mark.object_bytes as f64;
        let unused = (mark.free as f64 - grown * self.heap_per_estimate()) as usize;
        Room {
            // The estimate may only add to the measured room, and must not end the shortage.
            free: unused.clamp(measured.free, measured.reserve - 1),
            ..measured
        }
    }

    /// Measures the heap, and notes how much of the reserve is free.
    pub fn measure_heap(&self) -> usize {
        let heap = self.context.memory.measure();
        let room = self.memory_room();
        let object_bytes = self.context.occupancy.cached_bytes();
        *self.reserve_mark.lock() = ReserveMark { free: room.free.min(room.reserve), object_bytes };
        heap
    }

    pub fn check_growth(&self, resource: &Resource, growth: Growth<'_>) -> Result<(), StoreError> {
        // Events can leave memory entirely, and the members keep them from filling the store.
        if resource.may_be_uncached() {
            return Ok(());
        }

        let prefix = &resource.spec().prefix;
        let no_memory = || StoreError::NoMemory(prefix.clone());
        // The heap and the occupants' sizes say nothing while the largest data is missing.
        if self.context.unloads.is_closed() {
            return if growth.is_essential { Ok(()) } else { Err(no_memory()) };
        }
        // Until all resources are loaded, the room looks larger than it is, and the largest namespace is unknown.
        if !growth.is_essential
            && let Some(missing) = self.next_deferred()
        {
            return Err(missing.not_loaded().into());
        }

        let check_share = |limit, room: Room| {
            let checked = self
                .context
                .occupancy
                .check(limit, room, prefix, growth.namespace, growth.stored_bytes);
            // If nothing is left, a small namespace is not to blame.
            checked.or_else(|refusal| match refusal {
                _ if room.free == 0 && refusal.bytes <= room.reserve => Ok(()),
                refusal => Err(StoreError::Refused(refusal)),
            })
        };

        let memory_room = self.room(Limit::Memory);
        if !growth.is_essential && !self.is_about_to_shrink(resource) {
            check_share(Limit::Memory, memory_room)?;
        }
        // Essential writes may use the reserve, but the rest of the heap is for requests and deletions.
        if memory_room.free == 0 {
            // Writes can outrun an eviction. Clients retry a 429, but would give up after a 507.
            return Err(if self.is_about_to_shrink(resource) {
                StoreError::HeapFull("this front-end's memory is full until it has evicted objects")
            } else {
                no_memory()
            });
        }
        if growth.is_essential {
            return Ok(());
        }

        // Either requests fill the heap, which passes, or objects that take much more than their estimate.
        if self.context.memory.is_overfull() {
            return Err(StoreError::HeapFull("this front-end's memory is full"));
        }
        // A full store rejects a create itself, with the error that clients know from etcd.
        let quota_room = self.room(Limit::Quota);
        let is_left_to_store = growth.is_create && quota_room.free == 0;
        if growth.stored_bytes > 0 && !is_left_to_store {
            check_share(Limit::Quota, quota_room)?;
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
