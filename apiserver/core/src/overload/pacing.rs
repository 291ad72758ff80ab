//! Lets the requests of thousands of reconnecting nodes start with the CPU time that other requests leave.
//!
//! They wait rather than get 429, because a rejection and its retry cost nearly as much as starting a watch.

use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout_at};

/// So many requests start in one pass through a worker's run queue.
const STARTS_PER_CORE: usize = 8;
/// While the front-end loads, most of them get 429, so a pass takes this long.
const LOADING_INTERVAL: Duration = Duration::from_millis(100);
/// A third of what the queues of the level `system` hold, which leaves room for the nodes' other requests.
const QUEUED_MAX: usize = 1024;

pub struct Pacer {
    starts: Semaphore,
    queued: Semaphore,
}

impl Pacer {
    pub fn new(cores: usize) -> Self {
        Pacer { starts: Semaphore::new(STARTS_PER_CORE * cores), queued: Semaphore::new(QUEUED_MAX) }
    }

    /// Returns a permit to hold until the request has its seats, or `None` when a quarter of its time is left.
    pub async fn wait(&self, deadline: Instant, is_loading: impl Fn() -> bool) -> Option<SemaphorePermit<'_>> {
        let turn = async move {
            let queued = self.queued.acquire().await.ok()?;
            let _start = self.starts.acquire().await.ok()?;
            match is_loading() {
                true => sleep(LOADING_INTERVAL).await,
                false => tokio::task::yield_now().await,
            }
            Some(queued)
        };
        let reserve = deadline.saturating_duration_since(Instant::now()) / 4;
        timeout_at(deadline - reserve, turn).await.unwrap_or_else(|_| {
            metrics::counter!("kuorum_shed_requests_total").increment(1);
            None
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn another_request_overtakes_a_burst() {
        let deadline = Instant::now() + Duration::from_secs(600);
        let start = |pacer: Arc<Pacer>| tokio::spawn(async move { pacer.wait(deadline, || false).await.is_some() });
        let watches: Vec<_> = std::iter::repeat_n(Arc::new(Pacer::new(1)), 1000).map(start).collect();
        tokio::spawn(tokio::task::yield_now()).await.unwrap();
        assert!(watches.iter().filter(|watch| watch.is_finished()).count() < 100);
        assert!(join_all(watches).await.into_iter().all(Result::unwrap));
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_neither_delays_the_load_nor_fills_the_fair_queues() {
        for (is_loading, expected) in [(true, 7 * STARTS_PER_CORE), (false, QUEUED_MAX)] {
            let (pacer, deadline) = (Pacer::new(1), Instant::now() + 10 * LOADING_INTERVAL);
            let permits = join_all((0..2 * QUEUED_MAX).map(|_| pacer.wait(deadline, || is_loading))).await;
            assert_eq!(permits.iter().flatten().count(), expected);
        }
    }
}
