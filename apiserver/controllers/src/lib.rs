//! The controllers that run inside a front-end, and the bootstrap of a cluster.
//!
//! Controllers are driven by cache events rather than by polling. Each one does a full resync when its front-end
//! becomes the leader.

pub mod address_repair;
pub mod api_services;
mod background;
pub mod bootstrap;
mod ca_file;
mod cluster_role_aggregation;
mod coordinated_election;
pub mod crds;
mod error;
mod expiry;
mod extension_objects;
pub mod extension_servers;
pub mod extension_trust;
pub mod flow_control;
mod garbage_collector;
mod leader;
pub mod legacy_tokens;
mod namespace;
mod policy_status;
mod protection;
pub mod queue;
mod resource_quota;
mod root_ca;
mod secret_tokens;
mod selection;
mod service_account;
mod service_cidr;
mod storage_migration;
mod storage_versions;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::loopback::{Client, LoopbackError};
use kuorum_apiserver_core::request::query::escape_segment;
use kuorum_kinds::kind::Kind;
use kuorum_schema::Value;
use tokio::time::{Duration, Instant};

use error::ControllerError;
use queue::Queue;

pub use background::start;
pub use selection::{Selection, run};

/// Timeout for the caches to catch up with the store.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// The objects that a controller reads from the store or deletes at a time.
const PAGE_OBJECTS: usize = 500;
/// The delay before a failed sync is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A control loop that needs to run on only one front-end.
trait Controller: Send + Sync {
    /// Runs forever. The future can be dropped and `run` called again.
    fn run(&self) -> BoxFuture<'_, ()>;
}

/// Waits until the caches contain every write acknowledged so far, so that a cache miss proves that an object is
/// absent.
async fn catch_up(app: &App) -> Result<(), ControllerError> {
    let caught_up = app.store.fence(Instant::now() + CATCH_UP_TIMEOUT).await;
    caught_up.map(drop).map_err(ControllerError::from)
}

/// Runs `sync` on every namespace, and then on each namespace added to the queue. A failure is logged with
/// `failure_message` and retried after [`RETRY_INTERVAL`].
async fn run_namespace_queue<F>(app: &App, queue: &Arc<Queue>, failure_message: &str, sync: impl Fn(String) -> F)
where
    F: Future<Output = Result<(), ControllerError>>,
{
    let _open = queue.open();
    for_each_namespace(app, |name| queue.add(name));
    loop {
        let namespace = queue.next().await;
        if let Err(error) = sync(namespace.clone()).await {
            tracing::debug!(namespace, %error, "{failure_message}");
            queue.add_after(namespace, RETRY_INTERVAL);
        }
    }
}

/// Calls `each` with the name of every cached namespace.
fn for_each_namespace(app: &App, mut each: impl FnMut(&str)) {
    if let Ok((_, namespaces)) = app.resource_named("", "v1", "namespaces") {
        namespaces.snapshot().iter().for_each(|namespace| each(namespace.name()));
    }
}

/// Whether a namespace exists and is not terminating.
fn is_namespace_active(app: &App, name: &str) -> bool {
    let namespaces = app.resource_named("", "v1", "namespaces");
    namespaces.is_ok_and(|(_, namespaces)| namespaces.get("", name).is_some_and(|n| !n.deleting()))
}

/// Returns the API path of a kind's collection in `namespace`, or at cluster scope if that is empty.
fn collection_path(kind: &Kind, namespace: &str) -> String {
    let base = if kind.descriptor.group.is_empty() { "api" } else { "apis" };
    let (version, plural) = (&kind.api_version, kind.descriptor.plural);
    match namespace {
        "" => format!("/{base}/{version}/{plural}"),
        namespace => format!("/{base}/{version}/namespaces/{}/{plural}", escape_segment(namespace)),
    }
}

/// Treats 404 and 409 as success: the object already exists, or its namespace is gone.
fn ignore_not_found_or_conflict(created: Result<Value, LoopbackError>) -> Result<(), ControllerError> {
    match created {
        Ok(_) => Ok(()),
        Err(error) if matches!(error.code, 404 | 409) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Deletes a collection in pages, because it may not fit into memory. `query` has further parameters.
async fn delete_collection(client: &Client, path: &str, query: &str) -> Result<(), LoopbackError> {
    let mut token = String::new();
    loop {
        let page = client.delete(&format!("{path}?limit={PAGE_OBJECTS}&continue={token}&{query}")).await?;
        match page["metadata"]["continue"].as_str() {
            None | Some("") => return Ok(()),
            Some(next) => token = next.to_owned(),
        }
    }
}
