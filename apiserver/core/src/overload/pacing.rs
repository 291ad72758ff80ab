//! Lets the requests of thousands of reconnecting nodes start with the CPU time that other requests leave.
//!
//! They wait rather than get 429, because a rejection and its retry cost nearly as much as starting a watch.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout_at};

/// So many requests start in one pass through a worker's run queue.
const STARTS_PER_CORE: usize = 8;
/// While the front-end loads, most of them get 429, so a pass takes this long.
const LOADING_INTERVAL: Duration = Duration::from_millis(100);
/// A third of what the queues of the level `system` hold, which leaves room for the nodes' other requests.
const QUEUED_MAX: usize = 1024;
/// All nodes wait in one line, so this bounds how long a flood from one of them delays the others.
const REQUESTS_PER_NODE_MAX: usize = QUEUED_MAX / 4;

pub struct Pacer {
    starts: Semaphore,
    queued: Semaphore,
    requests_by_node: Mutex<HashMap<String, usize>>,
}

/// Counts a request against the pacer's limits until it is dropped.
pub struct PacingPermit<'a> {
    pacer: &'a Pacer,
    node: &'a str,
    queued: Option<SemaphorePermit<'a>>,
}

impl Pacer {
    pub fn new(cores: usize) -> Self {
        Pacer {
            starts: Semaphore::new(STARTS_PER_CORE * cores),
            queued: Semaphore::new(QUEUED_MAX),
            requests_by_node: Mutex::default(),
        }
    }

    /// Returns a permit to hold until the request has its seats. Returns `None` when a quarter of its time is left, or
    /// at once if too many requests of `node` are waiting.
    pub async fn wait<'a>(
        &'a self,
        node: &'a str,
        deadline: Instant,
        is_loading: impl Fn() -> bool,
    ) -> Option<PacingPermit<'a>> {
        let turn = async move {
            let mut permit = self.count_request(node)?;
            permit.queued = self.queued.acquire().await.ok();
            let _start = self.starts.acquire().await.ok()?;
            match is_loading() {
                true => sleep(LOADING_INTERVAL).await,
                false => tokio::task::yield_now().await,
            }
            Some(permit)
        };
        let reserve = deadline.saturating_duration_since(Instant::now()) / 4;
        timeout_at(deadline - reserve, turn).await.ok().flatten().or_else(|| {
            metrics::counter!("kuorum_shed_requests_total").increment(1);
            None
        })
    }

    fn count_request<'a>(&'a self, node: &'a str) -> Option<PacingPermit<'a>> {
        let mut requests_by_node = self.requests_by_node.lock();
        let requests = requests_by_node.entry(node.to_owned()).or_default();
        if *requests >= REQUESTS_PER_NODE_MAX {
            return None;
        }
        *requests += 1;
        Some(PacingPermit { pacer: self, node, queued: None })
    }
}

impl Drop for PacingPermit<'_> {
    fn drop(&mut self) {
        let mut requests_by_node = self.pacer.requests_by_node.lock();
        match requests_by_node.get_mut(self.node) {
            Some(requests) if *requests > 1 => *requests -= 1,
            _ => drop(requests_by_node.remove(self.node)),
        }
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
        let start = |(node, pacer): (usize, Arc<Pacer>)| {
            tokio::spawn(async move { pacer.wait(&node.to_string(), deadline, || false).await.is_some() })
        };
        let watches: Vec<_> = std::iter::repeat_n(Arc::new(Pacer::new(1)), 1000).enumerate().map(start).collect();
        tokio::spawn(tokio::task::yield_now()).await.unwrap();
        assert!(watches.iter().filter(|watch| watch.is_finished()).count() < 100);
        assert!(join_all(watches).await.into_iter().all(Result::unwrap));
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_neither_delays_the_load_nor_fills_the_fair_queues() {
        let nodes: Vec<_> = (0..2 * QUEUED_MAX).map(|node| node.to_string()).collect();
        for (is_loading, expected) in [(true, 7 * STARTS_PER_CORE), (false, QUEUED_MAX)] {
            let (pacer, deadline) = (Pacer::new(1), Instant::now() + 10 * LOADING_INTERVAL);
            let permits = join_all(nodes.iter().map(|node| pacer.wait(node, deadline, || is_loading))).await;
            assert_eq!(permits.iter().flatten().count(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_from_one_node_leaves_room_for_the_others() {
        let pacer = Pacer::new(1);
        let wait = |node| pacer.wait(node, Instant::now() + Duration::from_secs(60), || false);
        let flood = join_all((0..2 * QUEUED_MAX).map(|_| wait("flooding"))).await;
        assert_eq!(flood.iter().flatten().count(), REQUESTS_PER_NODE_MAX);
        assert!(wait("other").await.is_some());
        drop(flood);
        assert!(pacer.requests_by_node.lock().is_empty());
    }
}
