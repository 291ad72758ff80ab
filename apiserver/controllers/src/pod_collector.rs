//! The Pod collector removes terminating Pods that no kubelet will remove. Upstream: `PodGCController`.
//!
//! Upstream also deletes Pods that nobody has asked to delete: all of a missing Node, and the oldest finished ones. A
//! cluster without kubelets keeps such Pods on purpose, so that needs the controller's name in `--controllers`.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_overload::cpu_isolation::checkpoint;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::loopback::Client;
use kuorum_apiserver_state::objects::conditions::set_condition;
use kuorum_cache::watch::Scope;
use kuorum_cache::{Namespaces, Object, Resource};
use kuorum_kinds::kind::Kind;
use kuorum_schema::api::core_v1::{Node, Pod, PodCondition};
use kuorum_schema::api::meta_v1::DeleteOptions;
use kuorum_schema::{Value, object};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::context::{Built, Context};
use crate::runtime::{Action, Change, Controller, Outcome, Queue, Runner};
use crate::{ControllerError, caches, requests};

/// How long a Node must be missing, as upstream. A kubelet may register it again.
const QUARANTINE: Duration = Duration::from_secs(40);
/// How long a deletion has for its second write, before the collector takes over.
const DELETION_TIME: Duration = Duration::from_secs(2);
/// With so many Pods waiting, one that was never scheduled is removed at once.
const CANDIDATES_MAX: usize = 1024;

/// The default of kube-controller-manager's `--terminated-pod-gc-threshold`, and how often it checks that.
const FINISHED_PODS_MAX: usize = 12_500;
const COUNT_INTERVAL: Duration = Duration::from_secs(20);

const FINISHED_PHASES: [&str; 2] = ["Succeeded", "Failed"];
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// Why a Pod is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    HalfDeleted,
    Unscheduled,
    NodeOutOfService,
    NodeMissing,
    TooManyFinished,
}

/// A Pod that is removed if the reason lasts.
struct Candidate {
    uid: String,
    reason: Reason,
    due: Instant,
}

struct PodCollector {
    app: Arc<App>,
    client: Client,
    kind: Arc<Kind>,
    pods: Resource,
    nodes: Resource,
    /// Whether it also deletes Pods that are not terminating.
    starts_deletions: bool,
    candidates: Mutex<BTreeMap<String, Candidate>>,
    /// The UIDs of the finished Pods beyond [`FINISHED_PODS_MAX`].
    surplus: Mutex<HashSet<String>>,
}

pub fn build(context: &Context) -> Built {
    let (kind, pods) = context.app.resource_named("", "v1", "pods")?;
    let nodes = context.resource("", "nodes")?;
    let starts_deletions = context.is_named;

    let queue = Queue::new("pod_garbage_collector");
    queue.watch(&pods, move |change| {
        let pod = change.object().filter(|pod| starts_deletions || pod.deleting())?;
        Some(pod.key().to_owned())
    });
    let all_pods = pods.clone();
    queue.watch_related(&nodes, move |change| affected_pods(&all_pods, change).unwrap_or_default());

    let collector = PodCollector {
        app: context.app.clone(),
        client: context.client("pod-garbage-collector"),
        kind,
        pods,
        nodes,
        starts_deletions,
        candidates: Mutex::default(),
        surplus: Mutex::default(),
    };
    Ok(vec![Runner::new(queue, collector)])
}

/// Returns the keys of a Node's Pods if the Node is new, gone or out of service.
fn affected_pods(pods: &Resource, change: Change<'_>) -> Option<Vec<String>> {
    let node = change
        .created()
        .or(change.deleted())
        .or_else(|| change.after.filter(|node| is_out_of_service(node)))?;
    let scope = Scope {
        field: Some((pods.field_index("spec.nodeName")?, node.name().to_owned())),
        ..Scope::default()
    };
    let pods = pods.view().ok()?;
    let mut cursor = pods.node_cursor(&pods.snapshot(), &scope, "")?;
    Some(std::iter::from_fn(|| cursor.next_object().map(|pod| pod.key().to_owned())).collect())
}

impl Controller for PodCollector {
    async fn reconcile(&self, key: &str) -> Outcome {
        let Some(object) = self
            .pods
            .view()?
            .get_key(key)
            .filter(|pod| self.starts_deletions || pod.deleting())
        else {
            self.candidates.lock().remove(key);
            return Ok(Action::Done);
        };
        let value = object.value();
        let pod = Pod::of(&value);

        let Some(reason) = self.reason(pod)? else {
            self.candidates.lock().remove(key);
            return Ok(Action::Done);
        };

        let time_left = self.time_left(key, pod, reason);
        if !time_left.is_zero() {
            return Ok(Action::RecheckAfter(time_left));
        }

        // The Node may have come back.
        caches::catch_up(&self.app).await?;
        if self.reason(pod)? != Some(reason) {
            return Ok(Action::RecheckAfter(Duration::ZERO));
        }

        self.remove(&object, reason).await?;
        Ok(Action::Done)
    }

    async fn start(&self, _: &Queue) {
        self.candidates.lock().clear();
        self.surplus.lock().clear();
    }

    async fn follow(&self, queue: &Queue) {
        if !self.starts_deletions {
            return;
        }

        loop {
            let surplus = self.oldest_finished().await;
            *self.surplus.lock() = surplus.iter().map(|pod| pod.uid.clone()).collect();
            surplus.iter().for_each(|pod| queue.add_unless_stuck(&pod.key));
            tokio::time::sleep(COUNT_INTERVAL).await;
        }
    }
}

impl PodCollector {
    fn reason(&self, pod: &Pod) -> Result<Option<Reason>, ControllerError> {
        let is_terminating = pod.metadata().deletion_timestamp().is_some();
        if caches::is_half_deleted(pod) {
            return Ok(Some(Reason::HalfDeleted));
        }
        // Only its finalizers keep such a Pod.
        if is_finished(pod) && pod.metadata().deletion_grace_period_seconds() == Some(0) {
            return Ok(None);
        }
        if self.surplus.lock().contains(pod.metadata().uid()) {
            return Ok(Some(Reason::TooManyFinished));
        }
        if pod.spec().node_name().is_empty() {
            return Ok(is_terminating.then_some(Reason::Unscheduled));
        }

        Ok(match caches::get(&self.nodes, "", pod.spec().node_name())? {
            None => Some(Reason::NodeMissing),
            Some(node) => (is_terminating && is_out_of_service(&node)).then_some(Reason::NodeOutOfService),
        })
    }

    /// Returns how much longer the reason must last. The time counts on this front-end's clock, from the first call.
    fn time_left(&self, key: &str, pod: &Pod, reason: Reason) -> Duration {
        let uid = pod.metadata().uid();
        let mut candidates = self.candidates.lock();
        if let Some(known) = candidates.get(key).filter(|known| known.uid == uid && known.reason == reason) {
            return known.due.saturating_duration_since(Instant::now());
        }

        // Nobody else finishes such a Pod. If a large Job is deleted, a timer for each would take as much as the Pods.
        if reason == Reason::Unscheduled && candidates.len() >= CANDIDATES_MAX {
            return Duration::ZERO;
        }

        let delay = if reason == Reason::NodeMissing { QUARANTINE } else { DELETION_TIME };
        candidates.insert(key.to_owned(), Candidate { uid: uid.to_owned(), reason, due: Instant::now() + delay });
        delay
    }

    /// Upstream: `markFailedAndDeletePodWithCondition`.
    async fn remove(&self, object: &Object, reason: Reason) -> Result<(), ControllerError> {
        let path = requests::object_path(&self.kind, object);
        let mut pod = object.value();

        // A Job's controller holds a Pod with its finalizer until it has finished.
        if !is_finished(Pod::of(&pod)) && reason != Reason::HalfDeleted {
            mark_failed(&mut pod, reason);
            pod = self.client.put(&format!("{path}/status"), &pod).await?;
        }

        let mut options = requests::delete_options(&pod);
        DeleteOptions::of_mut(&mut options).grace_period_seconds_mut().set(0);
        requests::delete_with(&self.client, &path, &options).await?;

        tracing::info!(pod = object.key(), ?reason, "Pod deleted by force");
        Ok(())
    }

    /// Returns the finished Pods beyond [`FINISHED_PODS_MAX`]. Upstream: `gcTerminated`.
    async fn oldest_finished(&self) -> Vec<FinishedPod> {
        let mut finished = Vec::new();
        if let Some(phase) = self.pods.field_index("status.phase")
            && self.pods.view().is_ok_and(|pods| pods.snapshot().len() > FINISHED_PODS_MAX)
        {
            for pod in caches::objects_to_queue(&self.pods, Namespaces::All) {
                if FINISHED_PHASES.contains(&pod.field(phase)) {
                    finished.extend(FinishedPod::new(pod.key(), Pod::of(&pod.value())));
                }
                checkpoint().await;
            }
        }
        surplus(finished, FINISHED_PODS_MAX)
    }
}

/// Its order is that of deletion: evicted Pods first, and then the oldest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FinishedPod {
    was_not_evicted: bool,
    created: String,
    key: String,
    uid: String,
}

impl FinishedPod {
    fn new(key: &str, pod: &Pod) -> Option<Self> {
        is_finished(pod).then(|| FinishedPod {
            was_not_evicted: pod.status().phase() != "Failed" || pod.status().reason() != "Evicted",
            created: pod.metadata().creation_timestamp().to_owned(),
            key: key.to_owned(),
            uid: pod.metadata().uid().to_owned(),
        })
    }
}

fn surplus(mut finished: Vec<FinishedPod>, kept: usize) -> Vec<FinishedPod> {
    finished.sort_unstable();
    finished.truncate(finished.len().saturating_sub(kept));
    finished
}

fn is_finished(pod: &Pod) -> bool {
    FINISHED_PHASES.contains(&pod.status().phase())
}

fn is_out_of_service(node: &Object) -> bool {
    let node = node.value();
    let node = Node::of(&node);
    let is_ready = || {
        node.status()
            .conditions()
            .iter()
            .any(|c| c.r#type() == "Ready" && c.status() == "True")
    };
    node.spec().taints().iter().any(|taint| taint.key() == OUT_OF_SERVICE) && !is_ready()
}

fn mark_failed(pod: &mut Value, reason: Reason) {
    let generation = Pod::of(pod).metadata().generation();
    let status = Pod::of_mut(pod).status_mut().or_insert();
    status.phase_mut().set("Failed");
    status.observed_generation_mut().set(generation);

    if reason == Reason::NodeMissing {
        let condition = object!(PodCondition {
            TYPE: "DisruptionTarget",
            STATUS: "True",
            REASON: "DeletionByPodGC",
            MESSAGE: "PodGC: node no longer exists",
            OBSERVED_GENERATION: generation,
        });
        set_condition(status, condition);
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn evicted_pods_go_first_and_then_the_oldest_finished_ones() {
        let pods = [
            ("running", "2020", json!({"phase": "Running"})),
            ("new", "2023", json!({"phase": "Failed"})),
            ("old", "2021", json!({"phase": "Succeeded"})),
            ("evicted", "2024", json!({"phase": "Failed", "reason": "Evicted"})),
        ];

        let deleted = |kept| {
            let finished = pods.iter().filter_map(|(key, year, status)| {
                FinishedPod::new(key, Pod::of(&json!({"metadata": {"creationTimestamp": year}, "status": status})))
            });
            surplus(finished.collect(), kept)
                .into_iter()
                .map(|pod| pod.key)
                .collect::<Vec<_>>()
        };
        assert_eq!(deleted(1), ["evicted", "old"]);
        assert!(deleted(4).is_empty());
    }
}
