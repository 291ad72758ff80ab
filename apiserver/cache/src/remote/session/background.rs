//! Loads single resources while the session goes on applying events and acknowledging fences.
//!
//! A task reads the resource at its member's current revision and builds the indexes. The session keeps the resource's
//! events meanwhile, and applies the newer ones before any reader sees the resource. A load outlives a session, because
//! the next one continues with the next event.

use std::time::Duration;

use futures_util::future::select_all;
use kuorum_proto::error::failure_reason;
use kuorum_proto::v1;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::listing::{Listing, Reader};
use crate::inner::StoreInner;
use crate::resource::Resource;

/// With this many bytes of events kept for one load, the session waits for that load.
const BACKLOG_BYTES_MAX: usize = 256 << 20;
/// More objects take too long to index on a worker.
const INDEXED_ON_WORKER_MAX: usize = 256;
/// After this silence of its member, a load starts again on that of the current session.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The loads in progress: at most one of a deferred resource, and one of a resource that was registered later.
#[derive(Default)]
pub(super) struct BackgroundLoads(Vec<Load>);

struct Load {
    resource: Resource,
    is_deferred: bool,
    /// Returns whether the objects are installed.
    task: AbortOnDropHandle<bool>,
    backlog: Vec<v1::Event>,
    backlog_bytes: usize,
}

impl BackgroundLoads {
    /// Starts the loads that are due. `reader` must read from the session's member.
    pub fn start(&mut self, store: &StoreInner, reader: &Reader, position: Option<v1::Position>) {
        for (resource, is_deferred) in [(store.next_registered(), false), (store.next_deferred(), true)] {
            let is_busy = self.0.iter().any(|load| load.is_deferred == is_deferred);
            let Some(resource) = resource.filter(|_| !is_busy) else { continue };
            let range =
                v1::RangeRequest { position: position.clone(), ..reader.keyspace.range(&resource.spec().prefix) };
            let reader = Reader { idle_timeout: IDLE_TIMEOUT, ..reader.clone() };
            let task = tokio::spawn(load(reader, range, resource.clone(), store.context.progress.revision()));
            let task = AbortOnDropHandle::new(task);
            self.0.push(Load { resource, is_deferred, task, backlog: Vec::new(), backlog_bytes: 0 });
        }
    }

    /// Keeps the events of the resources that are being loaded.
    pub fn record(&mut self, events: &[v1::Event]) {
        for load in &mut self.0 {
            for event in events.iter().filter(|event| event.key.starts_with(load.resource.spec().prefix.as_bytes())) {
                load.backlog_bytes += size_of_val(event) + event.key.len() + event.value.len();
                load.backlog.push(event.clone());
            }
        }
    }

    pub fn has_room(&self) -> bool {
        self.0.iter().all(|load| load.backlog_bytes < BACKLOG_BYTES_MAX)
    }

    /// Waits for a load to end, and makes its resource readable if it has succeeded. Cancel safe.
    pub async fn finish_next(&mut self) {
        if self.0.is_empty() {
            return std::future::pending().await;
        }
        let (installed, index, _) = select_all(self.0.iter_mut().map(|load| &mut load.task)).await;
        let Load { resource, backlog, .. } = self.0.swap_remove(index);
        if matches!(installed, Ok(true)) {
            resource.apply(&backlog.iter().collect::<Vec<_>>());
            resource.set_loaded();
        }
    }

    /// Abandons the loads. When this returns, none of them changes its resource any more.
    pub async fn cancel(&mut self) {
        for load in self.0.drain(..) {
            load.task.abort();
            let _ = load.task.await;
        }
    }
}

/// Installs the objects of a revision that is not older than `since`, where the backlog begins.
async fn load(reader: Reader, range: v1::RangeRequest, resource: Resource, since: u64) -> bool {
    let (mut listing, prefix) = (Listing::default(), &resource.spec().prefix);
    let read = match reader.read(vec![range], std::slice::from_ref(&resource), &mut listing).await {
        Ok(()) if listing.revision < since => Err(Status::unavailable("the member is behind this front-end")),
        read => read,
    };
    if let Err(status) = read {
        tracing::warn!(prefix, reason = %failure_reason(&status), "a resource failed to load; retrying");
        tokio::time::sleep(RETRY_PAUSE).await;
        return false;
    }
    let (values, revision) = (listing.take(&resource), listing.revision);
    let objects = values.len();
    let install = || resource.install(values, revision);
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread if objects > INDEXED_ON_WORKER_MAX => tokio::task::block_in_place(install),
        _ => install(),
    }
    tracing::debug!(prefix, objects, revision, "loaded a resource");
    true
}
