//! The CRD lifecycle controller: accepts names, establishes CRDs, and deletes the custom resources of a terminating
//! CRD.
//!
//! It runs on every front-end without leader election. Each write is conditional on the CRD's resource version, so a
//! front-end that loses the race finds nothing left to do.

mod names;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::clock::now;
use kuorum_apiserver_core::custom::{self, is_built_in};
use kuorum_apiserver_core::loopback::{Client, LoopbackError};
use kuorum_apiserver_core::objects::{fence, store_error};
use kuorum_apiserver_core::request::query::escape_segment;
use kuorum_apiserver_core::status::ApiError;
use kuorum_cache::{Expect, Object, Resource, Txn};
use kuorum_kinds::custom::conditions;
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::Value;
use kuorum_schema::api::apiextensions_v1::CustomResourceDefinition;
use kuorum_schema::value::ToValue;
use tokio::time::Instant;

use crate::queue::Queue;
use names::{NameIndex, SyncState};

const PATH: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// The number of CRDs synced concurrently. Workers spend most of their time waiting for the store.
const WORKERS: usize = 8;
/// The delay before retrying a failure.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The longest delay between checks on whether a terminating CRD's objects are gone, which is upstream's. Their finalizers
/// can stay for ever.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// The status transitions of a new CRD: API approval, accepted names and `Established`.
const STEPS_MAX: usize = 3;
/// The timeout for deleting an object.
const DELETE_TIMEOUT: Duration = Duration::from_secs(10);

/// A failure to sync a CRD. The retry starts again from the current state.
#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error(transparent)]
    Client(#[from] LoopbackError),
    #[error(transparent)]
    Api(#[from] ApiError),
}

pub async fn run(app: Arc<App>) {
    let app = &app;
    let Ok((_, resource)) = custom::crd_resource(app) else { return };
    let queue = Arc::new(Queue::new("crd"));
    let _open = queue.open();
    let names = Arc::new(NameIndex::new(queue.clone()));
    resource.add_event_handler(names.clone());
    let controller = CrdController { app, client: Client::new(app.clone()), resource, names, queue: queue.clone() };
    join_all((0..WORKERS).map(|_| controller.work())).await;
}

struct CrdController<'a> {
    app: &'a Arc<App>,
    client: Client,
    resource: Resource,
    names: Arc<NameIndex>,
    queue: Arc<Queue>,
}

impl CrdController<'_> {
    async fn work(&self) {
        loop {
            let name = self.queue.next().await;
            let started = Instant::now();
            match self.sync(&name).await {
                Ok(true) => {}
                // Checks take a hundredth of the time.
                Ok(false) => {
                    self.queue.add_after(name, (100 * started.elapsed()).clamp(RETRY_INTERVAL, POLL_INTERVAL_MAX))
                }
                Err(error) => {
                    tracing::debug!(crd = name, %error, "failed to sync CRD; retrying");
                    self.queue.add_after(name, RETRY_INTERVAL);
                }
            }
        }
    }

    /// Syncs one CRD. Returns whether there is nothing more to do until it changes.
    async fn sync(&self, name: &str) -> Result<bool, SyncError> {
        let Some(object) = self.resource.get("", name) else { return Ok(true) };
        if object.deleting() {
            let crd = object.value();
            let has_finalizer = object_meta(&crd).finalizers().contains(conditions::CLEANUP_FINALIZER);
            return if has_finalizer { self.finalize(&crd).await } else { Ok(true) };
        }
        if self.names.sync_state(name) != SyncState::Ready {
            // A CRD that waits for an older one is queued again once that one's names are decided.
            return Ok(true);
        }
        let (mut crd, others, now) = (object.value(), self.names.accepted_in_group(name), now());
        let before = CustomResourceDefinition::of(&crd).status().to_value();
        // Accept the names and establish the CRD in one write, so that clients never wait in between.
        for _ in 0..STEPS_MAX {
            let Some(status) = conditions::next_status(&crd, others.iter(), &now) else { break };
            CustomResourceDefinition::of_mut(&mut crd).status_mut().set(status);
        }
        if **CustomResourceDefinition::of(&crd).status() != before {
            self.client.put(&format!("{PATH}/{}/status", escape_segment(name)), &crd).await?;
        }
        Ok(true)
    }

    /// Deletes a CRD's custom resources and then removes its cleanup finalizer. Returns whether it was removed.
    async fn finalize(&self, crd: &Value) -> Result<bool, SyncError> {
        let (app, client) = (self.app, &self.client);
        // A front-end that has just started may not have loaded the CRD yet.
        custom::catch_up(app, Instant::now() + DELETE_TIMEOUT).await?;
        let name = object_meta(crd).name();
        // A restore may have undone the deletion meanwhile.
        if !self.resource.get("", name).is_some_and(|current| current.deleting()) {
            return Ok(false);
        }
        let path = format!("{PATH}/{}/status", escape_segment(name));
        let mut crd = crd.clone();
        let served = app.kinds.load_full();
        let spec = CustomResourceDefinition::of(&crd).spec();
        let (group, plural) = (spec.group(), spec.names().plural());
        let belongs_to_crd = |kind: &&Arc<Kind>| kind.custom.is_some() && kind.descriptor.plural == plural;
        // The storage version is preferred, because its objects can be deleted without a conversion webhook.
        let kind = served.registry.group(group).and_then(|group| {
            let versions = group.kinds().iter().chain(group.unserved()).filter(belongs_to_crd);
            versions.min_by_key(|kind| (!kind.is_served(), kind.descriptor.storage.is_some()))
        });
        if let Some(kind) = kind
            && !is_built_in(&served.registry, &crd)
        {
            if let Some(status) = conditions::deletion_in_progress_status(&crd, &now()) {
                CustomResourceDefinition::of_mut(&mut crd).status_mut().set(status);
                crd = client.put(&path, &crd).await?;
            }
            if let Err(error) = self.delete_objects(kind).await {
                if let Some(status) = conditions::deletion_failed_status(&crd, &error.to_string(), &now()) {
                    CustomResourceDefinition::of_mut(&mut crd).status_mut().set(status);
                    client.put(&path, &crd).await?;
                }
                return Err(error);
            }
            // The fence makes every acknowledged create visible; later creates are rejected because the CRD is
            // terminating.
            fence(app, Instant::now() + DELETE_TIMEOUT).await?;
            if app.resource(kind)?.has_objects("").await.map_err(store_error)? {
                return Ok(false);
            }
        }
        let remaining: Vec<Value> = object_meta(&crd)
            .finalizers()
            .iter()
            .filter(|name| *name != conditions::CLEANUP_FINALIZER)
            .map(Value::from)
            .collect();
        object_meta_mut(&mut crd).finalizers_mut().set(remaining);
        if let Some(status) = conditions::deletion_completed_status(&crd, &now()) {
            CustomResourceDefinition::of_mut(&mut crd).status_mut().set(status);
        }
        client.put(&path, &crd).await?;
        Ok(true)
    }

    /// Deletes all objects of a kind. Like upstream's `CRDFinalizer`, this bypasses admission, because an operator's
    /// webhook is often uninstalled before its CRDs.
    async fn delete_objects(&self, kind: &Arc<Kind>) -> Result<(), SyncError> {
        let (app, client) = (self.app, self.client.clone().without_admission());
        let objects = app.resource(kind)?;
        let mut start = String::new();
        let is_due = |object: &Object| !kind.is_served() || !waits_for_finalizers(object);
        while let Some(first) = objects.find(("", &start), 1, is_due).await.map_err(store_error)?.pop() {
            if !kind.is_served() {
                // Without a served version there is no API path, and no client can remove finalizers, so delete directly
                // in the store.
                let key = objects.key(first.namespace(), first.name());
                let txn = Txn::new().expect(key.clone(), Expect::ModRevision(first.revision())).delete(key);
                app.store.commit(txn, Instant::now() + DELETE_TIMEOUT).await.map_err(store_error)?;
                start = format!("{}\0", first.key());
                continue;
            }
            super::delete_collection(&client, &super::collection_path(kind, first.namespace()), "").await?;
            if kind.descriptor.scope == Scope::Cluster {
                break;
            }
            // '0' is the character after '/'.
            start = format!("{}0", first.namespace());
        }
        Ok(())
    }
}

fn waits_for_finalizers(object: &Object) -> bool {
    object.deleting() && !object_meta(&object.value()).finalizers().is_empty()
}
