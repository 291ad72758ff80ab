//! Decides in which order requests start while the CPU is short. Seats limit concurrency, but say nothing about what
//! the CPU can finish.
//!
//! A request holds its turn for one pass through a worker's run queue. So few requests start while that queue is long,
//! any number while it is short, and every priority keeps its share at any delay.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::fair_queue::{FairQueue, Limits, Urgency};
use super::owner::Owner;
use super::priority::Priority;

/// Work that waits longer than this for a thread shows that the CPU is short. A write passes through the run queue
/// about six times, and must complete within a second.
pub(super) const DELAY_MAX: Duration = Duration::from_millis(75);
/// The requests that start in one pass on each core, by [`Priority`].
pub const TURNS_PER_CORE: [usize; 4] = [1, 4, 8, 32];

pub struct CpuQueues {
    by_priority: [FairQueue; 4],
    delay_micros: AtomicU64,
    is_short: AtomicBool,
}

impl CpuQueues {
    pub fn new(cores: usize) -> Self {
        let by_priority =
            TURNS_PER_CORE.map(|turns| FairQueue::new(Limits { total: turns * cores, per_owner: turns * cores }));
        CpuQueues {
            by_priority,
            delay_micros: AtomicU64::new(0),
            is_short: AtomicBool::new(false),
        }
    }

    /// Records how long a task currently waits for a worker.
    pub fn record_delay(&self, delay: Duration) {
        self.delay_micros.store(delay.as_micros() as u64, Ordering::Relaxed);
        // Taking turns shortens the run queues, so the CPU also counts as short while any request waits for its turn.
        let is_short = delay > DELAY_MAX || self.by_priority.iter().any(|queue| queue.waiting() > 0);
        self.is_short.store(is_short, Ordering::Relaxed);
    }

    /// Whether requests must take turns.
    pub fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    /// Returns false if the owner's queue is full, or the turn has not come `until` then.
    pub async fn take_turn(&self, owner: &Owner, priority: Priority, until: Instant) -> bool {
        let Some(mut turn) = self.by_priority[priority as usize].enqueue(owner, 1, Urgency::Normal) else {
            return false;
        };
        let has_come = timeout_at(until, turn.granted()).await.is_ok();

        // In the request's own task, any further poll would end the pass early.
        tokio::spawn(async move {
            tokio::task::yield_now().await;
            drop(turn);
        });
        has_come
    }

    /// Sets the gauges in the current recorder.
    pub fn record_metrics(&self) {
        metrics::gauge!("kuorum_queueing_delay_seconds")
            .set(Duration::from_micros(self.delay_micros.load(Ordering::Relaxed)));
        for (priority, queue) in Priority::ALL.into_iter().zip(&self.by_priority) {
            metrics::gauge!("kuorum_cpu_waiting_requests", "priority" => priority.name()).set(queue.waiting() as f64);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn a_flood_is_overtaken_by_other_owners_and_by_every_other_priority() {
        for (owner, priority) in [(2, Priority::System), (1, Priority::Probe), (1, Priority::Critical)] {
            let queues = Arc::new(CpuQueues::new(1));
            let until = Instant::now() + Duration::from_secs(600);
            let start = |owner: u8, priority| {
                let queues = queues.clone();
                let owner = Owner::Address([192, 0, 2, owner].into());
                tokio::spawn(async move { queues.take_turn(&owner, priority, until).await })
            };
            let flood: Vec<_> = (0..2000).map(|_| start(1, Priority::System)).collect();
            assert!(start(owner, priority).await.unwrap());
            assert!(flood.iter().filter(|request| request.is_finished()).count() < 200, "{priority:?}");

            queues.record_delay(Duration::ZERO);
            assert!(queues.is_short());
            assert!(join_all(flood).await.into_iter().all(Result::unwrap));
            queues.record_delay(Duration::ZERO);
            assert!(!queues.is_short());
        }
    }
}
