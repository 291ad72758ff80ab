//! A front-end's memory budget: how its limit is divided, and what the caches hold of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::object::Object;

const MIB: usize = 1 << 20;
/// What a cached object costs beyond its JSON (`docs/performance.md`).
pub(crate) const OBJECT_OVERHEAD_BYTES: usize = 300;

/// The parts of the memory that a front-end has for data. `docs/limits.md` lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryShares(usize);

impl MemoryShares {
    pub const UNLIMITED: MemoryShares = MemoryShares(usize::MAX);

    pub fn of(bytes: usize) -> Self {
        MemoryShares(bytes)
    }

    /// Beyond this, the largest resources are served from the store.
    pub fn objects(self) -> usize {
        self.0 / 2
    }

    /// Beyond this, the resources that must stay cached may not grow.
    pub fn growing_objects(self) -> usize {
        self.0 / 4 * 3
    }

    /// Beyond this, the objects cannot be loaded.
    pub fn loaded_objects(self) -> usize {
        self.0 / 8 * 7
    }

    /// A smaller resource is neither evicted nor kept from growing, because that would free too little.
    pub(crate) fn significant_resource(self) -> usize {
        self.objects() / 256
    }

    /// The limit for each kind of memory that is only held for a while, or can be rebuilt. Each has a lower one of its
    /// own on a large machine.
    pub fn transient(self) -> usize {
        self.0 / 8
    }

    /// The old object versions in the rings of all resources.
    pub fn history(self) -> usize {
        (self.0 / 32).min(48 * MIB)
    }
}

/// The usage of the caches, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryUsage {
    /// Includes the objects that are being loaded.
    pub objects: usize,
    pub history: usize,
}

/// The number and the size of stored objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DataSize {
    pub objects: u64,
    pub bytes: u64,
}

impl DataSize {
    /// Returns the memory that these objects would take in the cache.
    pub fn cached_bytes(self) -> u64 {
        self.objects.saturating_mul(OBJECT_OVERHEAD_BYTES as u64).saturating_add(self.bytes)
    }
}

pub(crate) fn cached_bytes<'a>(objects: impl Iterator<Item = &'a Arc<Object>>) -> usize {
    objects.map(|object| object.json_len() + OBJECT_OVERHEAD_BYTES).sum()
}

/// The budget of one store.
pub(crate) struct MemoryBudget {
    limit: AtomicUsize,
    pub objects: Total,
    pub history: Total,
}

impl Default for MemoryBudget {
    fn default() -> Self {
        let (objects, history) = Default::default();
        MemoryBudget { limit: AtomicUsize::new(MemoryShares::UNLIMITED.0), objects, history }
    }
}

impl MemoryBudget {
    pub fn shares(&self) -> MemoryShares {
        MemoryShares(self.limit.load(Ordering::Relaxed))
    }

    pub fn set_shares(&self, shares: MemoryShares) {
        self.limit.store(shares.0, Ordering::Relaxed);
    }

    pub fn usage(&self) -> MemoryUsage {
        MemoryUsage { objects: self.objects.bytes(), history: self.history.bytes() }
    }
}

/// The sum of some [`Charge`]s.
#[derive(Clone, Default)]
pub(crate) struct Total(Arc<AtomicUsize>);

impl Total {
    pub fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub fn charge(&self) -> Charge {
        Charge { total: self.clone(), bytes: AtomicUsize::new(0) }
    }
}

/// One holder's part of a [`Total`], until it is dropped.
pub(crate) struct Charge {
    total: Total,
    bytes: AtomicUsize,
}

impl Charge {
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub fn set(&self, bytes: usize) {
        let before = self.bytes.swap(bytes, Ordering::Relaxed);
        if before != bytes {
            self.total.0.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_total_follows_its_charges() {
        let total = Total::default();
        let (first, second) = (total.charge(), total.charge());
        first.set(10);
        second.set(5);
        first.set(3);
        assert_eq!(total.bytes(), 8);
        drop(second);
        assert_eq!(total.bytes(), 3);
    }
}
