//! The garbage collector deletes objects whose owners are gone, and processes the `foregroundDeletion` and `orphan`
//! finalizers of terminating owners.
//!
//! It follows kube-controller-manager's rules. Every write is conditional on the resource version that the decision was
//! based on, so a changed object is evaluated again and two collectors can safely run at once.

mod cross_namespace;
mod extensions;
mod owners;
mod uncached;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use http::Method;
use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::custom;
use kuorum_apiserver_core::loopback::{Client, LoopbackError};
use kuorum_apiserver_core::request::query::escape_segment;
use kuorum_cache::StoreError;
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::meta_v1::{self, DeleteOptions, ObjectMeta, Preconditions};
use kuorum_schema::value::Name;
use kuorum_schema::{Value, json, object};
use tokio::time::Instant;

use super::extension_objects::{ExtensionObjects, ExtensionResource};
use super::queue::Queue;
use super::{CATCH_UP_TIMEOUT, Controller, collection_path};
use crate::ControllerError;
use owners::{GcMetadata, OwnerGraph, OwnerReference};

/// The number of objects processed concurrently. Each worker mostly waits for the store.
const WORKERS: usize = 16;
/// The delay before retrying after a conflict or failure.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The delay before retrying after a failure of an extension API server.
const EXTENSION_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The delay before rechecking an object whose owner's state is unknown or not watched. The object is kept meanwhile.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The field manager that kube-controller-manager uses.
const FIELD_MANAGER: &str = "kube-controller-manager";

const SERVICE_ACCOUNT: &str = "generic-garbage-collector";

const ORPHAN: &str = "orphan";
const FOREGROUND: &str = "foregroundDeletion";

pub struct GarbageCollector {
    app: Arc<App>,
    client: Client,
    /// The keys of the objects to process: their store keys, or paths for those of extension API servers.
    queue: Arc<Queue>,
    owners: Arc<OwnerGraph>,
    extensions: ExtensionObjects,
}

impl Controller for GarbageCollector {
    fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let _open = self.queue.open();
            self.owners.clear_waiting();
            self.queue.add(owners::ALL);
            self.enqueue_mirrored();
            tokio::join!(join_all((0..WORKERS).map(|_| self.work())), self.extensions.run(), self.follow_uncached());
        })
    }
}

/// An object being processed.
struct GcItem {
    source: Source,
    object: Value,
    meta: GcMetadata,
    /// The object's queue key.
    key: String,
}

/// Where an object is kept.
enum Source {
    Store(Arc<Kind>),
    Extension(ExtensionResource),
}

impl GcItem {
    fn namespace(&self) -> &str {
        object_meta(&self.object).namespace()
    }

    fn name(&self) -> &str {
        object_meta(&self.object).name()
    }

    fn is_deleting(&self) -> bool {
        object_meta(&self.object).deletion_timestamp().is_some()
    }

    fn is_finalizing(&self, finalizer: &str) -> bool {
        self.is_deleting() && self.meta.finalizers.iter().any(|name| name == finalizer)
    }

    fn path(&self, kind: &Kind) -> String {
        format!("{}/{}", collection_path(kind, self.namespace()), escape_segment(self.name()))
    }
}

/// The state of an object's owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OwnerState {
    Present,
    /// The owner is being deleted in the foreground and waits for its dependents.
    Waiting,
    Absent,
    /// The owner's kind is not served or cannot own this object, or the owner cannot be read.
    Unknown,
}

impl OwnerState {
    /// Returns the state of an owner, given the object that has its name.
    fn of(object: &Value, owner: &OwnerReference) -> Self {
        let meta = object_meta(object);
        match () {
            // An extension API server has responded with something other than an object.
            () if meta.uid().is_empty() => OwnerState::Unknown,
            () if meta.uid() != owner.uid => OwnerState::Absent,
            () if meta.deletion_timestamp().is_some() && meta.finalizers().contains(FOREGROUND) => OwnerState::Waiting,
            () => OwnerState::Present,
        }
    }
}

/// The action to take on a dependent, given the states of its owners.
#[derive(Debug, PartialEq, Eq)]
enum GcAction {
    Keep,
    /// Keep the object and remove its references to owners that are not [`OwnerState::Present`].
    RemoveOwners,
    Delete {
        /// Whether to delete in the foreground, because an owner also waits for this object's dependents.
        foreground: bool,
    },
    Undecided,
}

fn choose_action(owners: &[OwnerState], has_dependents: bool) -> GcAction {
    let any = |state| owners.contains(&state);
    match () {
        () if any(OwnerState::Unknown) => GcAction::Undecided,
        () if any(OwnerState::Present) && (any(OwnerState::Absent) || any(OwnerState::Waiting)) => {
            GcAction::RemoveOwners
        }
        () if owners.is_empty() || any(OwnerState::Present) => GcAction::Keep,
        () => GcAction::Delete { foreground: any(OwnerState::Waiting) && has_dependents },
    }
}

impl GarbageCollector {
    /// Creates the collector and subscribes it to every resource, including those registered later.
    pub fn new(app: Arc<App>) -> Self {
        let queue = Arc::new(Queue::new("garbage_collector_attempt_to_delete"));
        let owners = Arc::new(OwnerGraph::new(queue.clone()));
        let index = owners.clone();
        app.store.add_event_handlers(move |resource| Some(index.observer_for(resource)));
        GarbageCollector {
            client: Client::for_controller(app.clone(), SERVICE_ACCOUNT),
            extensions: ExtensionObjects::new(app.clone(), SERVICE_ACCOUNT, owners.clone()),
            app,
            queue,
            owners,
        }
    }

    fn enqueue_deleted(&self) {
        for kind in self.app.kinds.load().registry.stored() {
            let Ok(resource) = self.app.resource(kind) else { continue };
            for object in resource.snapshot().iter().filter(|object| object.deleting()) {
                self.queue.add(&[&kind.storage_prefix, object.key()].concat());
            }
        }
    }

    async fn work(&self) {
        loop {
            let key = self.queue.next().await;
            if matches!(key.as_str(), owners::ALL | owners::DEPENDENTS) {
                self.owners.enqueue_all();
            }
            if key == owners::ALL {
                self.enqueue_deleted();
            }
            self.handle(key).await;
        }
    }

    /// Processes the object at a queue key, and queues it again if that fails.
    async fn handle(&self, key: String) {
        let result = match self.find(&key).await {
            Ok(Some(item)) => self.process(&item).await,
            found => found.map(drop),
        };
        match result {
            Ok(()) => {}
            Err(ControllerError::Extension(error)) => {
                let error = error.to_string();
                tracing::warn!(key, error, "garbage collection waits for an extension API server");
                self.queue.add_after(key, EXTENSION_RETRY_INTERVAL);
            }
            Err(error @ ControllerError::Store(StoreError::Unreadable { .. })) => {
                tracing::debug!(key, %error, "garbage collection skips an object");
            }
            Err(error) => {
                tracing::debug!(key, %error, "garbage collection failed; retrying");
                self.queue.add_after(key, RETRY_INTERVAL);
            }
        }
    }

    /// Returns the object at a queue key. If it is gone, its dependents have already been queued.
    async fn find(&self, key: &str) -> Result<Option<GcItem>, ControllerError> {
        let served = self.app.kinds.load_full();
        let stored = served.registry.stored().find_map(|kind| Some((kind, key.strip_prefix(&kind.storage_prefix)?)));
        let Some((kind, relative)) = stored else { return Ok(self.find_in_extensions(key)) };
        let Ok(resource) = self.app.resource(kind) else { return Ok(None) };
        let (namespace, name) =
            relative.split_once('/').filter(|_| resource.spec().namespaced).unwrap_or(("", relative));
        let object = resource.read(namespace, name, Instant::now() + CATCH_UP_TIMEOUT).await?;
        Ok(object.map(|object| GcItem {
            source: Source::Store(kind.clone()),
            meta: GcMetadata::from_object(&object),
            object: object.value(),
            key: key.to_owned(),
        }))
    }

    async fn process(&self, item: &GcItem) -> Result<(), ControllerError> {
        if item.is_finalizing(ORPHAN) {
            return self.orphan_dependents(item).await;
        }
        if item.is_finalizing(FOREGROUND) {
            return self.wait_for_dependents(item).await;
        }
        if item.is_deleting() {
            return Ok(());
        }
        let mut owners = self.owner_states(item).await;
        if owners.contains(&OwnerState::Absent) {
            // The owner may exist but not be in the cache yet, and a restore may have brought back its CRD.
            custom::catch_up(&self.app, Instant::now() + CATCH_UP_TIMEOUT).await?;
            owners = self.owner_states(item).await;
        }
        if owners.iter().any(|owner| matches!(owner, OwnerState::Absent | OwnerState::Unknown)) {
            self.report_cross_namespace_owner(item).await;
        }
        let dependents = if owners.contains(&OwnerState::Waiting) { self.dependents(item).await? } else { Vec::new() };
        match choose_action(&owners, !dependents.is_empty()) {
            GcAction::Keep => Ok(()),
            GcAction::Undecided => {
                self.queue.add_after(item.key.clone(), RECHECK_INTERVAL);
                Ok(())
            }
            GcAction::RemoveOwners => {
                let gone =
                    item.meta.owner_references.iter().zip(owners).filter(|(_, state)| *state != OwnerState::Present);
                let gone: Vec<&str> = gone.map(|(owner, _)| &*owner.uid).collect();
                self.remove_owners(item, &gone).await
            }
            GcAction::Delete { foreground } => self.delete(item, foreground, &dependents).await,
        }
    }

    async fn delete(
        &self,
        item: &GcItem,
        foreground: bool,
        dependents: &[(Arc<str>, bool)],
    ) -> Result<(), ControllerError> {
        let has_finalizer = |finalizer: &str| item.meta.finalizers.iter().any(|name| name == finalizer);
        let policy = match () {
            () if foreground || (has_finalizer(FOREGROUND) && !has_finalizer(ORPHAN)) => "Foreground",
            () if has_finalizer(ORPHAN) => "Orphan",
            () => "Background",
        };
        let mut version = object_meta(&item.object).resource_version().to_owned();
        // In an ownership cycle the objects would wait for each other forever, so unblock this object's owners.
        if foreground && self.is_any_waiting(dependents).await? {
            let mut owners = owner_references(item);
            owners
                .iter_mut()
                .for_each(|owner| meta_v1::OwnerReference::of_mut(owner).block_owner_deletion_mut().set(false));
            let Some(changed) = self.patch(item, ObjectMeta::OWNER_REFERENCES, owners).await? else { return Ok(()) };
            version = object_meta(&changed).resource_version().to_owned();
        }
        let preconditions = object!(Preconditions { UID: item.meta.uid, RESOURCE_VERSION: version });
        let options = object!(DeleteOptions {
            API_VERSION: "v1",
            KIND: "DeleteOptions",
            PRECONDITIONS: preconditions,
            PROPAGATION_POLICY: policy
        });
        self.write(item, Method::DELETE, &options).await.map(drop)
    }

    async fn is_any_waiting(&self, dependents: &[(Arc<str>, bool)]) -> Result<bool, ControllerError> {
        for (key, _) in dependents {
            if self.find(key).await?.is_some_and(|dependent| dependent.is_finalizing(FOREGROUND)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Queues an owner's dependents for deletion, and removes `foregroundDeletion` once no blocking dependent is left.
    /// Upstream: `processDeletingDependentsItem`.
    async fn wait_for_dependents(&self, item: &GcItem) -> Result<(), ControllerError> {
        let uid = &item.meta.uid;
        if self.owners.register_waiting(uid, &item.key) {
            self.owners.dependents(uid).iter().for_each(|(key, _)| self.queue.add(key));
        }
        if self.owners.dependents(uid).iter().any(|(_, blocks)| *blocks) {
            return Ok(());
        }
        super::catch_up(&self.app).await?;
        let dependents = self.dependents(item).await?;
        if dependents.iter().any(|(_, blocks)| *blocks) {
            // The graph does not follow those that are not cached.
            dependents.iter().for_each(|(key, _)| self.queue.add(key));
            self.queue.add_after(item.key.clone(), EXTENSION_RETRY_INTERVAL);
            return Ok(());
        }
        if self.is_blocked_in_extensions(item).await {
            // The dependent's mirror has not seen it yet, and may miss it entirely.
            self.queue.add_after(item.key.clone(), EXTENSION_RETRY_INTERVAL);
            return Ok(());
        }
        self.remove_finalizer(item, FOREGROUND).await
    }

    /// Removes an owner from its dependents' references, then removes its `orphan` finalizer.
    async fn orphan_dependents(&self, item: &GcItem) -> Result<(), ControllerError> {
        self.orphan_in_extensions(item).await?;
        super::catch_up(&self.app).await?;
        let uid = [&*item.meta.uid];
        let orphan = |key: Arc<str>| async move {
            match self.find(&key).await? {
                Some(dependent @ GcItem { source: Source::Store(_), .. }) => self.remove_owners(&dependent, &uid).await,
                _ => Ok(()),
            }
        };
        for batch in self.dependents(item).await?.chunks(WORKERS) {
            let results = join_all(batch.iter().map(|(key, _)| orphan(key.clone()))).await;
            results.into_iter().collect::<Result<(), ControllerError>>()?;
        }
        self.remove_finalizer(item, ORPHAN).await
    }

    /// Removes the owner references with the given UIDs from an object.
    async fn remove_owners(&self, item: &GcItem, uids: &[&str]) -> Result<(), ControllerError> {
        let mut owners = owner_references(item);
        let uids: HashSet<&str> = uids.iter().copied().collect();
        owners.retain(|owner| !uids.contains(meta_v1::OwnerReference::of(owner).uid()));
        self.patch(item, ObjectMeta::OWNER_REFERENCES, owners).await.map(drop)
    }

    /// Removes a finalizer from an object.
    async fn remove_finalizer(&self, item: &GcItem, finalizer: &str) -> Result<(), ControllerError> {
        let remaining = item.meta.finalizers.iter().filter(|name| *name != finalizer);
        self.patch(item, ObjectMeta::FINALIZERS, remaining.map(|name| name.as_str().into()).collect()).await.map(drop)
    }

    /// Replaces a metadata list, conditional on the object's UID and resource version. Returns `None` if the object is
    /// gone.
    async fn patch(&self, item: &GcItem, list: Name, values: Vec<Value>) -> Result<Option<Value>, ControllerError> {
        let version = object_meta(&item.object).resource_version();
        let patch = json!({"metadata": {"uid": item.meta.uid, "resourceVersion": version, list: values}});
        self.write(item, Method::PATCH, &patch).await
    }

    /// Sends a merge patch or a deletion. Returns `None` if the object is gone.
    async fn write(&self, item: &GcItem, method: Method, body: &Value) -> Result<Option<Value>, ControllerError> {
        match &item.source {
            Source::Store(kind) if method == Method::PATCH => {
                let path = format!("{}?fieldManager={FIELD_MANAGER}", item.path(kind));
                ignore_not_found(self.client.patch(&path, body).await)
            }
            Source::Store(kind) => ignore_not_found(self.client.send(method, &item.path(kind), Some(body)).await),
            Source::Extension(resource) => {
                let (user, name) = (&self.extensions.user, (item.namespace(), item.name()));
                resource.call(&self.app, user, method, name, Some(body)).await.map_err(ControllerError::Extension)
            }
        }
    }

    async fn owner_states(&self, item: &GcItem) -> Vec<OwnerState> {
        let mut states = Vec::new();
        for owner in &item.meta.owner_references {
            let (group, version) = owner.group_version();
            states.push(match self.app.extensions.serving(group, version) {
                Some(extension) => self.extension_owner_state(&extension, owner, item).await,
                None => self.stored_owner_state(owner, item).await,
            });
        }
        states
    }

    async fn stored_owner_state(&self, owner: &OwnerReference, item: &GcItem) -> OwnerState {
        let served = self.app.kinds.load_full();
        let (group, version) = owner.group_version();
        let found = served.registry.kind(group, version, &owner.kind);
        let Some((kind, resource)) = found.and_then(|kind| Some((kind, self.app.resource(kind).ok()?))) else {
            // A CRD is removed right after its objects, often before their dependents have been processed.
            let was_deleted = self.owners.was_deleted(&owner.uid, item.namespace());
            return if was_deleted { OwnerState::Absent } else { OwnerState::Unknown };
        };
        let namespace = match kind.descriptor.scope {
            Scope::Cluster => "",
            // A namespaced object cannot own a cluster-scoped one.
            Scope::Namespaced if item.namespace().is_empty() => return OwnerState::Unknown,
            Scope::Namespaced => item.namespace(),
        };
        match resource.read(namespace, &owner.name, Instant::now() + CATCH_UP_TIMEOUT).await {
            Ok(Some(object)) => OwnerState::of(&object.value(), owner),
            // A miss proves nothing if the owner is unreadable.
            Ok(None) if resource.is_loaded() && resource.check_readable(namespace, &owner.name).is_ok() => {
                OwnerState::Absent
            }
            _ => OwnerState::Unknown,
        }
    }
}

fn owner_references(item: &GcItem) -> Vec<Value> {
    object_meta(&item.object).owner_references().as_slice().to_vec()
}

/// Maps 404 to `None`, because a deleted object needs no further work.
fn ignore_not_found(response: Result<Value, LoopbackError>) -> Result<Option<Value>, ControllerError> {
    match response {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.code == 404 => Ok(None),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_is_kept_while_any_owner_exists() {
        use OwnerState::{Absent, Present, Unknown, Waiting};
        for (owners, has_dependents, expected) in [
            (&[][..], false, GcAction::Keep),
            (&[Present], false, GcAction::Keep),
            (&[Present, Absent], false, GcAction::RemoveOwners),
            (&[Waiting, Present], true, GcAction::RemoveOwners),
            (&[Absent, Absent], true, GcAction::Delete { foreground: false }),
            (&[Waiting, Absent], true, GcAction::Delete { foreground: true }),
            (&[Waiting], false, GcAction::Delete { foreground: false }),
            (&[Absent, Unknown], false, GcAction::Undecided),
        ] {
            assert_eq!(choose_action(owners, has_dependents), expected, "{owners:?}");
        }
    }
}
