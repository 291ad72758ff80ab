//! Reports the failures of a task that retries until it succeeds.

use std::fmt::Display;
use std::time::Duration;

use tokio::time::Instant;

/// This is far longer than an election, during which failures are normal.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Logs failures at debug level, and a warning for each minute in which they have not ceased.
#[derive(Default)]
pub struct RetryLog {
    /// The time of the last warning, or else of the first failure since a success.
    quiet_since: Option<Instant>,
}

impl RetryLog {
    pub fn record_failure(&mut self, message: &str, error: &dyn Display) {
        let quiet_since = self.quiet_since.get_or_insert_with(Instant::now);
        if quiet_since.elapsed() < WARNING_INTERVAL {
            tracing::debug!(%error, "{message}; retrying");
            return;
        }

        *quiet_since = Instant::now();
        tracing::warn!(%error, "{message}; retrying");
    }

    /// Records that the task has succeeded, or is no longer due.
    pub fn reset(&mut self) {
        self.quiet_since = None;
    }
}
