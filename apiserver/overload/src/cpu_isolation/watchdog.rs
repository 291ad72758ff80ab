//! Keeps the runtime responsive while one of its workers is stuck in a long poll, and measures its queueing delay.
//!
//! tokio's idle workers sleep until a busy one wakes them. If the worker that was waiting for sockets and timers begins
//! a long poll, no other worker takes over (tokio issue 4730). Spawning a task from outside the runtime wakes an idle
//! worker, which then drives the sockets and timers. If no worker is idle, that task waits as long as any other.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// Minimum number of runtime workers, even on one core, so that one is left to take over.
pub const WORKERS_MIN: usize = 2;
/// A stuck worker is noticed within two intervals.
const INTERVAL: Duration = Duration::from_millis(20);
/// The interval while no request is being worked on.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);

/// Tells the watchdog that a worker polls a request, so that it can sleep while none does.
#[derive(Default)]
pub struct Bell {
    has_rung: AtomicBool,
    watchdog: OnceLock<Thread>,
}

impl Bell {
    #[inline]
    pub(super) fn ring(&self) {
        if !self.has_rung.load(Ordering::Relaxed)
            && !self.has_rung.swap(true, Ordering::Relaxed)
            && let Some(watchdog) = self.watchdog.get()
        {
            // This makes a system call only if the watchdog is parked.
            watchdog.unpark();
        }
    }
}

/// Watches a runtime until it is dropped.
pub struct Watchdog {
    _running: Arc<()>,
}

impl Watchdog {
    /// Calls `report` once per interval with the time that a task waits for a worker. The watchdog does not sleep
    /// while `report` returns true.
    pub fn start(
        runtime: Handle,
        bell: Arc<Bell>,
        report: impl Fn(Duration) -> bool + Send + 'static,
    ) -> std::io::Result<Self> {
        let running = Arc::new(());
        let owner = Arc::downgrade(&running);
        thread::Builder::new().name("watchdog".to_owned()).spawn(move || {
            bell.watchdog.get_or_init(thread::current);
            let metrics = runtime.metrics();
            let mut counts = vec![0; metrics.num_workers()];
            let mut probes = Probes::default();

            while owner.strong_count() > 0 {
                let mut is_idle = !bell.has_rung.swap(false, Ordering::Relaxed);
                is_idle &= !report(probes.delay());
                for (worker, last) in counts.iter_mut().enumerate() {
                    let count = metrics.worker_park_unpark_count(worker);
                    let is_parked = !count.is_multiple_of(2);
                    if std::mem::replace(last, count) == count && !is_parked {
                        probes.spawn(&runtime);
                    }
                    is_idle &= is_parked;
                }

                if is_idle {
                    thread::park_timeout(IDLE_INTERVAL);
                }
                if !is_idle || bell.has_rung.load(Ordering::Relaxed) {
                    thread::sleep(INTERVAL);
                }
            }
        })?;
        Ok(Watchdog { _running: running })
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
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn the_delay_grows_while_all_workers_are_busy() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (report, delays) = mpsc::channel();
        let (release, released) = mpsc::channel::<()>();
        let _watchdog =
            Watchdog::start(runtime.handle().clone(), Arc::default(), move |delay| report.send(delay).is_err());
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
        let _watchdog = Watchdog::start(runtime.handle().clone(), Arc::default(), |_| false).unwrap();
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
