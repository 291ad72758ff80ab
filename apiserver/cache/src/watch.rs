//! Watch fan-out for a resource: a ring of shared events, buckets of watchers, and a cursor per watcher.
//!
//! An event is added only to the buckets that it may match (by object, field, namespace, or all), so its cost depends
//! on the matching watchers. A watcher that falls behind the ring expires and never delays others.

mod bucket;
mod event;
mod hub;
mod past;
mod watcher;

pub(crate) use bucket::BucketKey;
pub use event::{Event, EventType};
pub(crate) use hub::Hub;
pub(crate) use past::Lookup;
pub use watcher::{Chunk, ChunkLimits, Format, JsonLines, WatchEnd, Watcher};
pub(crate) use watcher::{WatchSource, watch_selection};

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
    pub fn matches(&self, object: &Object) -> bool {
        self.namespace.as_deref().is_none_or(|namespace| namespace == object.namespace())
            && self.name.as_deref().is_none_or(|name| name == object.name())
            && self.field.as_ref().is_none_or(|(index, value)| value == object.field(*index))
    }
}

/// A predicate for selection beyond the [`Scope`].
pub type Filter = Arc<dyn Fn(&Object) -> bool + Send + Sync>;

/// Why a watch cannot begin.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    /// The events after this revision were compacted. 410 Expired.
    #[error("revision {requested} is too old; the oldest is {oldest}")]
    Expired { requested: u64, oldest: u64 },
    #[error(transparent)]
    Store(#[from] StoreError),
}
