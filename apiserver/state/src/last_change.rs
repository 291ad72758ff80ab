//! When this process last saw a value change. The times in a Lease are from another machine's clock, so only their
//! changes tell whether the holder is alive.

use tokio::time::{Duration, Instant};

#[derive(Default)]
pub struct LastChange<T> {
    pub value: T,
    /// `None` if no change has been seen.
    pub at: Option<Instant>,
}

impl<T: PartialEq> LastChange<T> {
    pub fn observe(&mut self, value: T, now: Instant) {
        if value != self.value {
            self.value = value;
            self.at = Some(now);
        }
    }

    /// Returns the time since the last change, if one has been seen.
    pub fn age(&self, now: Instant) -> Option<Duration> {
        self.at.map(|at| now.saturating_duration_since(at))
    }
}
