//! Counts the log's synced writes, so that a disk that has stopped completing them can be noticed.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

/// The progress of the log's synced writes.
#[derive(Debug, Default)]
pub(crate) struct LogWrites {
    begun: AtomicU64,
    finished: AtomicU64,
    stalled: AtomicBool,
}

/// A write that is in progress until this is dropped.
pub(crate) struct PendingWrite(Arc<LogWrites>);

impl LogWrites {
    pub(crate) fn begin(self: &Arc<Self>) -> PendingWrite {
        self.begun.fetch_add(1, Ordering::Relaxed);
        PendingWrite(self.clone())
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.stalled.load(Ordering::Relaxed)
    }

    /// Returns the previous value.
    pub(crate) fn set_stalled(&self, stalled: bool) -> bool {
        self.stalled.swap(stalled, Ordering::Relaxed)
    }

    /// Returns the number of the oldest write in progress.
    pub(crate) fn oldest_pending(&self) -> Option<u64> {
        let finished = self.finished.load(Ordering::Relaxed);
        (self.begun.load(Ordering::Relaxed) > finished).then_some(finished)
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        self.0.finished.fetch_add(1, Ordering::Relaxed);
    }
}
