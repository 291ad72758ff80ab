//! Keeps the runtime responsive while one of its workers is stuck in a long poll.
//!
//! tokio's idle workers sleep until a busy one wakes them. If the worker that was waiting for sockets and timers begins
//! a long poll, no other worker takes over (tokio issue 4730). Spawning a task from outside the runtime wakes an idle
//! worker, which then drives the sockets and timers.

use std::convert::Infallible;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use tokio::runtime::Handle;

/// Minimum number of runtime workers, even on one core, so that one is left to take over.
pub const WORKERS_MIN: usize = 2;
/// A stuck worker is noticed within two intervals.
const INTERVAL: Duration = Duration::from_millis(20);

/// Watches a runtime until it is dropped.
pub struct Watchdog {
    _stop: mpsc::Sender<Infallible>,
}

impl Watchdog {
    pub fn start(runtime: Handle) -> std::io::Result<Self> {
        let (stop, stopped) = mpsc::channel();
        std::thread::Builder::new().name("watchdog".to_owned()).spawn(move || {
            let metrics = runtime.metrics();
            let mut counts = vec![0; metrics.num_workers()];
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                for (worker, last) in counts.iter_mut().enumerate() {
                    // The count is even while the worker is not parked.
                    let count = metrics.worker_park_unpark_count(worker);
                    if std::mem::replace(last, count) == count && count.is_multiple_of(2) {
                        runtime.spawn(async {});
                    }
                }
            }
        })?;
        Ok(Watchdog { _stop: stop })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_fire_while_a_worker_is_stuck() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(WORKERS_MIN).enable_all().build();
        let runtime = runtime.unwrap();
        let _watchdog = Watchdog::start(runtime.handle().clone()).unwrap();
        let (fired, wait) = mpsc::channel();
        // The first timer wakes only the worker that drives the timers, and that worker then blocks.
        let stuck = runtime.spawn(async move {
            tokio::time::sleep(INTERVAL).await;
            wait.recv_timeout(Duration::from_secs(60))
        });
        runtime.spawn(async move {
            tokio::time::sleep(4 * INTERVAL).await;
            fired.send(())
        });
        assert_eq!(runtime.block_on(stuck).unwrap(), Ok(()));
    }
}
