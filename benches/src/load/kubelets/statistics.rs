//! What the clients of a simulated cluster observe, phase by phase.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use anyhow::Result;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::load::counters::Counters;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    RenewLease,
    PatchPodStatus,
    PatchNodeStatus,
    CreatePod,
    GetPod,
    ListNamespace,
    ListCluster,
}

impl Operation {
    fn title(self) -> &'static str {
        match self {
            Operation::RenewLease => "Lease renewal",
            Operation::PatchPodStatus => "Pod status patch",
            Operation::PatchNodeStatus => "Node status patch",
            Operation::CreatePod => "create Pod",
            Operation::GetPod => "GET Pod",
            Operation::ListNamespace => "LIST the Pods of a namespace",
            Operation::ListCluster => "LIST all Pods",
        }
    }

    fn is_list(self) -> bool {
        matches!(self, Operation::ListNamespace | Operation::ListCluster)
    }

    /// Kubernetes' service level objective for the 99th percentile of the latency.
    fn objective(self) -> Duration {
        Duration::from_secs(if self.is_list() { 30 } else { 1 })
    }

    /// The server's default timeout for lists, and otherwise the kubelet's for its heartbeats.
    pub fn timeout(self) -> Duration {
        Duration::from_secs(if self.is_list() { 60 } else { 10 })
    }
}

#[derive(Default)]
pub struct Statistics(Mutex<State>);

#[derive(Default)]
struct State {
    phase: Phase,
    /// The start of each write whose event has not reached its kubelet, by the name of the Pod.
    awaited: HashMap<String, Instant>,
    watches_down: u64,
}

/// The observations between two calls of [`Statistics::end_phase`]. A request belongs to the phase in which it ends.
#[derive(Default)]
pub struct Phase {
    requests: BTreeMap<Operation, Counters>,
    /// From the start of a write until its event reaches the kubelet.
    watch_lag: Counters,
    /// From the failure of a watch until its informer is in sync again.
    watch_outages: Counters,
    /// Between two successful renewals of a Lease.
    lease_gaps: Counters,
    /// At the end of the phase: the watches that have not recovered, and the age of the oldest event that is missing.
    watches_down: u64,
    oldest_awaited: Duration,
}

impl Statistics {
    pub fn count(&self, operation: Operation, latency: Duration, result: Result<u64>) {
        self.0.lock().phase.requests.entry(operation).or_default().count(latency, result);
    }

    /// Runs a write of a Pod, and measures how long its event takes.
    pub async fn expect_event(&self, pod: String, write: impl Future<Output = Result<u64>>) -> Result<u64> {
        self.0.lock().awaited.insert(pod.clone(), Instant::now());
        let mut unconfirmed = UnconfirmedWrite(self, Some(pod));
        let bytes = write.await?;
        unconfirmed.1 = None;
        Ok(bytes)
    }

    pub fn event_arrived(&self, name: &str) {
        let mut state = self.0.lock();
        if let Some(written) = state.awaited.remove(name) {
            state.phase.watch_lag.count(written.elapsed(), Ok(0));
        }
    }

    pub fn lease_renewed(&self, gap: Duration) {
        self.0.lock().phase.lease_gaps.count(gap, Ok(0));
    }

    pub fn watch_failed(&self, error: &anyhow::Error, was_up: bool) {
        let mut state = self.0.lock();
        state.watches_down += u64::from(was_up);
        state.phase.watch_outages.failed += 1;
        state.phase.watch_outages.first_failure.get_or_insert_with(|| format!("{error:#}"));
    }

    pub fn watch_recovered(&self, outage: Duration) {
        let mut state = self.0.lock();
        state.watches_down -= 1;
        state.phase.watch_outages.count(outage, Ok(0));
    }

    /// Explains why a watch is not in sync.
    pub fn watch_failure(&self) -> String {
        self.0.lock().phase.watch_outages.first_failure.clone().unwrap_or("initial events are missing".to_owned())
    }

    pub fn end_phase(&self) -> Phase {
        let mut state = self.0.lock();
        let oldest_awaited = state.awaited.values().map(Instant::elapsed).max().unwrap_or_default();
        Phase { watches_down: state.watches_down, oldest_awaited, ..std::mem::take(&mut state.phase) }
    }
}

/// Stops waiting for the event of a write that fails or times out, because it may have none.
struct UnconfirmedWrite<'a>(&'a Statistics, Option<String>);

impl Drop for UnconfirmedWrite<'_> {
    fn drop(&mut self) {
        if let Some(pod) = &self.1 {
            self.0.0.lock().awaited.remove(pod);
        }
    }
}

impl Phase {
    fn rows(&self) -> impl Iterator<Item = (&'static str, &Counters, Option<Duration>)> {
        let requests = self
            .requests
            .iter()
            .map(|(operation, counters)| (operation.title(), counters, Some(operation.objective())));
        let others = [
            ("watch lag", &self.watch_lag, None),
            ("watch outage, and attempts that failed", &self.watch_outages, None),
            ("time between Lease renewals", &self.lease_gaps, None),
        ];
        requests.chain(others).filter(|(_, counters, _)| counters.done + counters.failed > 0)
    }

    /// Times are in seconds.
    pub fn json(&self) -> Value {
        let row = |(title, counters, objective): (&str, &Counters, Option<Duration>)| {
            json!({
                "title": title, "done": counters.done, "failed": counters.failed, "example_failure": counters.first_failure,
                "p50": seconds(counters, 50.0), "p99": seconds(counters, 99.0), "max": seconds(counters, 100.0),
                "objective": objective.map(|objective| objective.as_secs_f64()),
                "met": objective.map(|objective| meets(counters, objective)),
            })
        };
        json!({
            "rows": self.rows().map(row).collect::<Vec<_>>(),
            "watches_down": self.watches_down, "oldest_awaited_event": self.oldest_awaited.as_secs_f64(),
        })
    }

    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.rows().map(|(title, counters, _)| {
            let (p50, p99) = (seconds(counters, 50.0) * 1e3, seconds(counters, 99.0) * 1e3);
            format!("{title}: {}, {} failed, p50 {p50:.1} ms, p99 {p99:.1} ms", counters.done, counters.failed)
        })
    }

    pub fn into_writes(self) -> Counters {
        let mut writes = Counters::default();
        for (operation, counters) in self.requests {
            if !operation.is_list() && operation != Operation::GetPod {
                writes.merge(counters);
            }
        }
        writes
    }
}

fn seconds(counters: &Counters, percentile: f64) -> f64 {
    counters.latency_us.value_at_percentile(percentile) as f64 / 1e6
}

/// Whether 99 % of the requests have succeeded within `objective`.
fn meets(counters: &Counters, objective: Duration) -> bool {
    100 * counters.latency_us.count_between(0, objective.as_micros() as u64) >= 99 * (counters.done + counters.failed)
}
