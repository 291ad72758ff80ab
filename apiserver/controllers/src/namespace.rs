//! The namespace controller deletes the contents of terminating namespaces and then finalizes them.

mod extensions;
mod remaining;

use std::collections::HashSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::custom;
use kuorum_apiserver_core::loopback::Client;
use kuorum_apiserver_core::request::query::escape_segment;
use kuorum_apiserver_core::status::ApiError;
use kuorum_cache::Object;
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::core_v1::Namespace;
use kuorum_schema::{Value, Verb};
use tokio::time::Instant;

use super::queue::Queue;
use super::{Controller, collection_path};
use crate::ControllerError;
use remaining::RemainingContent;

const SERVICE_ACCOUNT: &str = "namespace-controller";
/// The delay before a failed sync is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before rechecking a namespace whose contents wait for finalizers or a kubelet.
const REQUEUE_INTERVAL: Duration = Duration::from_secs(5);

pub struct NamespaceController {
    app: Arc<App>,
    client: Client,
    queue: Arc<Queue>,
}

impl Controller for NamespaceController {
    fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.work())
    }
}

impl NamespaceController {
    /// Creates the controller and subscribes it to namespaces and to deletions inside terminating namespaces.
    pub fn new(app: Arc<App>) -> Result<Self, ApiError> {
        let queue = Arc::new(Queue::new("namespace"));
        let (_, namespaces) = app.resource_named("", "v1", "namespaces")?;
        queue.follow(&namespaces, |_: Option<&Object>, after: Option<&Object>| {
            after.filter(|namespace| namespace.deleting()).map(|namespace| namespace.name().to_owned())
        });
        let (content, store) = (queue.clone(), app.store.clone());
        app.store.add_event_handlers(move |resource| {
            let (store, namespaces, prefix) = (store.clone(), namespaces.clone(), resource.spec().prefix.clone());
            resource.spec().namespaced.then(|| {
                content.observer(move |before: Option<&Object>, after: Option<&Object>| {
                    let namespace = before.filter(|_| after.is_none())?.namespace();
                    if !namespaces.get("", namespace)?.deleting() {
                        return None;
                    }
                    // Queue the namespace when the last object of a kind is deleted.
                    let remaining = store.resource(&prefix)?.snapshot().cursor(namespace, "").remaining();
                    (remaining == 0).then(|| namespace.to_owned())
                })
            })
        });
        Ok(NamespaceController { client: Client::for_controller(app.clone(), SERVICE_ACCOUNT), app, queue })
    }

    async fn work(&self) {
        let _open = self.queue.open();
        super::for_each_namespace(&self.app, |name| self.queue.add(name));
        loop {
            let name = self.queue.next().await;
            match self.sync(&name).await {
                Ok(true) => {}
                Ok(false) => self.queue.add_after(name, REQUEUE_INTERVAL),
                // A conflict, or the store is unavailable. The retry starts from the current state.
                Err(error) => {
                    tracing::debug!(namespace = name, %error, "failed to delete namespace contents; retrying");
                    self.queue.add_after(name, RETRY_INTERVAL);
                }
            }
        }
    }

    /// Deletes the contents of a terminating namespace and finalizes it once it is empty. Returns whether the work is
    /// done.
    async fn sync(&self, name: &str) -> Result<bool, ControllerError> {
        if super::is_namespace_active(&self.app, name) {
            return Ok(true);
        }
        let path = format!("/api/v1/namespaces/{}", escape_segment(name));
        let mut namespace = match self.client.get(&path).await {
            Ok(namespace) => namespace,
            Err(error) if error.code == 404 => return Ok(true),
            Err(error) => return Err(error.into()),
        };

        if object_meta(&namespace).deletion_timestamp().is_none()
            || !Namespace::of(&namespace).spec().finalizers().contains("kubernetes")
        {
            return Ok(true);
        }
        let remaining = self.delete_content(name).await?;
        if !remaining.is_empty() {
            remaining.set_conditions(&mut namespace);
            self.client.put(&format!("{path}/status"), &namespace).await?;
            return Ok(false);
        }
        let others: Vec<Value> = Namespace::of(&namespace)
            .spec()
            .finalizers()
            .iter()
            .filter(|finalizer| *finalizer != "kubernetes")
            .map(Value::from)
            .collect();
        Namespace::of_mut(&mut namespace).spec_mut().or_insert().finalizers_mut().set(others);
        self.client.put(&format!("{path}/finalize"), &namespace).await?;
        tracing::info!(namespace = name, "namespace emptied and finalized");
        Ok(true)
    }

    /// Deletes the pods, and everything else only after the last pod is gone, so that no pod outlives a NetworkPolicy
    /// or another object that confines it. Upstream: `OrderedNamespaceDeletion`.
    async fn delete_content(&self, name: &str) -> Result<RemainingContent, ControllerError> {
        // Other caches may lag behind the namespace cache, and a front-end that has just started does not serve custom
        // resources yet. Nothing can be created after the deletion timestamp is set, so one catch-up is enough.
        custom::catch_up(&self.app, Instant::now() + super::CATCH_UP_TIMEOUT).await?;
        let is_pod = |kind: &Arc<Kind>| kind.descriptor.group.is_empty() && kind.descriptor.plural == "pods";
        let (pods, others) = self.deletable_kinds().into_iter().partition(is_pod);
        let remaining = self.delete_kinds(name, pods).await?;
        if !remaining.is_empty() {
            return Ok(remaining);
        }
        let mut remaining = self.delete_kinds(name, others).await?;
        extensions::delete_content(&self.app, name, &mut remaining).await;
        Ok(remaining)
    }

    async fn delete_kinds(&self, name: &str, kinds: Vec<Arc<Kind>>) -> Result<RemainingContent, ControllerError> {
        let mut remaining = RemainingContent::default();
        let mut occupied = Vec::new();
        for kind in kinds {
            let Some(resource) = self.app.store.resource(&kind.storage_prefix) else { continue };
            // An object that cannot be decrypted still exists, and would reappear in a new namespace of the same name.
            remaining.failures.extend(resource.check_all_readable(name).err().map(|error| error.to_string()));
            match resource.has_objects(name).await {
                Ok(has_objects) => occupied.extend(has_objects.then_some((kind, resource))),
                Err(error) => remaining.failures.push(error.to_string()),
            }
        }
        if occupied.is_empty() {
            return Ok(remaining);
        }
        // A restore may undo the deletion at any time.
        for (kind, _) in occupied.iter().take_while(|_| !super::is_namespace_active(&self.app, name)) {
            // Some kinds default to orphaning their dependents, which would have to wait for the garbage collector.
            let path = collection_path(kind, name);
            if let Err(error) = super::delete_collection(&self.client, &path, "propagationPolicy=Background").await {
                remaining.failures.push(error.message);
            }
        }
        super::catch_up(&self.app).await?;
        for (kind, resource) in occupied {
            let mut count = 0;
            let record = |object: &Arc<Object>| {
                count += 1;
                remaining.add_finalizers(&object.value());
                ControlFlow::Continue(())
            };
            resource.for_each(name, "", record).await?;
            remaining.add_count(kind.descriptor.plural, kind.descriptor.group, count);
        }
        Ok(remaining)
    }

    /// Returns every namespaced kind that supports `deletecollection`.
    fn deletable_kinds(&self) -> Vec<Arc<Kind>> {
        let served = self.app.kinds.load();
        // One served version per resource is enough.
        let mut seen = HashSet::new();
        let deletable = served.registry.iter().filter(|kind| {
            kind.descriptor.scope == Scope::Namespaced
                && kind.descriptor.is_stored()
                && kind.descriptor.verbs.contains(&Verb::DeleteCollection)
                && seen.insert(kind.storage_prefix.as_str())
        });
        deletable.cloned().collect()
    }
}
