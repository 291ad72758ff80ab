//! Coordinated leader election: one front-end chooses the holder of each Lease that has LeaseCandidates.

mod decision;
mod observed;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::index::Index;
use kuorum_apiserver_state::loopback::{Client, LoopbackError, Term};
use kuorum_apiserver_state::tasks::supervise;
use kuorum_cache::{Object, Resource};
use kuorum_kinds::kind::Kind;
use kuorum_schema::features::Gate;
use kuorum_schema::{Value, json};
use parking_lot::Mutex;

use crate::requests::{self, collection_path};
use crate::runtime::{Action, Controller, Outcome, Queue, Runner};
use crate::{ControllerError, leader};
use decision::{Candidate, Step, format_time, parse_time};
use observed::{Now, ObservedElection};

const GROUP: &str = "coordination.k8s.io";
/// The Lease of the front-end that holds the elections. It is kube-apiserver's.
const OWN_LEASE: &str = "leader-election-controller";
/// Most steps follow from a timeout, and not from a change, so each election is polled.
const INTERVAL: Duration = Duration::from_millis(500);

/// Holds the elections whenever this front-end leads, until it drains.
pub async fn run(app: &Arc<App>, identity: &str) {
    if !app.features().enabled(Gate::CoordinatedLeaderElection) {
        return;
    }

    let term = Term::default();
    let Some(runner) = build(app, term.clone()) else {
        return tracing::error!(
            "CoordinatedLeaderElection needs --runtime-config={GROUP}/v1beta1=true; no leader is elected"
        );
    };
    leader::run(app, OWN_LEASE, identity, &term, || supervise("coordinated-election", || runner.run(app))).await;
}

struct Elections {
    client: Client,
    candidate_kind: Arc<Kind>,
    /// By the name of their Lease.
    candidates: Index,
    leases: Resource,
    /// By the key of the Lease.
    observed: Mutex<HashMap<String, ObservedElection>>,
}

fn build(app: &Arc<App>, term: Term) -> Option<Runner> {
    let candidate_kind = app.served_kind(GROUP, "leasecandidates")?;
    let candidates = app.resource(&candidate_kind).ok()?;
    let (_, leases) = app.resource_named(GROUP, "v1", "leases").ok()?;
    let by_lease = Index::new(candidates.clone(), |candidate| Some(Candidate::new(&candidate.value()).lease));

    let queue = Queue::new(OWN_LEASE);
    queue.watch(&candidates, |change| {
        let candidate = change.object()?;
        Some(format!("{}/{}", candidate.namespace(), Candidate::new(&candidate.value()).lease))
    });

    let client = Client::new(app.clone()).in_term(term);
    Some(Runner::new(
        queue,
        Elections {
            client,
            candidate_kind,
            candidates: by_lease,
            leases,
            observed: Mutex::default(),
        },
    ))
}

impl Controller for Elections {
    /// The key is that of the Lease.
    async fn reconcile(&self, key: &str) -> Outcome {
        let (namespace, name) = key.split_once('/').unwrap_or_default();
        let (mut candidates, objects) = self.candidates_for(namespace, name)?;
        if candidates.is_empty() {
            self.observed.lock().remove(key);
            return Ok(Action::Done);
        }

        let lease = self.leases.view()?.get(namespace, name).map(|lease| lease.value());
        let now = Now { wall: SystemTime::now(), monotonic: Instant::now() };
        let renewed = self.observe(key, lease.as_ref(), &mut candidates, now);

        let mut current = Vec::new();
        let mut abandoned = Vec::new();
        for (candidate, object) in candidates.into_iter().zip(objects) {
            if candidate.is_abandoned(now.wall) {
                abandoned.push(object);
            } else if !candidate.is_expired(now.wall) {
                current.push(candidate);
            }
        }

        // Each write names the revision that it is based on, so one from a stale cache fails.
        match decision::next_step(&current, lease.as_ref(), renewed, now.wall) {
            Step::Wait => {}
            Step::Ping(candidates) => self.ping(namespace, &candidates, now.wall).await?,
            Step::Write(spec) => self.write_lease(namespace, name, lease, spec).await?,
        }

        for object in &abandoned {
            requests::delete(&self.client, &requests::object_path(&self.candidate_kind, object), &object.value())
                .await?;
        }
        Ok(Action::RecheckAfter(INTERVAL))
    }

    /// Elections may have ended, and candidates died, while another front-end led.
    async fn start(&self, _queue: &Queue) {
        self.observed.lock().clear();
    }
}

impl Elections {
    /// Returns the candidates for a Lease, and their objects in the same order.
    fn candidates_for(
        &self,
        namespace: &str,
        lease: &str,
    ) -> Result<(Vec<Candidate>, Vec<Arc<Object>>), ControllerError> {
        let objects = self.candidates.get(namespace, lease)?.into_iter();
        let parsed = objects.map(|object| (Candidate::new(&object.value()), object));
        Ok(parsed.filter(|(candidate, _)| candidate.lease == lease).unzip())
    }

    /// Puts the candidates' times on this front-end's clock, and returns when the Lease was renewed by that clock.
    fn observe(&self, key: &str, lease: Option<&Value>, candidates: &mut [Candidate], now: Now) -> Option<SystemTime> {
        let mut elections = self.observed.lock();
        let election = elections.entry(key.to_owned()).or_default();
        election.localize(candidates, now);

        let written = lease.and_then(|lease| lease["spec"]["renewTime"].as_str()).and_then(parse_time);
        election.lease_renewed(written, now)
    }

    async fn ping(&self, namespace: &str, candidates: &[&Candidate], now: SystemTime) -> Result<(), LoopbackError> {
        let collection = collection_path(&self.candidate_kind, namespace);
        for candidate in candidates {
            let metadata = json!({"resourceVersion": candidate.resource_version.as_str()});
            let ping = json!({"metadata": metadata, "spec": {"pingTime": format_time(candidate.ping_time(now))}});
            self.client
                .patch(&format!("{collection}/{}", escape_segment(&candidate.name)), &ping)
                .await?;
        }
        Ok(())
    }

    async fn write_lease(
        &self,
        namespace: &str,
        name: &str,
        existing: Option<Value>,
        spec: Value,
    ) -> Result<(), LoopbackError> {
        let collection = format!("/apis/{GROUP}/v1/namespaces/{}/leases", escape_segment(namespace));
        let written = match existing {
            None => {
                self.client
                    .post(&collection, &json!({"metadata": {"name": name}, "spec": spec}))
                    .await?
            }
            Some(mut lease) => {
                lease["spec"] = spec;
                self.client
                    .put(&format!("{collection}/{}", escape_segment(name)), &lease)
                    .await?
            }
        };

        let holder = written["spec"]["holderIdentity"].as_str();
        let preferred = written["spec"]["preferredHolder"].as_str();
        tracing::info!(namespace, lease = name, holder, preferred, "a coordinated election is decided");
        Ok(())
    }
}
