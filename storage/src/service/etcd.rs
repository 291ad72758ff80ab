//! The operational part of etcd's v3 API, for etcdctl and kubeadm (`docs/operations/members.md`). Calls are translated
//! to those of [`ClusterService`], which authorizes them and forwards them to the leader.

mod errors;
mod kv;
mod maintenance;
mod members;
mod snapshot;

use std::time::Duration;

use axum::routing::{MethodRouter, any};
use kuorum_etcd::api::ResponseHeader;
use kuorum_etcd::api::cluster_server::ClusterServer;
use kuorum_etcd::api::kv_server::KvServer;
use kuorum_etcd::api::maintenance_server::MaintenanceServer;
use tokio::time::Instant;
use tonic::{Extensions, Request, Response, Status};

use super::cluster::ClusterService;
use super::status::has_reached_no_leader;
use crate::tls::Role;
use crate::transport::access::require_role;

/// The version that a member reports to etcd's tools, which choose flags and calls by it.
pub const ETCD_VERSION: &str = concat!("3.6.0+kuorum.", env!("CARGO_PKG_VERSION"));
/// The same without the patch release, which is what etcd reports as its cluster and storage versions.
pub const ETCD_API_VERSION: &str = "3.6.0";

const NO_KEYS: &str = "kuorum does not serve etcd's key, watch, lease and lock API, because its front-ends own the keys \
                       and values: run `kuorum apiserver` in place of kube-apiserver, and use the Kubernetes API";
const NO_AUTH: &str = "kuorum has no etcd users and roles, because it authorizes clients by their certificates: issue \
                       one with `kuorum pki`";
const NO_DOWNGRADE: &str =
    "kuorum has feature levels in place of etcd's cluster version: see `kuorum ctl feature-level --help`";

/// The roles that may read the status and the member list.
const READERS: &[Role] = &[Role::Operator, Role::Peer, Role::FrontEnd];

/// How long a change waits for a leader. Go clients do not repeat changes themselves.
const LEADER_WAIT: Duration = Duration::from_secs(3);
const LEADER_RETRY: Duration = Duration::from_millis(50);

/// Returns the routes of all of etcd's services.
pub fn etcd_routes(cluster: ClusterService) -> axum::Router {
    let service = EtcdService { cluster };
    axum::Router::new()
        .route_service("/etcdserverpb.Cluster/{*method}", ClusterServer::new(service.clone()))
        .route_service("/etcdserverpb.Maintenance/{*method}", MaintenanceServer::new(service.clone()))
        .route_service("/etcdserverpb.KV/Range", KvServer::new(service))
        .route("/etcdserverpb.KV/{*method}", unimplemented(NO_KEYS))
        .route("/etcdserverpb.Watch/{*method}", unimplemented(NO_KEYS))
        .route("/etcdserverpb.Lease/{*method}", unimplemented(NO_KEYS))
        .route("/v3lockpb.Lock/{*method}", unimplemented(NO_KEYS))
        .route("/v3electionpb.Election/{*method}", unimplemented(NO_KEYS))
        .route("/etcdserverpb.Auth/{*method}", unimplemented(NO_AUTH))
        .route("/etcdserverpb.Maintenance/Downgrade", unimplemented(NO_DOWNGRADE))
}

fn unimplemented(reason: &'static str) -> MethodRouter {
    any(async move || Status::unimplemented(reason).into_http::<axum::body::Body>())
}

#[derive(Clone)]
struct EtcdService {
    cluster: ClusterService,
}

/// The identity of a client, on whose behalf [`ClusterService`] is called.
struct Caller(Extensions);

impl Caller {
    fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(Default::default(), self.0.clone(), message)
    }
}

impl EtcdService {
    /// Checks the caller's role before anything about the cluster is revealed, and then the metadata that Go's
    /// `WithRequireLeader` sets.
    fn admit<T>(&self, request: Request<T>, roles: &[Role]) -> Result<(Caller, T), Status> {
        require_role(&request, roles)?;
        let (metadata, extensions, message) = request.into_parts();
        if metadata.get("hasleader").is_some_and(|value| value == "true") && !self.has_leader() {
            return Err(errors::no_leader());
        }
        Ok((Caller(extensions), message))
    }

    fn has_leader(&self) -> bool {
        self.cluster.node.status().borrow().leader.is_some()
    }

    /// Waits until this member has applied everything that was acknowledged before the call.
    async fn fence(&self) -> Result<(), Status> {
        self.cluster.fences.read().await.map(drop).map_err(|_| errors::no_leader())
    }

    fn header(&self) -> Option<ResponseHeader> {
        Some(ResponseHeader {
            cluster_id: self.cluster.identity.cluster_id,
            member_id: self.cluster.identity.member_id,
            revision: signed(self.cluster.store.hub().current_progress().revision),
            raft_term: self.cluster.node.status().borrow().term,
        })
    }
}

/// Repeats a call for as long as it reaches no leader, up to [`LEADER_WAIT`].
async fn at_leader<T, F>(call: impl Fn() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let deadline = Instant::now() + LEADER_WAIT;
    loop {
        match call().await {
            Err(status) if has_reached_no_leader(&status) => {}
            result => return result.map(Response::into_inner),
        }
        if Instant::now() >= deadline {
            return Err(errors::no_leader());
        }
        tokio::time::sleep(LEADER_RETRY).await;
    }
}

/// etcd's revisions and sizes are signed.
fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
