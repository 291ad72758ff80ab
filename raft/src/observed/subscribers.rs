//! Counts who waits for the entries that this member applies. The leader holds nothing back from a follower while
//! anyone does.

use std::sync::Arc;

/// Each subscription holds a reference.
#[derive(Debug, Default)]
pub(crate) struct Subscribers(Arc<()>);

/// Counts as a subscriber until it is dropped.
#[must_use]
pub struct CommitSubscription {
    _reference: Arc<()>,
}

impl Subscribers {
    pub(crate) fn subscribe(&self) -> CommitSubscription {
        CommitSubscription { _reference: self.0.clone() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}
