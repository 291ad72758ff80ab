//! A front-end's memory budget: how its limit is divided, and how much is in use.
//!
//! The size of the heap decides whether memory is short. Estimates only choose what to drop.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;

use crate::object::Object;
use crate::reserve::Room;

const MIB: usize = 1 << 20;
const BUSY_BYTES: usize = 2 * MIB;
/// What a cached object costs beyond its JSON (`docs/hardware.md`).
pub(crate) const OBJECT_OVERHEAD_BYTES: usize = 300;

/// The parts of the memory that a front-end has for data. `docs/limits.md` lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryShares {
    /// The heap of a front-end without data, in bytes.
    base: usize,
    /// The bytes beyond `base`, of which all shares are fractions.
    data: usize,
}

impl MemoryShares {
    pub const UNLIMITED: MemoryShares = MemoryShares::of(usize::MAX);

    pub const fn of(data: usize) -> Self {
        MemoryShares { base: 0, data }
    }

    pub fn with_base(self, base: usize) -> Self {
        MemoryShares { base, ..self }
    }

    /// Objects of this size normally stay in memory.
    pub fn objects(self) -> usize {
        self.data / 2
    }

    /// What has been dropped returns if the heap then stays below this.
    pub fn heap_for_return(self) -> usize {
        self.heap_for_data(14)
    }

    /// With a larger heap, the largest resources are evicted, and what can be rebuilt is dropped.
    pub fn heap_for_eviction(self) -> usize {
        self.heap_for_data(18)
    }

    /// The objects may grow until the heap would be this large without requests. With a larger heap, a closed front-end
    /// stays closed. The rest is for requests, and for what a deletion adds: its timestamp, and the collectors' work.
    pub fn heap_when_full(self) -> usize {
        self.heap_for_data(23)
    }

    /// The last bytes below [`MemoryShares::heap_when_full`], which those who take the most may not use.
    pub fn reserve(self) -> usize {
        self.data / 10
    }

    /// With a heap that stays larger, the front-end closes.
    pub fn heap_max(self) -> usize {
        self.heap_at(28)
    }

    pub(crate) fn above_base(self, heap: usize) -> usize {
        heap.saturating_sub(self.base)
    }

    /// Like [`MemoryShares::heap_at`], less what a busy front-end needs for its threads' caches and
    /// its small requests, however little data it has.
    fn heap_for_data(self, thirty_seconds: usize) -> usize {
        self.heap_at(thirty_seconds) - self.base.min(BUSY_BYTES)
    }

    /// Returns the size of the heap when so many 32nds of the memory for data are in use.
    fn heap_at(self, thirty_seconds: usize) -> usize {
        self.base + self.data / 32 * thirty_seconds
    }

    /// A smaller resource is evicted or kept from growing only as a last resort, because that frees little.
    pub(crate) fn significant_resource(self) -> usize {
        self.objects() / 256
    }

    /// The most for each kind of memory that is only held for a while, or can be rebuilt. Each has a lower limit of its
    /// own on a large machine.
    pub fn transient(self) -> usize {
        self.data / 8
    }

    /// Returns a quarter of the pool for requests, which is what the heap leaves free. Lists, decoded bodies and pinned
    /// versions get a quarter each, and uploads and stalled responses share the last.
    pub fn pool_quarter(self, heap: usize) -> usize {
        self.transient().min(self.heap_max().saturating_sub(heap) / 4)
    }

    /// Returns what is left before the process exceeds its limit.
    pub fn unused(self, heap: usize) -> usize {
        self.heap_at(32).saturating_sub(heap)
    }

    /// The index of one resource's events.
    fn event_index(self) -> usize {
        self.data / 32
    }

    /// The old object versions in the rings of all resources.
    pub fn recent_events(self) -> usize {
        (self.data / 32).min(48 * MIB)
    }
}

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

pub(crate) fn cached_bytes<'a>(objects: impl Iterator<Item = &'a Arc<Object>>) -> usize {
    objects.map(|object| object.own_bytes() + OBJECT_OVERHEAD_BYTES).sum()
}

/// A resource does not fit into memory.
pub(crate) struct TooLarge;

/// Returns the bytes that the allocator has handed out.
pub(crate) type HeapMeter = Box<dyn Fn() -> usize + Send + Sync>;

/// The budget of one store.
pub(crate) struct MemoryBudget {
    shares: RwLock<MemoryShares>,
    /// Without a meter, the estimates stand for the heap.
    pub meter: OnceLock<HeapMeter>,
    measured: AtomicUsize,
    /// What events have added since. A fast writer could otherwise take the reserve between two measurements.
    grown: AtomicUsize,
    pub objects: Total,
    /// The objects that loads have read, and their resources do not have yet.
    pub loading: Total,
    pub recent_events: Total,
    pub index_limit: SharedLimit,
}

impl Default for MemoryBudget {
    fn default() -> Self {
        MemoryBudget {
            shares: RwLock::new(MemoryShares::UNLIMITED),
            meter: OnceLock::new(),
            measured: AtomicUsize::new(0),
            grown: AtomicUsize::new(0),
            objects: Total::default(),
            loading: Total::default(),
            recent_events: Total::default(),
            index_limit: SharedLimit::default(),
        }
    }
}

impl MemoryBudget {
    pub fn shares(&self) -> MemoryShares {
        *self.shares.read()
    }

    pub fn set_shares(&self, shares: MemoryShares) {
        *self.shares.write() = shares;
        self.index_limit.set(shares.event_index());
    }

    /// Measures the heap. That is too slow for each request, so requests use [`MemoryBudget::heap`].
    pub fn measure(&self) -> usize {
        // Growth is reset first, so that an event during the measurement is counted twice rather than lost.
        self.grown.store(0, Ordering::Relaxed);
        let bytes = match self.meter.get() {
            Some(meter) => meter(),
            None => self.objects.bytes() + self.loading.bytes() + self.recent_events.bytes(),
        };
        self.measured.store(bytes, Ordering::Relaxed);
        bytes
    }

    pub fn record_growth(&self, bytes: usize) {
        self.grown.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns the last result of [`MemoryBudget::measure`], with the growth since.
    pub fn heap(&self) -> usize {
        self.measured.load(Ordering::Relaxed) + self.grown.load(Ordering::Relaxed)
    }

    /// Returns the heap without the loads in progress, which give up by themselves if they do not fit.
    pub fn heap_without_loads(&self) -> usize {
        self.heap().saturating_sub(self.loading.bytes())
    }

    /// Returns what is left for data.
    pub fn room(&self) -> Room {
        let shares = self.shares();
        let free = shares.heap_when_full().saturating_sub(self.heap_without_loads());
        Room { free, reserve: shares.reserve() }
    }

    /// Whether the heap has less than half a reserve left before it is too large. Nothing that lasts may then be added, by anyone.
    pub fn is_overfull(&self) -> bool {
        let shares = self.shares();
        self.heap_without_loads() > shares.heap_max() - shares.reserve() / 2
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
            heap: self.heap(),
            objects: self.objects.bytes() + self.loading.bytes(),
            recent_events: self.recent_events.bytes(),
        }
    }
}

/// A limit that follows the shares. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct SharedLimit(Arc<AtomicUsize>);

impl SharedLimit {
    pub fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub fn set(&self, bytes: usize) {
        self.0.store(bytes, Ordering::Relaxed);
    }
}

/// The sum of some [`Subtotal`]s. It cannot go below zero, because each takes back only what it has added.
#[derive(Clone, Default)]
pub(crate) struct Total(Arc<AtomicUsize>);

impl Total {
    pub fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub fn subtotal(&self) -> Subtotal {
        Subtotal { total: self.clone(), bytes: AtomicUsize::new(0) }
    }
}

/// One holder's part of a [`Total`], until it is dropped.
pub(crate) struct Subtotal {
    total: Total,
    bytes: AtomicUsize,
}

impl Subtotal {
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub fn set(&self, bytes: usize) {
        let before = self.bytes.swap(bytes, Ordering::Relaxed);
        if before != bytes {
            // Adding the wrapped difference subtracts, if the subtotal has shrunk.
            self.total.0.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        }
    }
}

impl Drop for Subtotal {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_total_follows_its_subtotals() {
        let total = Total::default();
        let first = total.subtotal();
        let second = total.subtotal();
        first.set(10);
        second.set(5);
        first.set(3);
        assert_eq!(total.bytes(), 8);

        drop(second);
        assert_eq!(total.bytes(), 3);
    }
}
