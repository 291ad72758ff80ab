//! Collects what the clients of a simulated cluster observe, phase by phase.

use std::sync::Arc;
use std::time::Instant;

use anyhow::Result;
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::phase::{Count, Operation, Phase, Role};
use crate::load::protobuf;

pub struct Statistics(Mutex<State>);

struct State {
    phase: Phase,
    phase_began: Instant,
    load_began: Instant,
    nodes: Vec<Node>,
    watches_down: u64,
    /// The resourceVersion of the latest write of a Pod.
    pod_version: u64,
}

#[derive(Clone, Default)]
struct Node {
    renewed: Option<Instant>,
    has_renewed_in_phase: bool,
    /// The Pod and the start of each write whose event has not reached the kubelet.
    awaited: Vec<(String, Instant)>,
}

impl Statistics {
    pub fn new(nodes: u64, pod_version: u64) -> Self {
        let phase = Phase::default();
        let now = Instant::now();
        let nodes = vec![Node::default(); nodes as usize];
        Statistics(Mutex::new(State {
            phase,
            phase_began: now,
            load_began: now,
            nodes,
            watches_down: 0,
            pod_version,
        }))
    }

    /// Records an operation that ends now, with the size of its response.
    pub fn record(&self, operation: Operation, began: Instant, result: Result<u64, &anyhow::Error>) {
        let mut state = self.0.lock();
        match result {
            Ok(bytes) => state.phase.row(operation).count(began.elapsed(), Ok(bytes)),
            Err(error) => state.phase.row(operation).count_failure(error),
        }
    }

    pub fn add(&self, role: Role, count: Count, amount: u64) {
        *self.0.lock().phase.counts.entry(role).or_default().entry(count).or_default() += amount;
    }

    /// Runs a write of a Pod, and measures how long its event takes. One that fails may have no event.
    pub async fn expect_event(&self, node: u64, pod: String, write: impl Future<Output = Result<Bytes>>) -> Result<()> {
        self.0.lock().nodes[node as usize].awaited.push((pod.clone(), Instant::now()));
        let result = write.await;
        let mut state = self.0.lock();
        let response = result.inspect_err(|_| state.nodes[node as usize].awaited.retain(|(name, _)| *name != pod))?;
        state.pod_version = state.pod_version.max(protobuf::metadata(&response)?.resource_version.parse()?);
        Ok(())
    }

    pub fn pods_arrived(&self, node: u64, has_arrived: impl Fn(&str) -> bool) {
        let state = &mut *self.0.lock();
        for (_, written) in state.nodes[node as usize].awaited.extract_if(.., |(pod, _)| has_arrived(pod)) {
            state.phase.row(Operation::WatchLag).count(written.elapsed(), Ok(0));
        }
    }

    pub fn pod_version(&self) -> u64 {
        self.0.lock().pod_version
    }

    pub fn lease_renewed(&self, node: u64, began: Instant) {
        let state = &mut *self.0.lock();
        let node = &mut state.nodes[node as usize];
        let previous = node.renewed.replace(Instant::now()).unwrap_or(state.load_began);
        state.phase.row(Operation::LeaseGap).count(previous.elapsed(), Ok(0));
        if began >= state.phase_began && !node.has_renewed_in_phase {
            node.has_renewed_in_phase = true;
            state.phase.last_node_back = Some(state.phase_began.elapsed().as_secs_f64());
            state.phase.first_renewal = state.phase.first_renewal.or(state.phase.last_node_back);
        }
    }

    pub fn locked_out(&self, began: Instant) {
        let state = &mut *self.0.lock();
        state.phase.lockouts.push(began.duration_since(state.phase_began).as_secs_f64());
    }

    pub fn begin_outage(self: &Arc<Self>) -> Outage {
        self.0.lock().watches_down += 1;
        Outage { statistics: self.clone(), began: Instant::now() }
    }

    /// Explains why a watch is not in sync.
    pub fn watch_failure(&self) -> String {
        let failure = self.0.lock().phase.row(Operation::WatchOutage).first_failure.clone();
        failure.unwrap_or("initial events are missing".to_owned())
    }

    /// Returns the phase so far, and what is outstanding. Times are in seconds.
    pub fn json(&self) -> Value {
        let state = self.0.lock();
        let age = |oldest: Option<Instant>| oldest.map_or(0.0, |moment| moment.elapsed().as_secs_f64());
        let awaited = state.nodes.iter().flat_map(|node| &node.awaited).map(|(_, written)| *written);
        let renewals = state.nodes.iter().map(|node| node.renewed.unwrap_or(state.load_began));
        let mut figures = json!(state.phase);
        figures["oldest_awaited_event"] = age(awaited.min()).into();
        figures["oldest_renewal"] = age(renewals.min()).into();
        figures["nodes_missing"] = state.nodes.iter().filter(|node| !node.has_renewed_in_phase).count().into();
        figures["watches_down"] = state.watches_down.into();
        figures["pod_version"] = state.pod_version.into();
        figures
    }

    /// Discards the figures of the kubelets' start.
    pub fn begin_load(&self) {
        self.end_phase();
        self.0.lock().load_began = Instant::now();
    }

    pub fn end_phase(&self) -> Phase {
        let mut state = self.0.lock();
        state.phase_began = Instant::now();
        state.nodes.iter_mut().for_each(|node| node.has_renewed_in_phase = false);
        std::mem::take(&mut state.phase)
    }
}

/// A watch is down until this is dropped.
pub struct Outage {
    statistics: Arc<Statistics>,
    began: Instant,
}

impl Drop for Outage {
    fn drop(&mut self) {
        let mut state = self.statistics.0.lock();
        state.watches_down -= 1;
        state.phase.row(Operation::WatchOutage).count(self.began.elapsed(), Ok(0));
        state.phase.last_watch_back = Some(state.phase_began.elapsed().as_secs_f64());
    }
}
