//! The ResourceQuota controller copies `spec.hard` to the status and recalculates usage when objects are deleted.
//!
//! Admission updates a quota's usage in the same transaction as the object. The controller therefore writes its result
//! only if the quota is unchanged since the recalculation began, using caches that are at least as new. A concurrent
//! charge makes the write fail and the usage is recalculated, so recorded usage is never below actual usage.

mod extensions;
mod tally;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_admission::resource_list::{self, ResourceList};
use kuorum_apiserver_admission::resource_quota::evaluators::{Evaluator, changes_pod_usage, count_name};
use kuorum_apiserver_admission::resource_quota::quota;
use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_apiserver_overload::cpu_isolation::checkpoint;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::loopback::Client;
use kuorum_cache::{Namespaces, Object, Resource, SlowPath};
use kuorum_kinds::descriptor::Scope;
use kuorum_schema::api::core_v1::{Pod, ResourceQuota, ResourceQuotaStatus};
use kuorum_schema::features::Features;
use kuorum_schema::object;
use kuorum_schema::quantity::{Format, Quantity};
use parking_lot::Mutex;

use crate::changes::Changes;
use crate::context::{Built, Context};
use crate::extension_objects::ExtensionObjects;
use crate::runtime::{Action, Change, Controller, Outcome, Queue, Runner};
use crate::{ControllerError, caches};
use extensions::Recounts;
use tally::{Tally, Usage};

const SERVICE_ACCOUNT: &str = "resourcequota-controller";
/// The interval between full resyncs. Pods stop counting when their grace period ends, which causes no event.
const RESYNC_INTERVAL: Duration = Duration::from_secs(300);
/// How soon a quota is counted again that was charged while it was counted.
const RECHECK_DELAY: Duration = Duration::from_secs(1);
/// Most namespaces have fewer Services or claims. A recount reads these again, because tallies for all would add up.
const TALLIED_OBJECTS_MIN: usize = 8;

const PODS: &str = "/registry/core/pods/";
/// Storage prefixes of the kinds that are not only counted. Their usage can decrease on update.
const SHRINKING: [&str; 4] = [
    PODS,
    "/registry/core/services/",
    "/registry/core/persistentvolumeclaims/",
    "/registry/resource.k8s.io/resourceclaims/",
];

/// The tallies of one quota, by storage prefix.
type Tallies = HashMap<&'static str, Box<Tally>>;

struct ResourceQuotaController {
    app: Arc<App>,
    client: Client,
    quotas: Resource,
    /// Those of the [`SHRINKING`] kinds, by storage prefix.
    changes: HashMap<&'static str, Changes>,
    /// By the quota's key.
    tallies: Mutex<BTreeMap<String, Tallies>>,
    extensions: ExtensionObjects,
    recounts: Arc<Recounts>,
}

pub fn build(context: &Context) -> Built {
    let app = context.app.clone();
    let quotas = context.resource("", "resourcequotas")?;
    let follow = |prefix| Some((prefix, Changes::follow(app.cache.resource(prefix)?)));
    let changes = SHRINKING.into_iter().filter_map(follow).collect();

    let queue = Queue::new("resource_quota_primary");
    queue.watch(&quotas, |change| if is_only_usage_changed(change) { None } else { change.key() });
    watch_usage(&app, queue.clone(), quotas.clone());

    let recounts = Arc::new(Recounts::new(queue.clone(), quotas.clone()));
    let controller = ResourceQuotaController {
        client: context.client(SERVICE_ACCOUNT),
        extensions: ExtensionObjects::new(app.clone(), SERVICE_ACCOUNT, recounts.clone()),
        tallies: Mutex::default(),
        app,
        quotas,
        changes,
        recounts,
    };
    Ok(vec![Runner::new(queue, controller)])
}

/// Adds the quotas of a namespace in which the usage of any resource may have fallen.
fn watch_usage(app: &App, queue: Queue, quotas: Resource) {
    let features = app.features();
    app.cache.add_event_handlers(move |resource| {
        let prefix = resource.spec().prefix.clone();
        // Events are deleted constantly, and quota ignores them.
        if !resource.spec().namespaced || prefix == "/registry/core/events/" {
            return None;
        }
        let quotas = quotas.clone();
        Some(queue.event_handler(move |change| relieved_quotas(&quotas, &prefix, change, features).unwrap_or_default()))
    });
}

fn relieved_quotas(quotas: &Resource, prefix: &str, change: Change<'_>, features: Features) -> Option<Vec<String>> {
    // New objects were already charged by admission.
    let before = change.before?;
    if change.after.is_some() && !SHRINKING.contains(&prefix) {
        return None;
    }

    let keys: Vec<_> = caches::objects_to_queue(quotas, Namespaces::Only(before.namespace()))
        .map(|quota| quota.key().to_owned())
        .collect();

    match change.after {
        Some(after) if prefix == PODS && !keys.is_empty() => {
            changes_pod_usage(Pod::of(&before.value()), Pod::of(&after.value()), features).then_some(keys)
        }
        _ => Some(keys),
    }
}

impl Controller for ResourceQuotaController {
    async fn reconcile(&self, key: &str) -> Outcome {
        let mut tallies = self.tallies.lock().remove(key).unwrap_or_default();
        let recount = self.recounts.take(key);
        let Some(quota) = self.quotas.view()?.get_key(key) else {
            return Ok(Action::Done);
        };

        let result = self.sync(&quota, recount, &mut tallies).await;

        if !tallies.is_empty() {
            self.tallies.lock().insert(key.to_owned(), tallies);
        }
        if recount && result.is_err() {
            self.recounts.mark(key);
        }
        result
    }

    async fn start(&self, _: &Queue) {
        self.tallies.lock().clear();
    }

    async fn follow(&self, queue: &Queue) {
        let resync = async {
            loop {
                // A quota whose deletion was missed gives up its tallies in this way.
                self.tallies.lock().keys().for_each(|key| queue.add(key));

                for quota in caches::objects_to_queue(&self.quotas, Namespaces::All) {
                    self.recounts.request_one(quota.key());
                    checkpoint().await;
                }
                tokio::time::sleep(RESYNC_INTERVAL).await;
            }
        };
        tokio::join!(resync, self.extensions.run());
    }
}

impl ResourceQuotaController {
    /// Upstream: `syncResourceQuota`.
    async fn sync(&self, object: &Object, recount: bool, tallies: &mut Tallies) -> Outcome {
        // Other caches may lag behind the quota cache.
        if !self.app.cache.wait_for_revision(object.revision(), caches::deadline()).await {
            return Err(ControllerError::StaleCache);
        }

        let mut value = object.value();
        let hard = resource_list::parse(ResourceQuota::of(&value).spec().hard().raw());
        let scopes = quota::scopes(&value);
        let recorded = ResourceQuota::of(&value).status();
        let recorded_usage = resource_list::parse(recorded.used().raw());

        // A front-end that has just started does not serve custom resources yet, and would count none.
        if recount {
            caches::catch_up(&self.app).await?;
        }

        let mut used = self.calculate_usage(object.namespace(), &hard, &scopes, tallies).await?;
        for name in hard.keys() {
            let recorded = recorded_usage.get(name);
            if let Some(usage) = self.extension_usage(object.namespace(), name, recorded, recount)
                && scopes.is_empty()
            {
                used.insert(name.clone(), usage);
            } else if let Some(recorded) = recorded {
                used.entry(name.clone()).or_insert_with(|| unknown_usage(name, recorded));
            }
        }

        if resource_list::parse(recorded.hard().raw()) == hard && recorded_usage == used {
            return self.confirm_unchanged(object);
        }

        let status = object!(ResourceQuotaStatus {
            HARD: resource_list::to_json(&hard),
            USED: resource_list::to_json(&used)
        });
        ResourceQuota::of_mut(&mut value).status_mut().set(status);

        let namespace = escape_segment(object.namespace());
        let path = format!("/api/v1/namespaces/{namespace}/resourcequotas/{}/status", escape_segment(object.name()));
        self.client.put(&path, &value).await?;
        Ok(Action::Done)
    }

    /// The count may include an object whose charge had not reached `quota`, and so hide a deletion. No write will
    /// conflict with that charge, and its event queues nothing.
    fn confirm_unchanged(&self, quota: &Object) -> Outcome {
        self.app.cache.wait_for_batch();
        let current = self.quotas.view()?.get_key(quota.key());
        if current.is_some_and(|current| current.revision() != quota.revision()) {
            return Ok(Action::RecheckAfter(RECHECK_DELAY));
        }
        Ok(Action::Done)
    }

    /// Calculates a namespace's usage of the resources in `hard`, counting only objects that match `scopes`.
    async fn calculate_usage(
        &self,
        namespace: &str,
        hard: &ResourceList,
        scopes: &[quota::ScopeRequirement],
        tallies: &mut Tallies,
    ) -> Result<ResourceList, ControllerError> {
        // The tally of a kind that the quota no longer tracks is dropped with these.
        let mut earlier = std::mem::take(tallies);
        let mut used = ResourceList::new();
        let served = self.app.kinds.load_full();
        for kind in served
            .registry
            .stored()
            .filter(|kind| kind.descriptor.scope == Scope::Namespaced)
        {
            let descriptor = &kind.descriptor;
            let Some(evaluator) = Evaluator::for_resource(descriptor) else {
                continue;
            };

            let context = evaluator.context(&self.app)?;
            let tracked: Vec<&String> = hard
                .keys()
                .filter(|name| evaluator.tracks(descriptor, name, &context))
                .collect();
            if tracked.is_empty() {
                continue;
            }

            for name in &tracked {
                used.entry((*name).clone()).or_insert(Quantity::ZERO);
            }

            let resource = self.app.resource(kind)?;
            let only_objects = tracked.iter().all(|name| **name == count_name(descriptor));
            if scopes.is_empty() && (evaluator == Evaluator::Objects || only_objects) {
                let count = i64::try_from(resource.count(Namespaces::Only(namespace)).await?).unwrap_or(i64::MAX);
                for name in tracked {
                    used.insert(name.clone(), Quantity::from_i64(count, Format::DecimalSi));
                }
                continue;
            }

            // No scope matches an object that is only counted.
            let Some((&prefix, changes)) = self.changes.get_key_value(kind.storage_prefix.as_str()) else {
                continue;
            };

            let calculate = |object: &Object| {
                SlowPath::QuotaUsage.count();
                let object = object.value();
                if !scopes.iter().all(|scope| evaluator.matches_scope(scope, &object)) {
                    return Usage::default();
                }
                let usage = evaluator.usage(descriptor, &object, &context);
                Usage {
                    amounts: resource_list::filter_by_name(&usage, |name| {
                        tracked.iter().any(|tracked| *tracked == name)
                    }),
                    expires: evaluator.usage_expiry(&object, &context),
                }
            };

            // The limits are not among the rules, so a new limit does not read the objects again.
            let rules = format!("{tracked:?} {scopes:?} {}", context.devices.classes_revision());
            let mut tally = earlier.remove(prefix).unwrap_or_default().under_rules(rules);
            resource_list::add(&mut used, &tally.usage(changes, namespace, context.now, calculate).await?);
            if evaluator == Evaluator::Pods || tally.object_count() >= TALLIED_OBJECTS_MIN {
                tallies.insert(prefix, Box::new(tally));
            }
        }
        Ok(used)
    }
}

/// A resource that is no longer served has no objects. Any other name is maintained by another controller.
fn unknown_usage(name: &str, recorded: &Quantity) -> Quantity {
    if name.starts_with("count/") { Quantity::ZERO } else { *recorded }
}

/// Admission changes the usage with each create. As upstream, only the resync corrects one that somebody else has
/// written.
fn is_only_usage_changed(change: Change<'_>) -> bool {
    let Change { before: Some(before), after: Some(after) } = change else {
        return false;
    };

    let before = before.value();
    let after = after.value();
    let before = ResourceQuota::of(&before);
    let after = ResourceQuota::of(&after);
    **before.spec() == **after.spec() && before.status().hard().raw() == after.status().hard().raw()
}
