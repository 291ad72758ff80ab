//! Watch fan-out for a resource: a ring of shared events, buckets of watchers, and a cursor per watcher.
//!
//! An event is added only to the buckets that it may match (by object, field, namespace, or all), so its cost depends
//! on the matching watchers. A watcher that falls behind the ring catches up from the store, and never delays others.

mod bucket;
mod cursor;
mod event;
mod hub;
mod index;
mod recent;
mod watcher;

pub(crate) use bucket::BucketKey;
pub(crate) use cursor::WatchSource;
pub(crate) use event::{Batch, Revisions};
pub use event::{ChunkLimits, Event, EventType};
pub(crate) use hub::Hub;
pub(crate) use recent::RecentEvents;
pub(crate) use watcher::{Batches, watch_selection};
pub use watcher::{Chunk, Format, JsonLines, Watcher};

use std::sync::Arc;

use crate::error::StoreError;
use crate::object::Object;

/// Where a watch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchStart {
    /// With an ADDED event for every current object, followed by changes.
    State,
    /// With the changes after this revision.
    After(u64),
}

/// The indexable part of a watch's selection. The default selects all objects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    pub namespace: Option<String>,
    pub name: Option<String>,
    /// A selectable field (its index in the resource) and the value that it must have.
    pub field: Option<(usize, String)>,
}

impl Scope {
    /// Returns the object's key, if the scope has only one.
    pub fn key(&self, namespaced: bool) -> Option<String> {
        let name = self.name.as_deref()?;
        Some(if namespaced { [self.namespace.as_deref()?, "/", name].concat() } else { name.to_owned() })
    }

    pub fn matches(&self, object: &Object) -> bool {
        self.namespace.as_deref().is_none_or(|namespace| namespace == object.namespace())
            && self.name.as_deref().is_none_or(|name| name == object.name())
            && self.field.as_ref().is_none_or(|(index, value)| value == object.field(*index))
    }
}

/// A predicate for selection beyond the [`Scope`].
pub type Filter = Arc<dyn Fn(&Object) -> bool + Send + Sync>;

/// Why a watch cannot begin or continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    /// The events after this revision were compacted. 410 Expired.
    #[error("revision {requested} is too old; the oldest is {oldest}")]
    Expired { requested: u64, oldest: u64 },
    /// The store no longer has changes that the watcher may have seen. 410 Expired.
    #[error("the store was rolled back, or is being restored")]
    HistoryLost,
    /// The cache has a gap in its events, or was dropped. The client can resume, and gets no ERROR event.
    #[error("the watch was closed")]
    Closed,
    #[error(transparent)]
    Store(#[from] StoreError),
}
