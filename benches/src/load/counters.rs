//! Counts finished requests and their latencies.

use std::time::Duration;

use anyhow::Result;
use hdrhistogram::Histogram;

use super::report::{histogram, record};

/// The counters and latencies of one worker.
pub struct Counters {
    pub done: u64,
    pub failed: u64,
    pub conflicts: u64,
    pub bytes: u64,
    pub latency_us: Histogram<u64>,
    pub first_failure: Option<String>,
}

impl Default for Counters {
    fn default() -> Self {
        Counters {
            done: 0,
            failed: 0,
            conflicts: 0,
            bytes: 0,
            latency_us: histogram(),
            first_failure: None,
        }
    }
}

impl Counters {
    /// Counts one finished request.
    pub fn count(&mut self, latency: Duration, result: Result<u64>) {
        match result {
            Ok(bytes) => {
                self.done += 1;
                self.bytes += bytes;
                record(&mut self.latency_us, latency);
            }
            Err(error) => self.count_failure(&error),
        }
    }

    pub fn count_failure(&mut self, error: &anyhow::Error) {
        self.failed += 1;
        self.first_failure.get_or_insert_with(|| format!("{error:#}"));
    }

    pub fn merge(&mut self, other: Counters) {
        self.done += other.done;
        self.failed += other.failed;
        self.conflicts += other.conflicts;
        self.bytes += other.bytes;
        self.latency_us += other.latency_us;
        self.first_failure = self.first_failure.take().or(other.first_failure);
    }
}
