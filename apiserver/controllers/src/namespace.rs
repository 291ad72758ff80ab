//! The namespace controller deletes the contents of terminating namespaces and then finalizes them.
//!
//! Each deletion is conditional on the namespace being unchanged. None can therefore take effect in a new namespace of
//! the same name, or after a restore has undone the namespace's deletion.

mod extensions;
mod remaining;

use std::collections::HashSet;
use std::sync::Arc;

use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::loopback::{Client, Precondition};
use kuorum_cache::{Namespaces, Object, Resource};
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::core_v1::Namespace;
use kuorum_schema::{Value, Verb};

use crate::context::{Built, Context};
use crate::garbage_collector::{FOREGROUND, ORPHAN};
use crate::runtime::{Action, Change, Controller, Outcome, Queue, Runner};
use crate::{ControllerError, caches, requests};
use remaining::RemainingContent;

const SERVICE_ACCOUNT: &str = "namespace-controller";
const FINALIZER: &str = "kubernetes";

struct NamespaceController {
    app: Arc<App>,
    client: Client,
    namespaces: Resource,
}

pub fn build(context: &Context) -> Built {
    let app = context.app.clone();
    let namespaces = context.resource("", "namespaces")?;

    let queue = Queue::new("namespace");
    queue.watch(&namespaces, terminating_namespace);
    watch_contents(&app, queue.clone(), namespaces.clone());

    Ok(vec![Runner::new(queue, NamespaceController { app, client: context.client(SERVICE_ACCOUNT), namespaces })])
}

/// Ignores new conditions, because the controller's own report of a failure would otherwise end its back-off.
fn terminating_namespace(change: Change<'_>) -> Option<String> {
    let namespace = change.object().filter(|namespace| namespace.deleting())?;
    let conditions = |namespace: &Object| Namespace::of(&namespace.value()).status().conditions().raw().clone();
    let is_report = change
        .before
        .is_some_and(|before| before.deleting() && conditions(before) != conditions(namespace));
    (!is_report).then(|| namespace.name().to_owned())
}

/// Adds a terminating namespace when its last object of a resource is gone.
fn watch_contents(app: &App, queue: Queue, namespaces: Resource) {
    let cache = app.cache.clone();
    app.cache.add_event_handlers(move |resource| {
        let cache = cache.clone();
        let namespaces = namespaces.clone();
        let prefix = resource.spec().prefix.clone();

        let handler = queue.event_handler(move |change| {
            let namespace = namespaces
                .view()
                .ok()?
                .get("", change.deleted()?.namespace())
                .filter(|found| found.deleting())?;
            let remaining = cache
                .resource(&prefix)?
                .view()
                .map(|view| view.snapshot().cursor(Namespaces::Only(namespace.name()), "").remaining());
            // Of uncached Events, any may have been the last.
            (remaining.unwrap_or(0) == 0).then(|| namespace.name().to_owned())
        });
        resource.spec().namespaced.then_some(handler)
    });
}

impl Controller for NamespaceController {
    /// Upstream: `namespacedResourcesDeleter.Delete`.
    async fn reconcile(&self, name: &str) -> Outcome {
        let Some(object) = self.namespaces.view()?.get("", name).filter(|namespace| namespace.deleting()) else {
            return Ok(Action::Done);
        };
        let mut namespace = object.value();
        if Namespace::of(&namespace).spec().finalizers().is_empty() {
            return Ok(Action::Done);
        }

        let remaining = self.delete_content(&object).await?;

        // Nobody would see the conditions of a namespace that the next write removes.
        let path = format!("/api/v1/namespaces/{}", escape_segment(name));
        let will_stay = !remaining.is_empty() || has_other_finalizers(&namespace);
        if will_stay && remaining.set_conditions(&mut namespace) {
            namespace = self.client.put(&format!("{path}/status"), &namespace).await?;
        }

        if remaining.is_empty() {
            self.finalize(&path, namespace).await?;
        }
        remaining.outcome()
    }
}

impl NamespaceController {
    async fn finalize(&self, path: &str, mut namespace: Value) -> Result<(), ControllerError> {
        let finalizers = Namespace::of(&namespace).spec().finalizers();
        if !finalizers.contains(FINALIZER) {
            return Ok(());
        }

        let others: Vec<Value> = finalizers.iter().filter(|name| *name != FINALIZER).map(Value::from).collect();
        Namespace::of_mut(&mut namespace)
            .spec_mut()
            .or_insert()
            .finalizers_mut()
            .set(others);
        self.client.put(&format!("{path}/finalize"), &namespace).await?;

        tracing::info!(namespace = object_meta(&namespace).name(), "namespace emptied and finalized");
        Ok(())
    }

    /// Waits for the caches, and fails if the namespace is no longer as it was `observed`.
    async fn confirm(&self, observed: &Object) -> Result<(), ControllerError> {
        caches::catch_up(&self.app).await?;
        match self.namespaces.view()?.get("", observed.name()) {
            Some(current) if current.revision() == observed.revision() => Ok(()),
            _ => Err(ControllerError::Modified),
        }
    }

    /// Deletes the pods, and everything else only after the last pod is gone, so that no pod outlives a NetworkPolicy
    /// or another object that confines it. Upstream: `OrderedNamespaceDeletion`.
    async fn delete_content(&self, namespace: &Object) -> Result<RemainingContent, ControllerError> {
        // Nothing can be created in a terminating namespace, so the caches have all of its objects after this.
        self.confirm(namespace).await?;

        let is_pod = |kind: &Arc<Kind>| kind.descriptor.group.is_empty() && kind.descriptor.plural == "pods";
        let (pods, others) = self.deletable_kinds().into_iter().partition(is_pod);
        let remaining = self.delete_kinds(namespace, pods).await?;
        if !remaining.is_empty() {
            return Ok(remaining);
        }

        let mut remaining = self.delete_kinds(namespace, others).await?;
        self.delete_in_extensions(namespace, &mut remaining).await;
        Ok(remaining)
    }

    async fn delete_kinds(
        &self,
        namespace: &Object,
        kinds: Vec<Arc<Kind>>,
    ) -> Result<RemainingContent, ControllerError> {
        let name = namespace.name();
        let client = self
            .client
            .clone()
            .requiring(Precondition::unchanged(&self.namespaces, namespace));
        let mut remaining = RemainingContent::default();

        let mut occupied = Vec::new();
        for kind in kinds {
            let Some(resource) = self.app.cache.resource(&kind.storage_prefix) else {
                continue;
            };

            match delete_all(&client, &kind, &resource, name).await {
                Ok(had_objects) => occupied.extend(had_objects.then_some((kind, resource))),
                Err(ControllerError::Request(error)) => remaining.failures.push(error.message),
                Err(error) => remaining.failures.push(error.to_string()),
            }
        }

        if occupied.is_empty() {
            return Ok(remaining);
        }

        self.confirm(namespace).await?;
        for (kind, resource) in occupied {
            let record =
                |object: &Object| remaining.add(kind.descriptor.plural, kind.descriptor.group, &object.partial());
            caches::for_each(&resource, Namespaces::Only(name), record).await?;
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

/// Deletes the objects of one resource, and returns whether there were any.
async fn delete_all(
    client: &Client,
    kind: &Kind,
    resource: &Resource,
    namespace: &str,
) -> Result<bool, ControllerError> {
    // An object that cannot be decrypted still exists, and would reappear in a new namespace of the same name.
    resource.check_all_readable(Namespaces::Only(namespace))?;
    if !resource.has_objects(Namespaces::Only(namespace)).await? {
        return Ok(false);
    }

    let undeleted =
        caches::find_first(resource, Namespaces::Only(namespace), "", |object| needs_delete(&object.partial())).await?;
    if undeleted.is_some() {
        // Some kinds default to orphaning their dependents, which would have to wait for the garbage collector.
        let path = requests::collection_path(kind, namespace);
        requests::delete_collection(client, &path, "propagationPolicy=Background").await?;
    }
    Ok(true)
}

/// Whether a deletion in the background would change the object. It removes the garbage collector's finalizers.
fn needs_delete(object: &Value) -> bool {
    let meta = object_meta(object);
    let waits_for_collector = meta.finalizers().contains(FOREGROUND) || meta.finalizers().contains(ORPHAN);
    meta.deletion_timestamp().is_none() || waits_for_collector || caches::is_half_deleted(object)
}

fn has_other_finalizers(namespace: &Value) -> bool {
    let namespace = Namespace::of(namespace);
    !namespace.metadata().finalizers().is_empty() || namespace.spec().finalizers().iter().any(|name| name != FINALIZER)
}
