//! Per-user CPU accounting for the executor.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::Semaphore;

/// A user whose polls take longer than this on average is heavy. A hundred such polls in a worker's queue would delay
/// all requests by tens of milliseconds.
const HEAVY_POLL_NANOS: u64 = 500_000;
/// The average follows about this many polls, so one poll that the kernel has preempted does not make a user heavy.
const AVERAGED_POLLS: u64 = 32;

pub struct Account {
    /// The exponential moving average of the duration of a poll.
    average_nanos: AtomicU64,
    /// The pool's virtual time at which the user's last job ended.
    pub finish_nanos: Arc<AtomicU64>,
    /// The threads of the pool that the user may use, or wait for, at once.
    pub threads: Arc<Semaphore>,
}

impl Account {
    pub fn new(threads: usize) -> Self {
        Account {
            average_nanos: AtomicU64::new(0),
            finish_nanos: Arc::default(),
            threads: Arc::new(Semaphore::new(threads)),
        }
    }

    pub fn is_heavy(&self) -> bool {
        self.average_nanos.load(Relaxed) > HEAVY_POLL_NANOS
    }

    pub fn average_micros(&self) -> u32 {
        u32::try_from(self.average_nanos.load(Relaxed) / 1000).unwrap_or(u32::MAX)
    }

    /// Adds a poll to the average. Concurrent calls may lose a sample, which is harmless.
    pub fn record_poll(&self, duration: Duration) {
        let average = self.average_nanos.load(Relaxed);
        let sample = duration.as_nanos() as u64;
        self.average_nanos
            .store(average - average / AVERAGED_POLLS + sample / AVERAGED_POLLS, Relaxed);
    }
}
