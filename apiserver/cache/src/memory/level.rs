//! How short memory is, and what that means for a request.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    #[default]
    Free,
    /// What can be read or built again is dropped.
    Tight,
    /// Nothing that lasts may be added.
    Overfull,
    /// The heap is too large even without what requests have reserved.
    Exhausted,
    /// The data does not fit, and a resource is unloaded.
    Closed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// Probes and diagnostics.
    Vital,
    /// Heartbeats and leader elections.
    Lease,
    /// What an administrator needs to make room.
    Repair,
    Ordinary,
    /// An ordinary user's watch, or a write that adds data. To delay it would not help, because it keeps its memory.
    Lasting,
    /// A watch of an ordinary user who already has [its share](super::MemoryShares::client).
    Excess,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Treatment {
    Serve,
    /// The request waits briefly. Small ones reserve nothing, but many at once take megabytes.
    Pause,
    /// The client gets 429, and tries again.
    Reject,
    /// The client is to use another front-end, as if this one were down.
    SendAway,
}

impl Level {
    pub fn treatment(self, class: Class) -> Treatment {
        use Class::{Excess, Lasting, Lease, Ordinary, Repair, Vital};
        use Level::{Closed, Exhausted, Free, Overfull, Tight};

        match (self, class) {
            (Free, _) | (_, Vital) | (Closed, Repair) => Treatment::Serve,
            (Closed, _) => Treatment::SendAway,
            (_, Excess) | (Overfull | Exhausted, Lasting) => Treatment::Reject,
            (Exhausted, Repair | Ordinary) => Treatment::Pause,
            (Tight | Overfull, _) | (Exhausted, Lease) => Treatment::Serve,
        }
    }
}
