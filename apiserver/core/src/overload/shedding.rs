//! Load shedding by queueing delay. Seats limit concurrency, but say nothing about what the CPU can finish.
//!
//! While tasks wait long for a worker, requests of low priority pause before they execute, and are rejected if the delay
//! persists. They keep their seats meanwhile, so the requests behind them wait in the fair queues.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::pacing::Pacer;
use super::priority::Priority;

const CONGESTION_DELAY: Duration = Duration::from_millis(15);
/// A write passes through the run queue about six times, and must complete within a second.
const WORKLOAD_DELAY_MAX: Duration = Duration::from_millis(75);
const SYSTEM_DELAY_MAX: Duration = Duration::from_millis(150);
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// The rate at which rejected requests are told to return. Starting that many watches takes about a quarter of a core.
const RETRIES_PER_CORE_SECOND: u32 = 750;
pub const RETRY_AFTER_SECONDS_MAX: u32 = 30;

pub struct Shedding {
    /// The lowest priority that executes.
    admitted: watch::Sender<Priority>,
    /// For each priority that is shed, when the last rejected request is due to return.
    last_retry: [Mutex<Instant>; 2],
    retry_interval: Duration,
    is_congested: AtomicBool,
    pub pacer: Pacer,
}

impl Shedding {
    pub fn new(cores: usize) -> Self {
        Shedding {
            admitted: watch::Sender::default(),
            last_retry: [Instant::now(); 2].map(Mutex::new),
            retry_interval: Duration::from_secs(1) / RETRIES_PER_CORE_SECOND / cores as u32,
            is_congested: AtomicBool::new(false),
            pacer: Pacer::new(cores),
        }
    }

    /// Records how long a task currently waits for a worker.
    pub fn record_delay(&self, delay: Duration) {
        self.is_congested.store(delay > CONGESTION_DELAY, Ordering::Relaxed);
        let admitted = match delay {
            _ if delay > SYSTEM_DELAY_MAX => Priority::Critical,
            _ if delay > WORKLOAD_DELAY_MAX => Priority::System,
            _ => Priority::Workload,
        };
        self.admitted.send_if_modified(|current| std::mem::replace(current, admitted) != admitted);
    }

    /// Whether tasks wait for a worker, even if not long enough to shed requests.
    pub(super) fn is_congested(&self) -> bool {
        self.is_congested.load(Ordering::Relaxed)
    }

    pub fn is_active(&self) -> bool {
        *self.admitted.borrow() > Priority::Workload
    }

    /// Waits until a request may execute. Returns false if it must be rejected.
    pub async fn admit(&self, priority: Priority, deadline: Instant) -> bool {
        let (mut admitted, deadline) = (self.admitted.subscribe(), deadline.min(Instant::now() + PAUSE_MAX));
        let is_admitted =
            tokio::time::timeout_at(deadline, admitted.wait_for(|lowest| *lowest <= priority)).await.is_ok();
        if !is_admitted {
            metrics::counter!("kuorum_shed_requests_total").increment(1);
        }
        is_admitted
    }

    /// Returns the `Retry-After` for a rejected request. Each gets a later turn than the one before, so that a burst
    /// returns at a rate that the server can handle.
    pub fn retry_after_seconds(&self, priority: Priority) -> u32 {
        let Some(last_retry) = self.last_retry.get(priority as usize) else { return 1 };
        let (mut last_retry, now) = (last_retry.lock(), Instant::now());
        let turn = now.max(*last_retry) + self.retry_interval;
        let seconds = (turn - now).as_secs() as u32 + 1;
        if seconds > RETRY_AFTER_SECONDS_MAX {
            return rand::random_range(RETRY_AFTER_SECONDS_MAX / 2..=RETRY_AFTER_SECONDS_MAX);
        }
        *last_retry = turn;
        seconds
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_burst_of_rejections_returns_at_an_even_rate() {
        let (shedding, rate) = (Shedding::new(1), RETRIES_PER_CORE_SECOND as usize);
        let seconds: Vec<_> = (0..40 * rate).map(|_| shedding.retry_after_seconds(Priority::System)).collect();
        for second in 1..=10 {
            assert_eq!(seconds.iter().filter(|seconds| **seconds == second).count(), rate, "second {second}");
        }
        assert_eq!(seconds.iter().max(), Some(&RETRY_AFTER_SECONDS_MAX));
        assert_eq!([Priority::Workload, Priority::Critical].map(|other| shedding.retry_after_seconds(other)), [1, 1]);
        tokio::time::advance(Duration::from_secs(RETRY_AFTER_SECONDS_MAX.into())).await;
        assert_eq!(shedding.retry_after_seconds(Priority::System), 1);
    }
}
