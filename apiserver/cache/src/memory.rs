//! The rules by which a front-end stays within its memory and the store's quota. `docs/decisions/memory.md` has the
//! reasons.
//!
//! - [`policy`] turns readings of the heap into a level, the room for data, and actions.
//! - [`level`] has the response to each class of request at each level.
//! - [`reserve`] divides the last of the room among the namespaces.
//!
//! These three read no clock, atomic or lock. The [`Governor`](crate::Governor) takes the readings, performs the
//! actions, and publishes the rest in a [`MemoryBudget`].

pub mod level;
pub mod policy;
pub mod reserve;
mod shares;
#[cfg(test)]
mod tests;
mod totals;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Mutex, RwLock};

use level::Level;
use reserve::Ledgers;
pub use shares::MemoryShares;
pub(crate) use totals::{SharedLimit, Subtotal, Total};

/// What a cached object costs beyond its JSON (`docs/hardware.md`).
pub(crate) const OBJECT_OVERHEAD_BYTES: usize = 300;

/// The usage of the caches, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryUsage {
    /// As last measured.
    pub heap: usize,
    /// An estimate, which includes the objects that are being loaded.
    pub objects: usize,
    /// The old versions in the rings of all resources.
    pub recent_events: usize,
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
        self.objects
            .saturating_mul(OBJECT_OVERHEAD_BYTES as u64)
            .saturating_add(self.bytes)
    }
}

/// A resource does not fit into memory.
pub(crate) struct TooLarge;

/// Returns the size of the heap.
pub(crate) type HeapMeter = Box<dyn Fn() -> usize + Send + Sync>;

/// What requests know of the memory.
#[derive(Clone, Copy, Default)]
pub(crate) struct Published {
    pub shares: MemoryShares,
    pub level: Level,
    /// Whether an eviction can still make room.
    pub can_evict: bool,
}

/// The memory of one cache.
#[derive(Default)]
pub(crate) struct MemoryBudget {
    pub published: RwLock<Published>,
    pub ledgers: Mutex<Ledgers>,
    /// Without a meter, the estimates stand for the heap.
    pub meter: OnceLock<HeapMeter>,
    measured: AtomicUsize,
    pub objects: Total,
    /// The objects that loads have read, and their resources do not have yet.
    pub loading: Total,
    pub recent_events: Total,
    pub index_limit: SharedLimit,
}

impl MemoryBudget {
    pub fn shares(&self) -> MemoryShares {
        self.published.read().shares
    }

    pub fn set_shares(&self, shares: MemoryShares) {
        self.published.write().shares = shares;
        self.index_limit.set(shares.event_index());
    }

    /// Measures the heap, which is too slow for each request.
    pub fn measure(&self) -> usize {
        let bytes = match self.meter.get() {
            Some(meter) => meter(),
            None => self.objects.bytes() + self.loading.bytes() + self.recent_events.bytes(),
        };
        self.measured.store(bytes, Ordering::Relaxed);
        bytes
    }

    pub fn is_exhausted(&self) -> bool {
        self.measure() > self.shares().heap_max()
    }

    /// Returns whether a load that takes `bytes` so far may go on. To give up a small one would free nothing.
    pub fn has_room_for(&self, bytes: usize) -> bool {
        !self.is_significant(bytes) || !self.is_exhausted()
    }

    /// Returns whether it is worth freeing a resource or a load of this size.
    pub fn is_significant(&self, bytes: usize) -> bool {
        bytes > self.shares().significant_resource()
    }

    pub fn usage(&self) -> MemoryUsage {
        MemoryUsage {
            heap: self.measured.load(Ordering::Relaxed),
            objects: self.objects.bytes() + self.loading.bytes(),
            recent_events: self.recent_events.bytes(),
        }
    }
}
