//! Registers APIServices for the locally served group versions. Upstream: the `autoregister` controller.
//!
//! It runs on every front-end, as in kube-apiserver. The APIServices of built-in groups are created at startup and are
//! not recreated if deleted; those of custom resources are created and deleted with their CRDs.

use std::collections::BTreeSet;
use std::sync::Arc;

use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::clock::now;
use kuorum_apiserver_state::loopback::{Client, LoopbackError};
use kuorum_cache::{Object, Resource};
use kuorum_kinds::custom::{GROUP_PRIORITY, VERSION_PRIORITY};
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::apiregistration_v1::{APIService, APIServiceCondition, APIServiceSpec};
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::value::ToValue;
use kuorum_schema::{Value, object};

use crate::runtime::{Action, Controller, Outcome, Queue, Runner};
use crate::{ControllerError, caches, requests};

/// The requests that upstream's controller sends at a time.
const UPSTREAM_WORKERS: usize = 5;
const PATH: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
/// Marks an APIService as managed by the server, either continuously (`true`) or only at startup (`onstart`).
const AUTOMANAGED_LABEL: &str = "kube-aggregator.kubernetes.io/automanaged";

/// Creates the missing APIServices of the built-in groups, and deletes those of versions that are turned off.
pub async fn ensure_built_in(app: &App, client: &Client) -> Result<(), ControllerError> {
    let served = app.kinds.load_full();
    let Ok((_, existing)) = app.resource_named("apiregistration.k8s.io", "v1", "apiservices") else {
        return Ok(());
    };
    let existing = existing.view()?.snapshot();

    let built_in = served.registry.groups().iter().filter(|group| !group.custom);
    // The aggregator's own group has no APIService.
    for group in built_in.filter(|group| group.name != "apiregistration.k8s.io") {
        let is_missing = |version: &str| existing.get(&format!("{version}.{}", group.name)).is_none();
        for version in group.versions.iter().filter(|version| is_missing(&version.version)) {
            let service = LocalService {
                group: &group.name,
                version: &version.version,
                group_priority: group.priority,
                version_priority: version.priority,
            };
            create(client, "onstart", service).await?;
        }
    }

    let is_obsolete = |service: &&Arc<Object>| {
        let (version, group) = service.name().split_once('.').unwrap_or_default();
        service.labels().get(AUTOMANAGED_LABEL) == Some("onstart")
            && served.registry.version_kinds(group, version).next().is_none()
    };
    let obsolete: Vec<_> = existing.iter().filter(is_obsolete).cloned().collect();
    for service in obsolete {
        delete(client, &service.value()).await?;
    }
    Ok(())
}

async fn delete(client: &Client, service: &Value) -> Result<(), LoopbackError> {
    requests::delete(client, &format!("{PATH}/{}", escape_segment(object_meta(service).name())), service).await
}

/// A group version that the front-ends serve themselves.
struct LocalService<'a> {
    group: &'a str,
    version: &'a str,
    group_priority: i32,
    version_priority: i32,
}

/// Creates an APIService unless it exists. `managed` is the value of its [`AUTOMANAGED_LABEL`].
async fn create(client: &Client, managed: &str, service: LocalService<'_>) -> Result<(), LoopbackError> {
    let LocalService { group, version, group_priority, version_priority } = service;
    let mut spec = object!(APIServiceSpec {
        VERSION: version,
        GROUP_PRIORITY_MINIMUM: group_priority,
        VERSION_PRIORITY: version_priority
    });
    if !group.is_empty() {
        APIServiceSpec::of_mut(&mut spec).group_mut().set(group);
    }

    let object = object!(APIService {
        API_VERSION: "apiregistration.k8s.io/v1", KIND: "APIService",
        METADATA: ObjectMeta { NAME: format!("{version}.{group}"), LABELS: {AUTOMANAGED_LABEL: managed} }, SPEC: spec,
    });
    match client.post(PATH, &object).await {
        Err(error) if error.code != 409 => Err(error),
        _ => Ok(()),
    }
}

/// Runs until the front-end drains.
pub async fn run(app: Arc<App>) {
    let Ok((_, services)) = app.resource_named("apiregistration.k8s.io", "v1", "apiservices") else {
        return;
    };

    let queue = Queue::new("autoregister");
    queue.watch(&services, |change| change.key());

    let controller = ApiServices {
        app: app.clone(),
        client: Client::new(app.clone()).with_workers(UPSTREAM_WORKERS),
        services,
    };
    Runner::new(queue, controller).run(&app).await;
}

/// Returns the APIService names of the served custom resources, such as `v1.example.com`.
fn custom_versions(app: &App) -> BTreeSet<String> {
    let served = app.kinds.load();
    let kinds = served.registry.iter().filter(|kind| kind.custom.is_some());
    kinds
        .map(|kind| format!("{}.{}", kind.descriptor.version, kind.descriptor.group))
        .collect()
}

struct ApiServices {
    app: Arc<App>,
    client: Client,
    services: Resource,
}

impl Controller for ApiServices {
    async fn reconcile(&self, name: &str) -> Outcome {
        self.sync(name).await.map(|()| Action::Done)
    }

    /// Queues the APIServices of the group versions that CRDs add or remove.
    async fn follow(&self, queue: &Queue) {
        let mut served = self.app.crds.served();
        served.mark_changed();

        let mut previous = BTreeSet::new();
        while served.changed().await.is_ok() {
            let current = custom_versions(&self.app);
            current.symmetric_difference(&previous).for_each(|name| queue.add(name));
            previous = current;
        }
    }
}

impl ApiServices {
    /// Creates, deletes or updates one APIService as needed.
    async fn sync(&self, name: &str) -> Result<(), ControllerError> {
        let Some(object) = self.services.view()?.get("", name) else {
            if let Some((version, group)) = name.split_once('.')
                && self.is_custom(name)
            {
                let service = LocalService {
                    group,
                    version,
                    group_priority: GROUP_PRIORITY,
                    version_priority: VERSION_PRIORITY,
                };
                create(&self.client, "true", service).await?;
            }
            return Ok(());
        };

        let service = object.value();
        let managed = object_meta(&service).labels().get(AUTOMANAGED_LABEL);
        if managed == Some("true") && !self.is_custom(name) {
            // Another front-end may have created it for a CRD that this one has not loaded yet.
            caches::catch_up(&self.app).await?;
            if !self.is_custom(name) {
                return Ok(delete(&self.client, &service).await?);
            }
        }

        if !APIService::of(&service).spec().service().is_object() {
            let message = "Local APIServices are always available".to_owned();
            update_availability(&self.client, service, Availability { status: "True", reason: "Local", message })
                .await?;
        }
        Ok(())
    }

    /// Whether custom resources are served under this APIService name.
    fn is_custom(&self, name: &str) -> bool {
        let Some((version, group)) = name.split_once('.') else {
            return false;
        };
        let served = self.app.kinds.load();
        let group = served.registry.group(group);
        group.is_some_and(|group| group.version_kinds(version).any(|kind| kind.custom.is_some()))
    }
}

/// Writes an APIService's `Available` condition if it has changed.
pub async fn update_availability(
    client: &Client,
    mut service: Value,
    availability: Availability,
) -> Result<(), LoopbackError> {
    let Availability { status, reason, message } = availability;
    let conditions = APIService::of(&service).status().conditions();
    let current = conditions
        .iter()
        .find(|c| c.r#type() == "Available")
        .filter(|current| current.status() == status);
    if current.is_some_and(|current| current.reason() == reason && current.message() == message) {
        return Ok(());
    }

    let since = current
        .map(|current| current.last_transition_time())
        .filter(|time| !time.is_empty());
    let since = since.map_or_else(now, str::to_owned);
    let condition = object!(APIServiceCondition {
        TYPE: "Available",
        STATUS: status,
        REASON: reason,
        MESSAGE: message,
        LAST_TRANSITION_TIME: since
    });

    let others = conditions.iter().filter(|c| c.r#type() != "Available").map(ToValue::to_value);
    let conditions: Value = others.chain([condition]).collect();
    APIService::of_mut(&mut service)
        .status_mut()
        .or_insert()
        .conditions_mut()
        .set(conditions);
    client
        .put(&format!("{PATH}/{}/status", escape_segment(object_meta(&service).name())), &service)
        .await
        .map(drop)
}

/// The content of the `Available` condition.
#[derive(Clone)]
pub struct Availability {
    status: &'static str,
    pub reason: &'static str,
    pub message: String,
}

impl Availability {
    pub fn passed() -> Self {
        Availability {
            status: "True",
            reason: "Passed",
            message: "all checks passed".to_owned(),
        }
    }

    pub fn unavailable(reason: &'static str, message: String) -> Self {
        Availability { status: "False", reason, message }
    }
}
