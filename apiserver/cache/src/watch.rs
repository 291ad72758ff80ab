//! Watch fan-out for a resource: a ring of shared events, buckets of watchers, and a cursor per watcher.
//!
//! An event is added only to the buckets that it may match (by object, field, shard, label, namespace, or all), so its cost
//! depends on the matching watchers. A watcher that falls behind the ring catches up from the store, and never delays
//! others.
//!
//! The `hub` appends each `event` to the ring in `recent`, and to each matching `bucket`. A `watcher` takes events
//! through its `cursor`, applies its `selection`, and encodes them. A cursor that is behind its bucket asks the `index`
//! which revisions concern it, and reads only those.

mod bucket;
mod cursor;
mod event;
mod hub;
mod index;
mod recent;
mod selection;
mod shards;
mod sizes;
mod watcher;

pub(crate) use bucket::BucketKey;
pub(crate) use cursor::WatchSource;
pub(crate) use event::{Batch, Revisions};
pub use event::{ChunkLimits, Event, EventType};
pub(crate) use hub::Hub;
pub(crate) use recent::RecentEvents;
pub(crate) use selection::Selection;
pub use selection::{Filter, Scope};
pub use sizes::{EventSizes, SizeClass};
pub(crate) use watcher::{Batches, Initial};
pub use watcher::{Chunk, Format, JsonLines, Watcher};

use crate::error::StoreError;

/// Where a watch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchStart {
    /// With an ADDED event for every current object, followed by changes.
    State,
    /// With the changes after this revision.
    After(u64),
}

/// Why a watch cannot begin or continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    /// The events after this revision were compacted. 410 Expired.
    #[error("revision {requested} is too old; the oldest is {oldest}")]
    Expired { requested: u64, oldest: u64 },
    /// The store no longer has changes that the watcher may have seen. 410 Expired.
    #[error("the store was rolled back, or is being restored")]
    HistoryLost,
    /// The watch has had all events up to the end of its resource, or of its schema. The client gets no ERROR event.
    #[error("the watch has had its last event")]
    Finished,
    /// The cache has a gap in its events, or was unloaded. The client can resume, and gets no ERROR event.
    #[error("the watch was closed")]
    Closed,
    #[error(transparent)]
    Store(#[from] StoreError),
}
