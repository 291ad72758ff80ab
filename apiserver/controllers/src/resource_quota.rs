//! The ResourceQuota controller copies `spec.hard` to the status and recalculates usage when objects are deleted.
//!
//! Admission updates a quota's usage in the same transaction as the object. The controller therefore writes its result
//! only if the quota is unchanged since the recalculation began, using caches that are at least as new. A concurrent
//! charge makes the write fail and the usage is recalculated, so recorded usage is never below actual usage.

mod extensions;
mod tally;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kuorum_apiserver_admission::resource_list::{self, ResourceList};
use kuorum_apiserver_admission::resource_quota::evaluators::{Evaluator, changes_pod_usage, count_name};
use kuorum_apiserver_admission::resource_quota::quota;
use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::loopback::Client;
use kuorum_apiserver_core::overload::cpu_isolation::checkpoint;
use kuorum_apiserver_core::request::query::escape_segment;
use kuorum_apiserver_core::status::ApiError;
use kuorum_cache::{Object, SlowPath};
use kuorum_kinds::descriptor::Scope;
use kuorum_schema::api::core_v1::{Pod, ResourceQuota, ResourceQuotaStatus};
use kuorum_schema::object;
use kuorum_schema::quantity::{Format, Quantity};
use tokio::time::Instant;

use super::Controller;
use super::extension_objects::ExtensionObjects;
use super::queue::Queue;
use crate::ControllerError;
use extensions::{RECOUNT, UsageListener};
use tally::Tally;

const SERVICE_ACCOUNT: &str = "resourcequota-controller";
/// The delay before retrying after a conflict or failure.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The interval between full resyncs. Pods stop counting when their grace period ends, which causes no event.
const RESYNC_INTERVAL: Duration = Duration::from_secs(300);

const PODS: &str = "/registry/core/pods/";
/// Storage prefixes of the kinds whose usage can decrease on update.
const SHRINKING: [&str; 4] = [
    PODS,
    "/registry/core/services/",
    "/registry/core/persistentvolumeclaims/",
    "/registry/resource.k8s.io/resourceclaims/",
];

pub struct ResourceQuotaController {
    app: Arc<App>,
    /// The namespaces whose quotas need recalculating, each with or without the suffix [`RECOUNT`].
    queue: Arc<Queue>,
    extensions: ExtensionObjects,
}

impl Controller for ResourceQuotaController {
    fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let _open = self.queue.open();
            tokio::join!(self.work(), self.extensions.run());
        })
    }
}

impl ResourceQuotaController {
    /// Creates the controller and subscribes it to quotas and to all resources that they can track.
    pub fn new(app: Arc<App>) -> Result<Self, ApiError> {
        let queue = Arc::new(Queue::new("resource_quota_primary"));
        let (_, quotas) = app.resource_named("", "v1", "resourcequotas")?;
        queue.follow(&quotas, |before: Option<&Object>, after: Option<&Object>| {
            let is_charge = before.zip(after).is_some_and(|(before, after)| is_only_usage_changed(before, after));
            before.or(after).filter(|_| !is_charge).map(|quota| quota.namespace().to_owned())
        });
        let listener = Arc::new(UsageListener { queue: queue.clone(), quotas: quotas.clone() });
        let extensions = ExtensionObjects::new(app.clone(), SERVICE_ACCOUNT, listener);
        let changes = queue.clone();
        app.store.add_event_handlers(move |resource| {
            let spec = resource.spec();
            let (shrinks, is_pod) = (SHRINKING.contains(&&*spec.prefix), spec.prefix == PODS);
            let quotas = quotas.clone();
            // Events are deleted constantly, and quota ignores them.
            (spec.namespaced && spec.prefix != "/registry/core/events/").then(|| {
                changes.observer(move |before: Option<&Object>, after: Option<&Object>| {
                    // New objects were already charged by admission.
                    let before = before.filter(|_| after.is_none() || shrinks)?;
                    let has_quota = quotas.snapshot().cursor(before.namespace(), "").remaining() > 0;
                    let is_same =
                        |after: &Object| !changes_pod_usage(Pod::of(&before.value()), Pod::of(&after.value()));
                    (has_quota && !(is_pod && after.is_some_and(is_same))).then(|| before.namespace().to_owned())
                })
            })
        });
        Ok(ResourceQuotaController { app, queue, extensions })
    }

    async fn work(&self) {
        let client = Client::for_controller(self.app.clone(), SERVICE_ACCOUNT);
        let mut resync = tokio::time::interval(RESYNC_INTERVAL);
        let mut tallies = HashMap::new();
        loop {
            tokio::select! {
                _ = resync.tick() => {
                    // This also forgets the quotas that were deleted.
                    tallies.clear();
                    super::for_each_namespace(&self.app, |name| self.queue.add(&format!("{name}{RECOUNT}")));
                }
                key = self.queue.next() => {
                    if let Err(error) = self.sync_namespace(&client, &key, &mut tallies).await {
                        tracing::debug!(key, %error, "failed to sync resource quotas; retrying");
                        self.queue.add_after(key, RETRY_INTERVAL);
                    }
                }
            }
        }
    }

    async fn sync_namespace(
        &self,
        client: &Client,
        key: &str,
        tallies: &mut HashMap<String, Tally>,
    ) -> Result<(), ControllerError> {
        let (namespace, recount) = key.strip_suffix(RECOUNT).map_or((key, false), |namespace| (namespace, true));
        let (_, quotas) = self.app.resource_named("", "v1", "resourcequotas")?;
        let mut cursor = quotas.snapshot().cursor(namespace, "");
        while let Some(object) = cursor.next_object() {
            if !object.deleting() {
                self.sync_quota(client, object, recount, tallies.entry(object.key().to_owned()).or_default()).await?;
            }
        }
        Ok(())
    }

    async fn sync_quota(
        &self,
        client: &Client,
        object: &Object,
        recount: bool,
        tally: &mut Tally,
    ) -> Result<(), ControllerError> {
        // Other caches may lag behind the quota cache.
        let deadline = Instant::now() + super::CATCH_UP_TIMEOUT;
        if !self.app.store.wait_for_revision(object.revision(), deadline).await {
            return Err(ControllerError::StaleCache);
        }
        let mut value = object.value();
        let hard = resource_list::parse(ResourceQuota::of(&value).spec().hard().raw());
        let (recorded, scopes) = (ResourceQuota::of(&value).status(), quota::scopes(&value));
        let recorded_usage = resource_list::parse(recorded.used().raw());
        tally.begin(ResourceQuota::of(&value).spec());
        let mut used = self.calculate_usage(object.namespace(), &hard, &scopes, tally).await?;
        if scopes.is_empty() {
            let usage = |name: &String| {
                Some((name.clone(), self.extension_usage(object.namespace(), name, recorded_usage.get(name), recount)?))
            };
            used.extend(hard.keys().filter_map(usage));
        }
        let status =
            object!(ResourceQuotaStatus { HARD: resource_list::to_json(&hard), USED: resource_list::to_json(&used) });
        if resource_list::parse(recorded.hard().raw()) == hard && recorded_usage == used {
            return Ok(());
        }
        ResourceQuota::of_mut(&mut value).status_mut().set(status);
        let (namespace, name) = (escape_segment(object.namespace()), escape_segment(object.name()));
        let path = format!("/api/v1/namespaces/{namespace}/resourcequotas/{name}/status");
        match client.put(&path, &value).await {
            Ok(_) => Ok(()),
            Err(error) if error.code == 404 => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Calculates a namespace's usage of the resources in `hard`, counting only objects that match `scopes`.
    async fn calculate_usage(
        &self,
        namespace: &str,
        hard: &ResourceList,
        scopes: &[quota::ScopeRequirement],
        tally: &mut Tally,
    ) -> Result<ResourceList, ControllerError> {
        let mut used = ResourceList::new();
        let served = self.app.kinds.load_full();
        for kind in served.registry.stored().filter(|kind| kind.descriptor.scope == Scope::Namespaced) {
            let descriptor = &kind.descriptor;
            let Some(evaluator) = Evaluator::for_resource(descriptor) else { continue };
            let context = evaluator.context(&self.app)?;
            let tracked: Vec<&String> =
                hard.keys().filter(|name| evaluator.tracks(descriptor, name, &context)).collect();
            if tracked.is_empty() {
                continue;
            }
            for name in &tracked {
                used.entry((*name).clone()).or_insert(Quantity::ZERO);
            }
            let resource = self.app.resource(kind)?;
            let only_objects = tracked.iter().all(|name| **name == count_name(descriptor));
            // Only such kinds can be served from the store, and no scope matches them.
            if scopes.is_empty() && (evaluator == Evaluator::Objects || only_objects) {
                let count = i64::try_from(resource.count(namespace).await?).unwrap_or(i64::MAX);
                for name in tracked {
                    used.insert(name.clone(), Quantity::from_i64(count, Format::DecimalSi));
                }
                continue;
            }
            let calculate = |object: &Object| {
                SlowPath::QuotaUsage.count();
                let object = object.value();
                if !scopes.iter().all(|scope| evaluator.matches_scope(scope, &object)) {
                    return ResourceList::new();
                }
                let usage = evaluator.usage(descriptor, &object, &context);
                resource_list::filter_by_name(&usage, |name| tracked.iter().any(|tracked| *tracked == name))
            };
            let mut cursor = resource.snapshot().cursor(namespace, "");
            while let Some(object) = cursor.next_object() {
                match evaluator {
                    Evaluator::Pods => resource_list::add(&mut used, &tally.usage(object, || calculate(object))),
                    _ => resource_list::add(&mut used, &calculate(object)),
                }
                checkpoint().await;
            }
        }
        Ok(used)
    }
}

/// Admission changes the usage with each create. As upstream, only the resync corrects one that somebody else has written.
fn is_only_usage_changed(before: &Object, after: &Object) -> bool {
    let (before, after) = (before.value(), after.value());
    let (before, after) = (ResourceQuota::of(&before), ResourceQuota::of(&after));
    **before.spec() == **after.spec() && before.status().hard().raw() == after.status().hard().raw()
}
