//! The protection controllers. They remove the protection finalizer from a terminating PVC or PodGroup once no pod uses
//! it, from a PV once it is not bound, and from a VolumeAttributesClass once no PVC or PV references it.
//!
//! Admission adds the finalizer on creation. Without these controllers such objects could never be deleted, and a PVC
//! would block the deletion of its namespace.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use kuorum_apiserver_admission::resource_quota::evaluators::attribute_classes;
use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::loopback::Client;
use kuorum_apiserver_core::request::query::escape_segment;
use kuorum_apiserver_core::status::ApiError;
use kuorum_cache::{Object, Resource};
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::core_v1::{PersistentVolume, PersistentVolumeClaim, Pod, Volume};
use kuorum_schema::api::meta_v1::{ObjectMeta, PartialObjectMetadata};
use kuorum_schema::{Value, object};

use super::queue::Queue;
use super::{Controller, collection_path};
use crate::ControllerError;

/// The delay before a failed sync is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the names of the protected objects that an object uses.
type UsesFn = fn(&Value) -> Vec<String>;

pub struct ProtectionController {
    app: Arc<App>,
    client: Client,
    kind: Arc<Kind>,
    objects: Resource,
    finalizer: &'static str,
    users: Vec<Resource>,
    uses: UsesFn,
    /// Whether any protected object may be terminating. Usually none is, and changes to their users are then ignored.
    any_terminating: Arc<AtomicBool>,
    /// The namespaces to sync. The empty string stands for cluster scope.
    queue: Arc<Queue>,
}

pub fn claims(app: Arc<App>) -> Result<ProtectionController, ApiError> {
    let claims = ("", "v1", "persistentvolumeclaims");
    ProtectionController::new(
        app,
        "pvc-protection-controller",
        claims,
        "kubernetes.io/pvc-protection",
        &["pods"],
        claims_of_pod,
    )
}

pub fn volumes(app: Arc<App>) -> Result<ProtectionController, ApiError> {
    let volumes = ("", "v1", "persistentvolumes");
    ProtectionController::new(
        app,
        "pv-protection-controller",
        volumes,
        "kubernetes.io/pv-protection",
        &["persistentvolumes"],
        itself_if_bound,
    )
}

pub fn classes(app: Arc<App>) -> Result<ProtectionController, ApiError> {
    let classes = ("storage.k8s.io", "v1", "volumeattributesclasses");
    let users = ["persistentvolumeclaims", "persistentvolumes"];
    let service_account = "volumeattributesclass-protection-controller";
    ProtectionController::new(app, service_account, classes, "kubernetes.io/vac-protection", &users, referenced_classes)
}

/// Returns `None` unless PodGroups are served.
pub fn pod_groups(app: Arc<App>) -> Result<Option<ProtectionController>, ApiError> {
    let Some(kind) = app.served_kind("scheduling.k8s.io", "podgroups") else { return Ok(None) };
    let groups = (kind.descriptor.group, kind.descriptor.version, kind.descriptor.plural);
    let (service_account, finalizer) = ("podgroup-protection-controller", "scheduling.k8s.io/podgroup-protection");
    ProtectionController::new(app, service_account, groups, finalizer, &["pods"], group_of_pod).map(Some)
}

impl Controller for ProtectionController {
    fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.work())
    }
}

impl ProtectionController {
    /// Creates a controller and subscribes it to the protected objects and to `users`, the plurals of the core
    /// resources that use them.
    fn new(
        app: Arc<App>,
        service_account: &str,
        (group, version, plural): (&str, &str, &str),
        finalizer: &'static str,
        users: &[&str],
        uses: UsesFn,
    ) -> Result<Self, ApiError> {
        let (kind, objects) = app.resource_named(group, version, plural)?;
        let queue = Arc::new(Queue::new(format!("{plural}_protection")));
        let any_terminating = Arc::new(AtomicBool::default());
        let flag = any_terminating.clone();
        queue.follow(&objects, move |_: Option<&Object>, after: Option<&Object>| {
            let terminating = after.filter(|object| object.deleting())?;
            flag.store(true, Ordering::Relaxed);
            Some(terminating.namespace().to_owned())
        });
        let namespaced = kind.descriptor.scope == Scope::Namespaced;
        let mut followed = Vec::new();
        for plural in users {
            let (_, resource) = app.resource_named("", "v1", plural)?;
            let any_terminating = any_terminating.clone();
            queue.follow(&resource, move |before: Option<&Object>, after: Option<&Object>| {
                let before = before.filter(|_| any_terminating.load(Ordering::Relaxed))?;
                let namespace = if namespaced { before.namespace() } else { "" };
                let usage_changed = after.is_none_or(|after| uses(&after.value()) != uses(&before.value()));
                usage_changed.then(|| namespace.to_owned())
            });
            followed.push(resource);
        }
        let client = Client::for_controller(app.clone(), service_account);
        Ok(ProtectionController {
            app,
            client,
            kind,
            objects,
            finalizer,
            users: followed,
            uses,
            any_terminating,
            queue,
        })
    }

    async fn work(&self) {
        let _open = self.queue.open();
        self.terminating_objects().iter().for_each(|object| self.queue.add(object.namespace()));
        loop {
            let namespace = self.queue.next().await;
            if let Err(error) = self.sync_namespace(&namespace).await {
                tracing::debug!(kind = self.kind.descriptor.kind, namespace, %error, "failed to remove protection finalizer; retrying");
                self.queue.add_after(namespace, RETRY_INTERVAL);
            }
        }
    }

    /// Removes the finalizer from the terminating objects in a namespace that are no longer in use.
    async fn sync_namespace(&self, namespace: &str) -> Result<(), ControllerError> {
        // The caches of the users may lag behind the cache of the protected objects.
        super::catch_up(&self.app).await?;
        let mut terminating = self.terminating_objects();
        terminating.retain(|object| object.namespace() == namespace);
        if terminating.is_empty() {
            return Ok(());
        }
        // An object that cannot be decrypted might use any of them.
        self.users.iter().try_for_each(|users| users.check_all_readable(namespace))?;
        let used = self.names_in_use(namespace);
        for object in terminating {
            if !used.contains(object.name()) {
                self.remove_finalizer(&object).await?;
            }
        }
        Ok(())
    }

    /// Returns all terminating objects. One that starts terminating later is queued by its own event.
    fn terminating_objects(&self) -> Vec<Arc<Object>> {
        let terminating: Vec<_> = self.objects.snapshot().iter().filter(|object| object.deleting()).cloned().collect();
        self.any_terminating.store(!terminating.is_empty(), Ordering::Relaxed);
        terminating
    }

    fn names_in_use(&self, namespace: &str) -> HashSet<String> {
        let mut used = HashSet::new();
        for resource in &self.users {
            let mut users = resource.snapshot().cursor(namespace, "");
            while let Some(user) = users.next_object() {
                used.extend((self.uses)(&user.value()));
            }
        }
        used
    }

    async fn remove_finalizer(&self, object: &Object) -> Result<(), ControllerError> {
        let value = object.value();
        let finalizers = object_meta(&value).finalizers();
        let others: Vec<&str> = finalizers.iter().filter(|f| *f != self.finalizer).collect();
        if others.len() == finalizers.len() {
            return Ok(());
        }
        let path = format!("{}/{}", collection_path(&self.kind, object.namespace()), escape_segment(object.name()));
        let version = object.revision().to_string();
        let patch =
            object!(PartialObjectMetadata { METADATA: ObjectMeta { FINALIZERS: others, RESOURCE_VERSION: version } });
        match self.client.patch(&path, &patch).await {
            Ok(_) => Ok(()),
            // The object is gone, or it has changed and is already queued again.
            Err(error) if matches!(error.code, 404 | 409) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Returns the PVCs that a pod uses. An unscheduled pod uses none, because no kubelet starts a pod with a terminating
/// PVC.
fn claims_of_pod(pod: &Value) -> Vec<String> {
    let pod = Pod::of(pod);
    if pod.spec().node_name().is_empty() {
        return Vec::new();
    }
    // A stopped pod does not hold its ephemeral PVCs, because its own deletion may be waiting for them.
    let has_stopped = pod.metadata().deletion_grace_period_seconds() == Some(0);
    let claim = |volume: &Volume| {
        if volume.ephemeral().is_object() {
            let (pod, volume) = (pod.metadata().name(), volume.name());
            return (!has_stopped).then(|| format!("{pod}-{volume}"));
        }
        let name = volume.persistent_volume_claim().claim_name();
        (!name.is_empty()).then(|| name.to_owned())
    };
    pod.spec().volumes().iter().filter_map(claim).collect()
}

/// A pod that has ended no longer holds its group.
fn group_of_pod(pod: &Value) -> Vec<String> {
    let pod = Pod::of(pod);
    let group = pod.spec().scheduling_group().pod_group_name();
    group.filter(|_| !matches!(pod.status().phase(), "Succeeded" | "Failed")).map(str::to_owned).into_iter().collect()
}

fn itself_if_bound(volume: &Value) -> Vec<String> {
    let is_bound = PersistentVolume::of(volume).status().phase() == "Bound";
    if is_bound { vec![object_meta(volume).name().to_owned()] } else { Vec::new() }
}

/// Returns the current and desired VolumeAttributesClasses of a PVC or PV.
fn referenced_classes(object: &Value) -> Vec<String> {
    // A volume names its class in the same field of the spec as a claim.
    attribute_classes(PersistentVolumeClaim::of(object)).into_iter().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn only_scheduled_pods_use_claims() {
        let mut pod = json!({
            "metadata": {"name": "p"},
            "spec": {"volumes": [
                {"name": "a", "persistentVolumeClaim": {"claimName": "data"}},
                {"name": "b", "ephemeral": {"volumeClaimTemplate": {}}},
                {"name": "c", "emptyDir": {}},
            ]},
        });
        assert!(claims_of_pod(&pod).is_empty());
        pod["spec"]["nodeName"] = json!("n");
        assert_eq!(claims_of_pod(&pod), ["data", "p-b"]);
        pod["metadata"]["deletionGracePeriodSeconds"] = json!(0);
        assert_eq!(claims_of_pod(&pod), ["data"]);
    }
}
