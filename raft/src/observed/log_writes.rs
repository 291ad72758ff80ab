//! Counts and times the log's synced writes, so that a disk that is slow or has stopped can be noticed.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use tokio::time::Instant;

use super::latency::LatencyRecorder;

/// The progress of the log's synced writes.
#[derive(Debug, Default)]
pub(crate) struct LogWrites {
    begun: AtomicU64,
    finished: AtomicU64,
    stalled: AtomicBool,
    pub(crate) latency: LatencyRecorder,
}

/// A write that is in progress until this is dropped.
pub(crate) struct PendingWrite {
    writes: Arc<LogWrites>,
    started: Instant,
}

impl LogWrites {
    pub(crate) fn begin(self: &Arc<Self>) -> PendingWrite {
        self.begun.fetch_add(1, Ordering::Relaxed);
        PendingWrite { writes: self.clone(), started: Instant::now() }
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
        self.writes.finished.fetch_add(1, Ordering::Relaxed);
        self.writes.latency.record(self.started.elapsed());
    }
}
