//! Tracks the open connections, and drains them in steps. See `docs/decisions/overload.md`.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kuorum_apiserver_http::watch_drain::WatchDrain;
use kuorum_cache::Cache;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The time between two connections, if the grace period allows. A kubelet costs its next front-end about a third of
/// it.
const INTERVAL: Duration = Duration::from_millis(20);
/// Bounds of the time that a client has to reconnect. client-go lists again after an empty watch of less than a second.
const RECONNECT_MIN: Duration = Duration::from_secs(1);
const RECONNECT_MAX: Duration = Duration::from_secs(5);
/// How long a new connection may take to send its first request, before it is closed nevertheless.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The caches are stale after 10 s without a fence. With these times, all watches have ended after 19 s.
const STALE_POLL: Duration = Duration::from_secs(1);
const STALE_GRACE_PERIOD: Duration = Duration::from_secs(6);
/// The time between two drains of a stale front-end. Each costs every client a TLS handshake.
const STALE_PAUSE: Duration = Duration::from_secs(15);
/// The time in which a load balancer usually notices that a front-end is not ready.
const BALANCER_DELAY: Duration = Duration::from_secs(10);

/// The drain of one connection.
#[derive(Default)]
pub struct Drain {
    pub watches: WatchDrain,
    /// Notified on each request.
    pub requested: Notify,
    begin: CancellationToken,
}

impl Drain {
    /// Resolves when the connection must stop taking requests. Clients do not retry the first one, so it is awaited.
    pub async fn begun(&self) {
        let _ = timeout(FIRST_REQUEST_TIMEOUT, self.requested.notified()).await;
        self.begin.cancelled().await;
    }

    pub fn has_begun(&self) -> bool {
        self.begin.is_cancelled()
    }

    /// Ends one watch once the drain has begun. Poll it after GOAWAY. Go dials once for each request that finds no
    /// connection, so this watch opens the connection that the others then use.
    pub async fn end_oldest_watch(&self) -> Infallible {
        self.begin.cancelled().await;
        self.watches.end_oldest();
        std::future::pending().await
    }

    /// Takes all remaining steps at once.
    pub fn finish(&self) {
        self.begin.cancel();
        self.watches.end_all();
    }
}

/// The order in which connections are drained.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    /// Clients on this machine come last, since they often know no other front-end.
    is_local: bool,
    id: u64,
}

type Open = Mutex<BTreeMap<Position, Arc<Drain>>>;

/// The open connections. Dropping it finishes the drain of each.
#[derive(Default)]
pub struct Connections {
    open: Arc<Open>,
    tasks: TaskTracker,
    next_id: u64,
}

impl Connections {
    /// Runs a connection in a task of its own.
    pub fn spawn(&mut self, is_local: bool, drain: Arc<Drain>, connection: impl Future<Output = ()> + Send + 'static) {
        let open = self.open.clone();
        let position = Position { is_local, id: self.next_id };
        self.next_id += 1;
        open.lock().insert(position, drain);
        self.tasks.spawn(connection.map(move |()| drop(open.lock().remove(&position))));
    }

    /// Begins the drain of one connection after the other, and finishes each when its client has had time to reconnect.
    pub async fn drain(&self, grace_period: Duration) {
        tokio::select! {
            biased;
            () = drain_in_steps(&self.open, grace_period) => {}
            () = self.closed() => {}
        }
    }

    /// Drains the connections whenever `is_stale` holds, so that their clients dial the balancer and watch elsewhere.
    /// Those that come back are drained again, because another front-end may recover before this one.
    pub fn drain_while_stale<F: Fn() -> bool>(&self, is_stale: F) -> impl Future<Output = Infallible> + use<F> {
        let open = self.open.clone();
        async move {
            loop {
                while !is_stale() {
                    sleep(STALE_POLL).await;
                }

                let drained = async {
                    // New watches are refused by now, so none is very short. The front-ends of a zone take turns.
                    sleep(RECONNECT_MIN.mul_f64(rand::random_range(1.0..2.0))).await;
                    tracing::warn!("caches are stale: ending all watches, and asking clients to reconnect");
                    drain_in_steps(&open, STALE_GRACE_PERIOD).await;
                    sleep(STALE_PAUSE).await;
                };

                let recovered = async {
                    while is_stale() {
                        sleep(STALE_POLL / 10).await;
                    }
                };
                tokio::select! {
                    biased;
                    () = recovered => {}
                    () = drained => {}
                }
            }
        }
    }

    /// Drains the connections once each time that `lacks_keys` has come to hold. A client that returns after that has
    /// chosen this front-end, and may stay.
    pub fn drain_when_lacking_keys<F: Fn() -> bool>(&self, lacks_keys: F) -> impl Future<Output = Infallible> + use<F> {
        let open = self.open.clone();
        async move {
            loop {
                while !lacks_keys() {
                    sleep(STALE_POLL).await;
                }

                tracing::warn!("another front-end can read values that this one cannot: leaving the traffic to it");
                sleep(BALANCER_DELAY).await;
                if lacks_keys() {
                    drain_in_steps(&open, STALE_GRACE_PERIOD).await;
                }
                while lacks_keys() {
                    sleep(STALE_POLL).await;
                }
            }
        }
    }

    /// Drains all connections at once whenever the front-end closes. If only some watches of a controller ended, it would
    /// compare what the others still tell it with outdated objects.
    pub fn drain_when_closed(&self, cache: Cache) -> impl Future<Output = Infallible> + use<> {
        let open = self.open.clone();
        async move {
            loop {
                cache.wait_for_residence(|| cache.is_closed()).await;
                drain_in_steps(&open, Duration::ZERO).await;
                cache.wait_for_residence(|| !cache.is_closed()).await;
            }
        }
    }

    /// Resolves when no connection is open.
    pub async fn closed(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }

    pub fn count(&self) -> usize {
        self.tasks.len()
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        self.open.lock().values().for_each(|drain| drain.finish());
    }
}

async fn drain_in_steps(open: &Open, grace_period: Duration) {
    let drains = Vec::from_iter(open.lock().values().cloned());
    if grace_period.is_zero() {
        return drains.iter().for_each(|drain| drain.finish());
    }

    let count = u32::try_from(drains.len()).unwrap_or(u32::MAX).max(1);
    // The more clients move, the busier their next front-end is.
    let reconnect = (INTERVAL * count / 4).clamp(RECONNECT_MIN, RECONNECT_MAX).min(grace_period / 2);
    let interval = INTERVAL.min((grace_period - reconnect) / count);
    let begin = paced(&drains, Instant::now(), interval, |drain| drain.begin.cancel());
    let finish = paced(&drains, Instant::now() + reconnect, interval, Drain::finish);
    futures_util::future::join(begin, finish).await;
}

async fn paced(drains: &[Arc<Drain>], mut due: Instant, interval: Duration, step: fn(&Drain)) {
    for drain in drains {
        sleep_until(due).await;
        step(drain);
        due += interval;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the millisecond at which each connection's drain begins and finishes. The first connection is local.
    async fn schedule(count: usize, grace_seconds: u64) -> Vec<(u128, u128)> {
        let mut connections = Connections::default();
        let start = Instant::now();
        let times = Arc::new(Mutex::new(vec![(0, 0); count]));

        for index in 0..count {
            let drain = Arc::new(Drain::default());
            let times = times.clone();
            drain.requested.notify_one();
            connections.spawn(index == 0, drain.clone(), async move {
                drain.begun().await;
                let begun = start.elapsed().as_millis();
                drain.watches.clone().ended().await;
                times.lock()[index] = (begun, start.elapsed().as_millis());
            });
        }

        connections.drain(Duration::from_secs(grace_seconds)).await;
        connections.closed().await;
        assert!(connections.open.lock().is_empty());
        times.lock().clone()
    }

    #[tokio::test(start_paused = true)]
    async fn a_drain_takes_as_long_as_its_connections_need_within_the_grace_period() {
        assert_eq!(schedule(3, 0).await, [(0, 0); 3]);
        assert_eq!(schedule(3, 60).await, [(40, 1040), (0, 1000), (20, 1020)]);
        assert_eq!(schedule(3500, 80).await[..2], [(69_980, 74_980), (0, 5000)]);
        assert_eq!(schedule(5000, 15).await[..2], [(9998, 14_998), (0, 5000)]);
    }

    /// Returns how many watches of 5,000 connections have ended 9 s after the caches became stale for `seconds`.
    async fn ended_while_stale(seconds: u64) -> usize {
        let mut connections = Connections::default();
        let drains: Vec<Arc<Drain>> = std::iter::repeat_with(Arc::default).take(5000).collect();
        drains
            .iter()
            .for_each(|drain| connections.spawn(false, drain.clone(), std::future::pending()));

        let since = Instant::now() + Duration::from_millis(1);
        let stale = since..since + Duration::from_secs(seconds);
        let draining = connections.drain_while_stale(move || stale.contains(&Instant::now()));
        timeout(Duration::from_secs(9), draining).await.unwrap_err();
        drains.iter().filter(|drain| drain.watches.has_ended_all()).count()
    }

    #[tokio::test(start_paused = true)]
    async fn connections_are_drained_once_if_keys_are_missing_for_long() {
        for (seconds, is_drained) in [(3, false), (600, true)] {
            let mut connections = Connections::default();
            let [first, returned] = [(); 2].map(|()| Arc::new(Drain::default()));
            connections.spawn(false, first.clone(), std::future::pending());

            let until = Instant::now() + Duration::from_secs(seconds);
            let mut draining = Box::pin(connections.drain_when_lacking_keys(move || Instant::now() < until));
            timeout(Duration::from_secs(30), &mut draining).await.unwrap_err();
            connections.spawn(false, returned.clone(), std::future::pending());
            timeout(Duration::from_secs(300), draining).await.unwrap_err();

            assert_eq!(first.watches.has_ended_all(), is_drained);
            assert!(!returned.watches.has_ended_all());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn watches_end_unless_the_caches_are_stale_only_briefly() {
        assert_eq!([ended_while_stale(2).await, ended_while_stale(60).await], [0, 5000]);
    }
}
