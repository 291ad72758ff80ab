//! How a front-end's memory limit is divided.

const MIB: usize = 1 << 20;
const BUSY_BYTES: usize = 2 * MIB;

/// The parts of the memory that a front-end has for data. `docs/limits.md` lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryShares {
    /// The heap of a front-end without data, in bytes.
    base: usize,
    /// The bytes beyond `base`, of which all shares are fractions.
    data: usize,
}

impl Default for MemoryShares {
    /// Returns shares without a limit.
    fn default() -> Self {
        MemoryShares::of(usize::MAX)
    }
}

impl MemoryShares {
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

    /// The last bytes below [`MemoryShares::heap_when_full`], of which each namespace gets only a part.
    pub fn reserve(self) -> usize {
        self.data / 10
    }

    /// With a larger heap, nothing that lasts may be added.
    pub(crate) fn heap_when_overfull(self) -> usize {
        self.heap_max() - self.reserve() / 2
    }

    /// If the data needs a larger heap, the front-end closes.
    pub fn heap_max(self) -> usize {
        self.heap_at(28)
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

    /// A smaller resource is neither evicted nor unloaded, because that would free little.
    pub(crate) fn significant_resource(self) -> usize {
        self.objects() / 256
    }

    /// The most for each kind of memory that is only held for a while, or can be rebuilt. Each has a lower limit of its
    /// own on a large machine.
    pub fn transient(self) -> usize {
        self.data / 8
    }

    /// The watches and connections of one user may take this much while memory is tight.
    pub fn client(self) -> usize {
        self.data / 16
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
    pub(crate) fn event_index(self) -> usize {
        self.data / 32
    }

    /// The old object versions in the rings of all resources.
    pub fn recent_events(self) -> usize {
        (self.data / 32).min(48 * MIB)
    }
}
