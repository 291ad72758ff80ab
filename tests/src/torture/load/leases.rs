//! Runs client-go-style leader election on one Lease and checks that two candidates never lead at the same time.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use http::Method;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::super::api::{Api, SendOutcome};
use super::super::lock;
use super::super::recorder::{Counter, Recorder};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/torture/leases";
const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/torture/leases/leader";
/// A candidate takes over the Lease after observing no change for this long.
const LEASE_DURATION: Duration = Duration::from_secs(2);
const RENEW_INTERVAL: Duration = Duration::from_millis(400);
/// A leader steps down after this long, so that leadership keeps changing.
const TERM: Duration = Duration::from_secs(6);

/// The current leader and the time until which it may assume that it leads.
#[derive(Default)]
pub struct Leadership(Mutex<Option<(usize, Instant)>>);

impl Leadership {
    /// Records that `candidate` acquired or renewed the Lease with a request sent at `sent`.
    fn claim(&self, recorder: &Recorder, candidate: usize, sent: Instant) {
        let mut current = lock(&self.0);
        if let Some((other, until)) = *current
            && other != candidate
            && Instant::now() < until
        {
            recorder.report_violation(format!("candidates {other} and {candidate} lead at the same time"));
        }
        *current = Some((candidate, sent + LEASE_DURATION));
    }

    fn resign(&self, candidate: usize) {
        let mut current = lock(&self.0);
        current.take_if(|(leader, _)| *leader == candidate);
    }
}

/// Runs one candidate until `stop` is set.
pub async fn run(
    api: Api,
    recorder: Arc<Recorder>,
    leadership: Arc<Leadership>,
    id: usize,
    stop: watch::Receiver<bool>,
) {
    let identity = format!("candidate-{id}");
    let mut observed_version = String::new();
    let mut unchanged_since = Instant::now();
    let mut leads_since: Option<Instant> = None;

    for round in id.. {
        if *stop.borrow() {
            return;
        }

        tokio::time::sleep(RENEW_INTERVAL).await;
        let server = round % api.server_count();
        let lease = match api.send(server, Method::GET, LEASE, "").await {
            SendOutcome::Response(response) if response.code == 200 => {
                serde_json::from_slice::<Value>(&response.body).unwrap_or_default()
            }
            SendOutcome::Response(response) if response.code == 404 => Value::Null,
            _ => continue,
        };
        let version = lease["metadata"]["resourceVersion"].as_str().unwrap_or_default().to_owned();
        if version != observed_version {
            observed_version.clone_from(&version);
            unchanged_since = Instant::now();
        }

        let holder = lease["spec"]["holderIdentity"].as_str().unwrap_or_default();
        let is_holder = holder == identity;
        if !is_holder && !holder.is_empty() && unchanged_since.elapsed() <= LEASE_DURATION {
            leads_since = None;
            continue;
        }

        let resigns = is_holder && leads_since.is_some_and(|since| since.elapsed() > TERM);
        if resigns {
            // Stop leading before releasing the Lease.
            leadership.resign(id);
            leads_since = None;
        }

        let transitions = lease["spec"]["leaseTransitions"].as_u64().unwrap_or(0) + u64::from(!is_holder);
        let new = json!({
            "metadata": {
                "name": "leader",
                "resourceVersion": (!version.is_empty()).then_some(&version),
                // A renewal must change the object, or the other candidates would not observe it. A counter would not
                // do, because the Lease outlives the workload.
                "annotations": {"replaces": version},
            },
            "spec": {
                "holderIdentity": if resigns { "" } else { &identity },
                "leaseDurationSeconds": LEASE_DURATION.as_secs(),
                "leaseTransitions": transitions,
            },
        });

        let (method, path) = if lease.is_null() {
            (Method::POST, LEASES)
        } else {
            (Method::PUT, LEASE)
        };

        let sent = Instant::now();
        let outcome = api.send(server, method, path, new.to_string()).await;
        match outcome {
            SendOutcome::Response(response) if matches!(response.code, 200 | 201) => {
                recorder.increment(Counter::Checked);
                // A response that arrives after the lease duration does not confer leadership.
                if !resigns && sent.elapsed() < LEASE_DURATION {
                    leadership.claim(&recorder, id, sent);
                    leads_since.get_or_insert(sent);
                }
            }
            SendOutcome::Response(response) if matches!(response.code, 404 | 409) => {
                recorder.increment(Counter::Checked)
            }
            _ => {}
        }
    }
}
