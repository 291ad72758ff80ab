//! Decides in which order work starts while the CPU is short. Seats limit concurrency, but say nothing about what the
//! CPU can finish.
//!
//! A request or a connection holds its turn for one pass through a worker's run queue, and the longer that queue is,
//! the fewer turns there are. So little work starts while the queue is long, and any amount while it is short.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

use crate::fair_queue::{FairQueue, Key, Limits, Urgency};
use crate::owner::Owner;
use crate::priority::Priority;

/// Work that waits longer than this for a thread shows that the CPU is short. From its handshake on, a command of
/// kubectl passes through the run queue dozens of times, and should complete within a second or two.
const DELAY_MAX: Duration = Duration::from_millis(30);
/// A delay of this much halves the turns, twice as much leaves a third, and so on. The work that a turn admits varies
/// too much for any fixed number of turns to keep the run queue short.
const DELAY_FOR_HALF: Duration = Duration::from_millis(10);
/// The turns of requests, by [`Priority`]. Work that takes no turns, such as TLS handshakes, also causes delay, and
/// must not leave heartbeats and critical requests with fewer turns than they need.
const REQUEST_TURNS: [TurnsPerCore; 5] = [
    TurnsPerCore { max: 1, min: 0 },
    TurnsPerCore { max: 2, min: 0 },
    TurnsPerCore { max: 4, min: 0 },
    TurnsPerCore { max: 16, min: 16 },
    TurnsPerCore { max: 16, min: 16 },
];
/// A connection needs a turn to read each request, so these limit the heartbeats too.
const CONNECTION_TURNS: TurnsPerCore = TurnsPerCore { max: 64, min: 16 };
/// A heartbeat times out after 10 s, so one that is read later is lost. A much lower limit would let thousands of
/// connections into the run queue at once after a crash.
const CONNECTION_WAIT_MAX: Duration = Duration::from_secs(8);

#[derive(Clone, Copy)]
struct TurnsPerCore {
    /// Without a delay.
    max: usize,
    /// At any delay. A queue always keeps one turn, so that it never starves.
    min: usize,
}

impl TurnsPerCore {
    fn limits(self, cores: usize, delay: Duration) -> Limits {
        let divisor = 1.0 + delay.div_duration_f64(DELAY_FOR_HALF);
        let remaining = ((self.max * cores) as f64 / divisor).ceil() as usize;
        let turns = remaining.max(self.min * cores);
        Limits { total: turns, per_owner: turns }
    }
}

pub struct CpuQueues {
    cores: usize,
    by_priority: [FairQueue; 5],
    /// Each connection is an owner of its own, so they are served in the order of their arrival.
    connections: FairQueue<SocketAddr>,
    delay_micros: AtomicU64,
    is_short: AtomicBool,
}

impl CpuQueues {
    pub fn new(cores: usize) -> Self {
        CpuQueues {
            cores,
            by_priority: REQUEST_TURNS.map(|turns| FairQueue::new(turns.limits(cores, Duration::ZERO))),
            connections: FairQueue::new(CONNECTION_TURNS.limits(cores, Duration::ZERO)),
            delay_micros: AtomicU64::new(0),
            is_short: AtomicBool::new(false),
        }
    }

    /// Records how long a task currently waits for a worker.
    pub fn record_delay(&self, delay: Duration) {
        let micros = delay.as_micros() as u64;
        if self.delay_micros.swap(micros, Ordering::Relaxed) != micros {
            self.adjust_turns(delay);
        }

        // Taking turns shortens the run queues, so the CPU also counts as short while anything waits for its turn.
        self.is_short.store(delay > DELAY_MAX || self.has_waiters(), Ordering::Relaxed);
    }

    fn has_waiters(&self) -> bool {
        self.connections.waiting() > 0 || self.by_priority.iter().any(|queue| queue.waiting() > 0)
    }

    fn adjust_turns(&self, delay: Duration) {
        self.connections.set_limits(CONNECTION_TURNS.limits(self.cores, delay));
        for (queue, turns) in self.by_priority.iter().zip(REQUEST_TURNS) {
            queue.set_limits(turns.limits(self.cores, delay));
        }
    }

    /// Whether requests and connections must take turns.
    pub fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    /// Waits until a request may start. Returns false if the owner's queue is full, or the turn has not come `until`
    /// then.
    pub async fn take_turn(&self, owner: &Owner, priority: Priority, until: Instant) -> bool {
        take_turn(&self.by_priority[priority as usize], owner, until).await
    }

    /// Waits until the connection of `client` may be polled once, but no longer than [`CONNECTION_WAIT_MAX`].
    pub async fn take_connection_turn(&self, client: SocketAddr) {
        take_turn(&self.connections, &client, Instant::now() + CONNECTION_WAIT_MAX).await;
    }

    /// Sets the gauges in the current recorder.
    pub fn record_metrics(&self) {
        let delay = Duration::from_micros(self.delay_micros.load(Ordering::Relaxed));
        metrics::gauge!("kuorum_queueing_delay_seconds").set(delay);
        metrics::gauge!("kuorum_cpu_waiting_connections").set(self.connections.waiting() as f64);
        for (priority, queue) in Priority::ALL.into_iter().zip(&self.by_priority) {
            metrics::gauge!("kuorum_cpu_waiting_requests", "priority" => priority.name()).set(queue.waiting() as f64);
        }
    }
}

/// Returns whether the turn has come. It is released after one pass through the run queue.
async fn take_turn<K: Key + Send + 'static>(queue: &FairQueue<K>, owner: &K, until: Instant) -> bool {
    let Some(mut turn) = queue.enqueue(owner, 1, Urgency::Normal) else {
        return false;
    };
    if timeout_at(until, turn.granted()).await.is_err() {
        return false;
    }

    // In the holder's own task, any further poll would end the pass early.
    tokio::spawn(async move {
        yield_now().await;
        drop(turn);
    });
    true
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use tokio::task::JoinHandle;

    use super::*;

    fn start_request(queues: &Arc<CpuQueues>, owner: u16, priority: Priority) -> JoinHandle<bool> {
        let queues = queues.clone();
        let owner = Owner::Address([0x2001, 0xdb8, 0, 0, 0, 0, 0, owner].into());
        let until = Instant::now() + Duration::from_secs(600);
        tokio::spawn(async move { queues.take_turn(&owner, priority, until).await })
    }

    fn finished<T>(tasks: &[JoinHandle<T>]) -> usize {
        tasks.iter().filter(|task| task.is_finished()).count()
    }

    #[tokio::test]
    async fn a_flood_is_overtaken_by_other_owners_and_by_every_other_priority() {
        for (owner, priority) in [(2, Priority::System), (1, Priority::Probe), (1, Priority::Critical)] {
            let queues = Arc::new(CpuQueues::new(1));
            let flood: Vec<_> = (0..2000).map(|_| start_request(&queues, 1, Priority::System)).collect();
            assert!(start_request(&queues, owner, priority).await.unwrap());
            assert!(finished(&flood) < 200, "{priority:?}");

            queues.record_delay(Duration::ZERO);
            assert!(queues.is_short());
            assert!(join_all(flood).await.into_iter().all(Result::unwrap));
            queues.record_delay(Duration::ZERO);
            assert!(!queues.is_short());
        }
    }

    #[tokio::test]
    async fn an_administrator_overtakes_the_heartbeats_of_many_nodes() {
        let queues = Arc::new(CpuQueues::new(1));
        let heartbeats: Vec<_> = (1..5000)
            .map(|node| start_request(&queues, node, Priority::Heartbeat))
            .collect();
        assert!(start_request(&queues, 0, Priority::Critical).await.unwrap());
        assert!(finished(&heartbeats) < 500);
    }

    /// Returns how many connections get a turn in one pass, at this delay.
    async fn connections_per_pass(queues: &CpuQueues, delay: Duration) -> usize {
        queues.record_delay(delay);
        let turns = (0..100).map(|port| queues.take_connection_turn(([192, 0, 2, 1], port).into()));
        let granted = turns.filter_map(FutureExt::now_or_never).count();
        while queues.connections.held() > 0 {
            yield_now().await;
        }
        granted
    }

    #[tokio::test]
    async fn the_turns_of_connections_get_fewer_as_the_delay_grows_but_a_quarter_remains() {
        let queues = CpuQueues::new(1);
        for (milliseconds, turns) in [(0, 64), (10, 32), (20, 22), (3_600_000, 16), (0, 64)] {
            assert_eq!(connections_per_pass(&queues, Duration::from_millis(milliseconds)).await, turns);
        }
    }

    #[tokio::test]
    async fn a_long_delay_leaves_heartbeats_all_their_turns_and_workloads_one() {
        let queues = CpuQueues::new(1);
        queues.record_delay(Duration::from_secs(3600));
        let owner = Owner::Address([192, 0, 2, 1].into());
        let until = Instant::now() + Duration::from_secs(600);

        for (priority, expected) in [(Priority::Workload, 1), (Priority::Heartbeat, 16), (Priority::Critical, 16)] {
            let turns = (0..100).map(|_| queues.take_turn(&owner, priority, until));
            assert_eq!(turns.filter_map(FutureExt::now_or_never).count(), expected, "{priority:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_goes_on_without_a_turn_before_its_heartbeat_times_out() {
        let queues = CpuQueues::new(1);
        let address = |port| SocketAddr::from(([192, 0, 2, 1], port));
        let ports = 1..=CONNECTION_TURNS.max as u16;
        let _all_turns: Vec<_> = ports
            .map(|port| queues.connections.enqueue(&address(port), 1, Urgency::Normal))
            .collect();

        let began = Instant::now();
        queues.take_connection_turn(address(0)).await;
        assert_eq!(began.elapsed(), CONNECTION_WAIT_MAX);
        assert_eq!(queues.connections.waiting(), 0);
    }

    #[tokio::test]
    async fn the_cpu_stays_short_while_connections_wait() {
        let queues = CpuQueues::new(1);
        let connect = |port| Box::pin(queues.take_connection_turn(([192, 0, 2, 1], port).into()));
        let mut connections: Vec<_> = (0..1000).map(connect).collect();
        connections.retain_mut(|turn| turn.now_or_never().is_none());
        queues.record_delay(Duration::ZERO);
        assert!(queues.is_short());

        join_all(connections).await;
        queues.record_delay(Duration::ZERO);
        assert!(!queues.is_short());
    }
}
