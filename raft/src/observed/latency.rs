//! Sums up how long an operation has taken, so that a slow disk or state machine can be named.

use std::time::Duration;

use parking_lot::Mutex;

/// The durations of one kind of operation in some period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Latency {
    pub count: u32,
    pub total: Duration,
    pub max: Duration,
}

impl Latency {
    pub fn mean(&self) -> Duration {
        self.total.checked_div(self.count).unwrap_or_default()
    }
}

#[derive(Debug, Default)]
pub(crate) struct LatencyRecorder(Mutex<Latency>);

impl LatencyRecorder {
    pub(crate) fn record(&self, duration: Duration) {
        let mut latency = self.0.lock();
        latency.count = latency.count.saturating_add(1);
        latency.total += duration;
        latency.max = latency.max.max(duration);
    }

    /// Returns what has been recorded since the last call.
    pub(crate) fn take(&self) -> Latency {
        std::mem::take(&mut self.0.lock())
    }
}
