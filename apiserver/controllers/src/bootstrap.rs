//! Creates the objects that every cluster starts with: system namespaces, the `kubernetes` Service and its endpoints,
//! the default ServiceCIDR and the system priority classes.
//!
//! Each object is created only if it is absent, so any number of front-ends may bootstrap concurrently. The objects
//! that refer to the front-ends themselves are reconciled continuously: see [`endpoints`] and [`identity`].

mod endpoints;
mod identity;
mod rbac;
mod upkeep;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::clock;
use kuorum_apiserver_state::loopback::{Client, LoopbackError};
use kuorum_schema::api::core_v1::{ConfigMap, Namespace};
use kuorum_schema::api::meta_v1::{Condition, ObjectMeta};
use kuorum_schema::api::networking_v1::{ServiceCIDR, ServiceCIDRSpec, ServiceCIDRStatus};
use kuorum_schema::api::scheduling_v1::PriorityClass;
use kuorum_schema::{Value, object};

use crate::events::Warning;
use crate::runtime::backoff;
use crate::{ControllerError, api_services};

pub use identity::{is_another_ready, lease_name, serving_address};
pub use upkeep::reconcile_until_shutdown;

/// How long a restarted front-end waits for its writes (a webhook may hang) before it becomes ready without them.
const RESTART_TIMEOUT: Duration = Duration::from_secs(5);

/// The name of upstream's controller, as a field manager and as the source of Events.
const SERVICE_CIDR_CONTROLLER: &str = "kubernetes-service-cidr-controller";
const TOKEN_TRACKING: &str = "kube-apiserver-legacy-service-account-token-tracking";
const NAMESPACES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];

/// Creates the objects, and marks the server as bootstrapped. Returns whether all of them are in place.
///
/// In a cluster that has been bootstrapped before, readiness does not depend on a write: a full store or a broken
/// webhook rejects every write, and a ready front-end is needed to delete what causes that.
pub async fn run(app: Arc<App>, port: u16) -> bool {
    let is_complete = if was_bootstrapped(&app) {
        let client = Client::new(app.clone());
        matches!(tokio::time::timeout(RESTART_TIMEOUT, ensure_all(&app, &client, port)).await, Ok(Ok(())))
    } else if let Some(is_complete) = app.drain.run_until_cancelled(first_start(&app, port)).await {
        is_complete
    } else {
        return false;
    };
    app.bootstrapped.store(true, Ordering::Release);
    is_complete
}

/// Retries until the cluster counts as bootstrapped, and returns whether all objects are in place. The last ones must
/// not delay readiness: a webhook from a manifest file may reject them until it runs, as a pod of this cluster.
async fn first_start(app: &Arc<App>, port: u16) -> bool {
    retry_until(app, port, || was_bootstrapped(app)).await
}

/// Creates the missing objects, retrying until it succeeds.
pub async fn retry_until_complete(app: Arc<App>, port: u16) {
    retry_until(&app, port, || false).await;
}

/// Returns whether all objects are in place.
async fn retry_until(app: &Arc<App>, port: u16, may_give_up: impl Fn() -> bool) -> bool {
    let client = Client::new(app.clone());
    let mut failures = 0;
    while let Err(error) = ensure_all(app, &client, port).await {
        tracing::warn!(%error, "bootstrap objects could not be written; retrying");
        if may_give_up() {
            return false;
        }
        failures += 1;
        tokio::time::sleep(backoff(failures).min(upkeep::RENEW_INTERVAL)).await;
    }
    true
}

/// Whether an object exists that the first start creates after the namespaces and the RBAC policy.
fn was_bootstrapped(app: &App) -> bool {
    let exists = |plural, namespace, name| {
        app.resource_named("", "v1", plural)
            .is_ok_and(|(_, objects)| objects.view().is_ok_and(|view| view.peek(namespace, name).is_some()))
    };
    exists("services", "default", "kubernetes") || exists("configmaps", "kube-system", TOKEN_TRACKING)
}

async fn ensure_namespaces(client: &Client) -> Result<(), LoopbackError> {
    for name in NAMESPACES {
        let object = object!(Namespace {
            API_VERSION: "v1",
            KIND: "Namespace",
            METADATA: ObjectMeta { NAME: name }
        });
        ensure(client, "/api/v1/namespaces", name, &object).await?;
    }
    Ok(())
}

async fn ensure_all(app: &App, client: &Client, port: u16) -> Result<(), ControllerError> {
    ensure_namespaces(client).await?;
    rbac::ensure(client, app.features()).await?;
    ensure_service_cidr(app, client).await?;

    for (name, value, description) in [
        (
            "system-cluster-critical",
            2_000_000_000,
            "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
        ),
        (
            "system-node-critical",
            2_000_001_000,
            "Used for system critical pods that must not be moved from their current node.",
        ),
    ] {
        let object = object!(PriorityClass {
            API_VERSION: "scheduling.k8s.io/v1",
            KIND: "PriorityClass",
            METADATA: ObjectMeta { NAME: name },
            VALUE: value,
            DESCRIPTION: description,
        });
        ensure(client, "/apis/scheduling.k8s.io/v1/priorityclasses", name, &object).await?;
    }

    api_services::ensure_built_in(app, client).await?;
    endpoints::reconcile(app, client, port).await?;
    ensure_config_maps(app, client).await?;
    Ok(identity::renew(app, client, port).await?)
}

/// Creates the default ServiceCIDR from the flags, and marks it ready unless it already has a `Ready` condition. The
/// only flag change that is applied to an existing ServiceCIDR is the addition of a second IP family.
async fn ensure_service_cidr(app: &App, client: &Client) -> Result<(), LoopbackError> {
    const PATH: &str = "/apis/networking.k8s.io/v1/servicecidrs";
    let cidrs: Value = app.service_ranges.addresses.iter().map(|range| range.to_string()).collect();
    let mut object = object!(ServiceCIDR {
        API_VERSION: "networking.k8s.io/v1",
        KIND: "ServiceCIDR",
        METADATA: ObjectMeta { NAME: "kubernetes" },
        SPEC: ServiceCIDRSpec { CIDRS: cidrs },
    });
    ensure(client, PATH, "kubernetes", &object).await?;

    let path = format!("{PATH}/kubernetes");
    let mut current = client.get(&path).await?;
    let [stored, desired] = [&current, &object].map(|cidr| ServiceCIDR::of(cidr).spec().cidrs().as_slice());
    if matches!((stored, desired), ([only], [first, _]) if only == first) {
        ServiceCIDR::of_mut(&mut current)
            .spec_mut()
            .or_insert()
            .cidrs_mut()
            .set(cidrs.clone());
        let result = client.put(&path, &current).await;
        current = report_cidr_failure(client, &current, "can not be upgraded to dual stack", result).await?;
    }

    let cidr = ServiceCIDR::of(&current);
    let has_ready_condition = cidr.status().conditions().iter().any(|condition| condition.r#type() == "Ready");
    if has_ready_condition || cidr.metadata().deletion_timestamp().is_some() || *cidr.spec().cidrs().raw() != cidrs {
        return Ok(());
    }

    ServiceCIDR::of_mut(&mut object).spec_mut().remove();
    ServiceCIDR::of_mut(&mut object).status_mut().set(object!(ServiceCIDRStatus {
        CONDITIONS: [Condition {
            TYPE: "Ready",
            STATUS: "True",
            LAST_TRANSITION_TIME: clock::now(),
            MESSAGE: "Kubernetes default Service CIDR is ready",
        }]
    }));

    let result = client
        .apply(&format!("{path}/status?fieldManager={SERVICE_CIDR_CONTROLLER}&force=true"), &object)
        .await;
    report_cidr_failure(client, &current, "Status can not be set to Ready=True", result)
        .await
        .map(drop)
}

/// Passes on the result of a write to the default ServiceCIDR, and records an Event if it has failed.
async fn report_cidr_failure(
    client: &Client,
    cidr: &Value,
    failure: &str,
    result: Result<Value, LoopbackError>,
) -> Result<Value, LoopbackError> {
    // A conflict only means that another front-end was faster.
    if result.as_ref().is_err_and(|error| error.code != 409) {
        // The cause is left to the log: if its text varied, each retry would add an Event.
        let message = &format!("The default ServiceCIDR {failure}");
        let warning = Warning {
            component: SERVICE_CIDR_CONTROLLER,
            reason: "KubernetesDefaultServiceCIDRError",
            message,
        };
        warning.record(client, cidr).await;
    }
    result
}

/// Creates the ConfigMaps for extension API server authentication and legacy token tracking.
async fn ensure_config_maps(app: &App, client: &Client) -> Result<(), LoopbackError> {
    let path = "/api/v1/namespaces/kube-system/configmaps";
    let name = TOKEN_TRACKING;
    let today = clock::now();
    let object = object!(ConfigMap {
        API_VERSION: "v1", KIND: "ConfigMap", METADATA: ObjectMeta { NAME: name, NAMESPACE: "kube-system" },
        DATA: {"since": today.split('T').next().unwrap_or_default()},
    });
    ensure(client, path, name, &object).await?;
    crate::extension_trust::reconcile(app, client).await
}

/// Creates an object if it is absent. Returns whether it was created.
async fn ensure(client: &Client, path: &str, name: &str, object: &Value) -> Result<bool, LoopbackError> {
    match client.get(&format!("{path}/{name}")).await {
        Ok(_) => return Ok(false),
        Err(error) if error.code == 404 => {}
        Err(error) => return Err(error),
    }

    match client.post(path, object).await {
        Ok(_) => Ok(true),
        // Another front-end created it first.
        Err(error) if error.code == 409 => Ok(false),
        Err(error) => Err(error),
    }
}
