//! Keeps the runtime responsive while one of its workers is stuck in a long poll, and measures its queueing delay.
//!
//! tokio's idle workers sleep until a busy one wakes them. If the worker that was waiting for sockets and timers begins
//! a long poll, no other worker takes over (tokio issue 4730). Spawning a task from outside the runtime wakes an idle
//! worker, which then drives the sockets and timers. If no worker is idle, that task waits as long as any other.

use std::convert::Infallible;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// Minimum number of runtime workers, even on one core, so that one is left to take over.
pub const WORKERS_MIN: usize = 2;
/// A stuck worker is noticed within two intervals.
const INTERVAL: Duration = Duration::from_millis(20);

/// Watches a runtime until it is dropped.
pub struct Watchdog {
    _stop: mpsc::Sender<Infallible>,
}

impl Watchdog {
    /// Calls `report` once per interval with the time that a task waits for a worker.
    pub fn start(runtime: Handle, report: impl Fn(Duration) + Send + 'static) -> std::io::Result<Self> {
        let (stop, stopped) = mpsc::channel();
        std::thread::Builder::new().name("watchdog".to_owned()).spawn(move || {
            let metrics = runtime.metrics();
            let mut counts = vec![0; metrics.num_workers()];
            let mut probes = Probes::default();
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                report(probes.delay());
                for (worker, last) in counts.iter_mut().enumerate() {
                    // The count is even while the worker is not parked.
                    let count = metrics.worker_park_unpark_count(worker);
                    if std::mem::replace(last, count) == count && count.is_multiple_of(2) {
                        probes.spawn(&runtime);
                    }
                }
            }
        })?;
        Ok(Watchdog { _stop: stop })
    }
}

/// The spawned tasks that have not finished, with their start times, oldest first.
#[derive(Default)]
struct Probes(Vec<(Instant, JoinHandle<()>)>);

impl Probes {
    fn spawn(&mut self, runtime: &Handle) {
        // The task passes through the runtime's queue, and then through a worker's.
        self.0.push((Instant::now(), runtime.spawn(tokio::task::yield_now())));
    }

    fn delay(&mut self) -> Duration {
        self.0.retain(|(_, task)| !task.is_finished());
        self.0.first().map_or(Duration::ZERO, |(started, _)| started.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_grows_while_all_workers_are_busy() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (report, delays) = mpsc::channel();
        let (release, released) = mpsc::channel::<()>();
        let _watchdog = Watchdog::start(runtime.handle().clone(), move |delay| _ = report.send(delay)).unwrap();
        runtime.spawn(async move { released.recv() });
        assert!(delays.iter().take(1000).any(|delay| delay > 3 * INTERVAL));

        drop(release);
        assert!(delays.iter().take(1000).any(|delay| delay.is_zero()));
    }

    #[test]
    fn timers_fire_while_a_worker_is_stuck() {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(WORKERS_MIN)
            .enable_all()
            .build();
        let runtime = runtime.unwrap();
        let _watchdog = Watchdog::start(runtime.handle().clone(), drop).unwrap();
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
