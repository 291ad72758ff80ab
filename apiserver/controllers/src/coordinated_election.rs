//! Coordinated leader election: one front-end chooses the holder of each Lease that has LeaseCandidates.

mod decision;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::loopback::{Client, LoopbackError};
use kuorum_apiserver_core::request::query::escape_segment;
use kuorum_apiserver_core::tasks::supervise;
use kuorum_cache::Resource;
use kuorum_kinds::kind::Kind;
use kuorum_schema::features::Gate;
use kuorum_schema::json;

use crate::{collection_path, leader};
use decision::{Candidate, Step, format_time};

const GROUP: &str = "coordination.k8s.io";
/// The Lease of the front-end that holds the elections. It is kube-apiserver's.
const OWN_LEASE: &str = "leader-election-controller";
/// Most steps follow from a timeout, and not from a change, so the caches are polled.
const INTERVAL: Duration = Duration::from_millis(500);

/// Holds the elections whenever this front-end leads, until it drains.
pub async fn run(app: &Arc<App>, identity: &str) {
    if !app.features().enabled(Gate::CoordinatedLeaderElection) {
        return;
    }
    let Some(elections) = Elections::new(app) else {
        return tracing::error!(
            "CoordinatedLeaderElection needs --runtime-config={GROUP}/v1beta1=true; no leader is elected"
        );
    };
    leader::run(app, OWN_LEASE, identity, || supervise("coordinated-election", || elections.run())).await;
}

struct Elections {
    client: Client,
    candidates: (Arc<Kind>, Resource),
    leases: (Arc<Kind>, Resource),
}

impl Elections {
    fn new(app: &Arc<App>) -> Option<Self> {
        let candidates =
            app.resource_named(GROUP, app.served_kind(GROUP, "leasecandidates")?.descriptor.version, "leasecandidates");
        let leases = app.resource_named(GROUP, "v1", "leases");
        Some(Elections { client: Client::new(app.clone()), candidates: candidates.ok()?, leases: leases.ok()? })
    }

    async fn run(&self) {
        loop {
            let mut by_lease: BTreeMap<(String, String), Vec<Candidate>> = BTreeMap::new();
            for object in self.candidates.1.snapshot().iter() {
                let candidate = Candidate::new(&object.value());
                by_lease.entry((object.namespace().to_owned(), candidate.lease.clone())).or_default().push(candidate);
            }
            for ((namespace, lease), candidates) in by_lease {
                if let Err(error) = self.advance(&namespace, &lease, candidates).await {
                    tracing::debug!(namespace, lease, %error, "a step of a coordinated election failed; retrying");
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Each write names the revision that it is based on, so one from a stale cache fails.
    async fn advance(&self, namespace: &str, name: &str, candidates: Vec<Candidate>) -> Result<(), LoopbackError> {
        let now = SystemTime::now();
        let path = |kind: &Kind, name: &str| format!("{}/{}", collection_path(kind, namespace), escape_segment(name));
        let (expired, candidates): (Vec<_>, Vec<_>) =
            candidates.into_iter().partition(|candidate| candidate.is_expired(now));
        for candidate in expired.iter().filter(|candidate| candidate.is_abandoned(now)) {
            let options = json!({"preconditions": {"resourceVersion": candidate.resource_version.as_str()}});
            self.client.send(http::Method::DELETE, &path(&self.candidates.0, &candidate.name), Some(&options)).await?;
        }
        let lease = self.leases.1.get(namespace, name).map(|lease| lease.value());
        match decision::next_step(&candidates, lease.as_ref(), now) {
            Step::Wait => {}
            Step::Ping(candidates) => {
                for Candidate { name, resource_version, .. } in candidates {
                    let metadata = json!({"resourceVersion": resource_version.as_str()});
                    let ping = json!({"metadata": metadata, "spec": {"pingTime": format_time(now)}});
                    self.client.patch(&path(&self.candidates.0, name), &ping).await?;
                }
            }
            Step::Write(spec) => {
                let written = match lease {
                    None => {
                        let lease = json!({"metadata": {"name": name}, "spec": spec});
                        self.client.post(&collection_path(&self.leases.0, namespace), &lease).await?
                    }
                    Some(mut lease) => {
                        lease["spec"] = spec;
                        self.client.put(&path(&self.leases.0, name), &lease).await?
                    }
                };
                let (holder, preferred) =
                    (written["spec"]["holderIdentity"].as_str(), written["spec"]["preferredHolder"].as_str());
                tracing::info!(namespace, lease = name, holder, preferred, "a coordinated election is decided");
            }
        }
        Ok(())
    }
}
