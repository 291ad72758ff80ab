//! How much of a resource a front-end keeps in memory. `docs/decisions/memory.md` has the reasons.

/// Whether the objects of a resource are kept in memory as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CachePolicy {
    /// For a resource whose readers need bodies without waiting.
    Always,
    IfRoom(Evictable),
    Never(Evictable),
}

/// What an evicted resource leaves to the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evictable {
    /// Snapshots, indexes and observers still have every object, without its body.
    Bodies,
    /// Snapshots are empty. Only for a resource on which no observer depends.
    Everything,
}

impl CachePolicy {
    pub(crate) fn evictable(self) -> Option<Evictable> {
        match self {
            CachePolicy::Always => None,
            CachePolicy::IfRoom(part) | CachePolicy::Never(part) => Some(part),
        }
    }
}
