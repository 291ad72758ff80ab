//! Takes the readings of the memory, and applies the policy's rules to loads. A load can fill the memory between two
//! steps of the governor, so it measures the heap by itself.

use std::sync::atomic::Ordering;

use crate::inner::CacheInner;
use crate::memory::policy::{Readings, ResourceReadings};
use crate::resource::Resource;
use crate::unloads::UnloadCount;

impl CacheInner {
    /// Returns what the cache knows of the memory, and the resources that the readings describe.
    pub fn take_readings(&self) -> (Vec<Resource>, Readings) {
        let context = &self.context;
        let shares = context.memory.shares();
        let is_significant = |resource: &&Resource| resource.cached_bytes() > shares.significant_resource();
        let mut resources: Vec<_> = self.resources.read().values().filter(is_significant).cloned().collect();
        resources.retain(Resource::is_loaded);

        // An object that arrives during the measurement must explain the next one.
        let objects = context.memory.ledgers.lock().object_bytes;
        let readings = Readings {
            shares,
            objects,
            loading: context.memory.loading.bytes(),
            heap: context.memory.measure(),
            resources: resources.iter().map(Resource::take_readings).collect(),
            has_absent: context.unloads.has_absent(),
            is_closed: context.unloads.is_closed(),
            ..Readings::default()
        };
        (resources, readings)
    }

    fn choose(&self, rule: impl FnOnce(&Readings) -> Option<usize>) -> Option<Resource> {
        let (mut resources, readings) = self.take_readings();
        rule(&readings).map(|index| resources.swap_remove(index))
    }

    pub async fn evict_until_there_is_room(&self) {
        while let Some(resource) = self.choose(Readings::next_to_evict) {
            resource.evict().await;
        }
    }

    pub fn close_unless_room(&self) {
        if self.context.memory.is_exhausted() {
            self.choose(Readings::first_to_unload).inspect(Resource::unload);
        }
    }

    /// Makes room for a load that has not fit with `bytes`. If no resource is larger, that of the load is given up.
    pub fn make_room_for(&self, resource: &Resource, bytes: usize) {
        if resource.may_be_uncached() {
            return resource.start_uncached(resource.current_revision());
        }

        match self.choose(|readings| readings.largest(|other| other.weighted_bytes)) {
            // The load is weighted too, because CRDs and RBAC objects take several times their JSON.
            Some(largest) if largest.weighted_bytes(0) > Some(bytes * resource.weight()) => largest.unload(),
            _ => resource.unload(),
        }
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

    pub fn room_for_return(&self) -> usize {
        self.take_readings().1.room_for_return()
    }

    /// Returns whether a load that has read `bytes` of `resource` may go on. It may not if the resource would be the
    /// next to be evicted.
    pub fn has_room_to_load(&self, resource: &Resource, bytes: usize) -> bool {
        if !self.context.memory.is_significant(bytes) {
            return true;
        }

        let (_, readings) = self.take_readings();
        let is_largest = readings
            .resources
            .iter()
            .all(|other| !other.is_evictable || other.bytes <= bytes);
        let is_next = readings.is_tight() && is_largest && (resource.is_evictable() || resource.is_uncached());
        readings.heap <= readings.shares.heap_max() && !is_next
    }
}

impl Resource {
    fn take_readings(&self) -> ResourceReadings {
        ResourceReadings {
            bytes: self.cached_bytes(),
            weighted_bytes: self.weighted_bytes(0),
            freed_bytes: self.shared.freed_bytes.load(Ordering::Relaxed),
            is_evictable: self.is_evictable(),
            can_free_bodies: self.can_free_bodies(),
            has_readers: self.shared.pins.has_readers(),
        }
    }

    /// Returns what an unload would free, with the bytes that a load has read, or `None` if there is no unload.
    pub(crate) fn weighted_bytes(&self, loaded_bytes: usize) -> Option<usize> {
        self.may_be_unloaded()
            .then(|| (self.cached_bytes() + loaded_bytes) * self.weight())
    }
}
