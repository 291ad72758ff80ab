//! The part of a request's duration that does not count against the server's latency objective: its waits for
//! admission webhooks and in the queues of priority and fairness, both of which the cluster's owner configures.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A stopwatch that runs during any wait, so that concurrent calls of webhooks count once.
#[derive(Default)]
pub struct ExcludedTime(Mutex<Stopwatch>);

#[derive(Default)]
struct Stopwatch {
    waits: usize,
    /// Set exactly while `waits` is above zero.
    running_since: Option<Instant>,
    accumulated: Duration,
}

/// Ends a wait when it is dropped.
#[must_use]
pub struct WaitGuard<'a>(&'a Mutex<Stopwatch>);

impl ExcludedTime {
    pub fn begin_wait(&self) -> WaitGuard<'_> {
        let mut stopwatch = self.0.lock();
        if stopwatch.waits == 0 {
            stopwatch.running_since = Some(Instant::now());
        }
        stopwatch.waits += 1;
        WaitGuard(&self.0)
    }

    pub fn total(&self) -> Duration {
        self.0.lock().total()
    }
}

impl Stopwatch {
    fn total(&self) -> Duration {
        self.accumulated + self.running_since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        let mut stopwatch = self.0.lock();
        stopwatch.waits -= 1;
        if stopwatch.waits == 0 {
            stopwatch.accumulated = stopwatch.total();
            stopwatch.running_since = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn consecutive_waits_add_up_and_concurrent_ones_count_once() {
        const SECOND: Duration = Duration::from_secs(1);
        let time = ExcludedTime::default();

        let short = time.begin_wait();
        let long = time.begin_wait();
        advance(SECOND).await;
        drop(short);
        advance(SECOND).await;
        drop(long);
        advance(SECOND).await;
        assert_eq!(time.total(), 2 * SECOND);

        let _unfinished = time.begin_wait();
        advance(SECOND).await;
        assert_eq!(time.total(), 3 * SECOND);
    }
}
