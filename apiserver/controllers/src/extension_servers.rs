//! Checks the availability of extension API servers and fetches their discovery and OpenAPI documents. Runs on every
//! front-end.

mod documents;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http::Method;
use kuorum_apiserver_state::app::extensions::Extension;
use kuorum_apiserver_state::app::{App, SERVICE_NAME};
use kuorum_apiserver_state::backends::extension::{CallError, ExtensionEndpoint, resolve};
use kuorum_apiserver_state::backends::service::{ServiceRef, ready_endpoints};
use kuorum_apiserver_state::loopback::Client;
use kuorum_cache::{Object, Resource};
use kuorum_schema::api::apiregistration_v1::{APIService, APIServiceSpec};
use kuorum_schema::api::core_v1::Service;
use parking_lot::Mutex;

use super::api_services::{Availability, update_availability};
use crate::ControllerError;
use crate::runtime::{Action, Change, Controller, Outcome, Queue, Runner};

/// The requests that upstream's controller sends at a time.
const UPSTREAM_WORKERS: usize = 5;
/// Attempts per check, so that a single failing replica does not make the APIService unavailable.
const ATTEMPTS: usize = 5;
const INTERVAL: Duration = Duration::from_secs(30);

struct AvailabilityController {
    app: Arc<App>,
    client: Client,
    api_services: Resource,
    /// The names of the APIServices that have passed their last check.
    available: Mutex<HashSet<String>>,
}

pub async fn run(app: Arc<App>) {
    let Ok((_, api_services)) = app.resource_named("apiregistration.k8s.io", "v1", "apiservices") else {
        return;
    };

    let queue = Queue::new("RemoteAvailabilityController");
    queue.watch(&api_services, |change| if changes_remote_spec(change) { change.key() } else { None });
    for (group, plural) in [("", "services"), ("discovery.k8s.io", "endpointslices")] {
        let Ok((_, resource)) = app.resource_named(group, "v1", plural) else {
            continue;
        };

        let extensions = app.extensions.clone();
        queue.watch_related(&resource, move |change| {
            let is_affected = |extension: &&Arc<Extension>| change.versions().any(|object| leads_to(object, extension));
            extensions
                .all()
                .iter()
                .filter(is_affected)
                .map(|extension| extension.name.clone())
                .collect::<Vec<_>>()
        });
    }

    let controller = AvailabilityController {
        app: app.clone(),
        client: Client::new(app.clone()).with_workers(UPSTREAM_WORKERS),
        api_services,
        available: Mutex::default(),
    };
    Runner::new(queue, controller).run(&app).await;
}

/// A new status needs no check. Front-ends that disagree about a server would overwrite each other without a pause.
fn changes_remote_spec(change: Change<'_>) -> bool {
    let remote_spec = |object: &Object| {
        Some(object.value()[APIService::SPEC].clone()).filter(|spec| APIServiceSpec::of(spec).service().is_object())
    };
    change.before.and_then(remote_spec) != change.after.and_then(remote_spec)
}

/// Whether an object is the Service of an extension API server, or one of its EndpointSlices.
fn leads_to(object: &Object, extension: &Extension) -> bool {
    let service = APIServiceSpec::of(&extension.spec).service();
    let name = object.labels().get(SERVICE_NAME).unwrap_or(object.name());
    object.namespace() == service.namespace() && name == service.name()
}

impl Controller for AvailabilityController {
    async fn reconcile(&self, name: &str) -> Outcome {
        let Some(extension) = self.extension(name) else {
            // No alert must outlive its APIService, although a proxied request may still keep the series.
            unavailable_gauge(name).set(0);
            self.available.lock().remove(name);
            return Ok(Action::Done);
        };

        let service = ServiceRef::from_value(APIServiceSpec::of(&extension.spec).service());
        let checker = AvailabilityChecker { app: self.app.clone(), extension, service };
        tokio::select! {
            outcome = self.update(&checker) => outcome,
            // A corrected APIService need not wait for the server that it named before.
            () = self.replaced(&checker.extension) => Ok(Action::RecheckAfter(Duration::ZERO)),
        }
    }
}

impl AvailabilityController {
    fn extension(&self, name: &str) -> Option<Arc<Extension>> {
        self.app
            .extensions
            .all()
            .iter()
            .find(|extension| extension.name == name)
            .cloned()
    }

    async fn replaced(&self, extension: &Arc<Extension>) {
        let mut changes = self.app.extensions.changes();
        let is_current = || {
            self.extension(&extension.name)
                .is_some_and(|current| Arc::ptr_eq(&current, extension))
        };
        while is_current() && changes.changed().await.is_ok() {}
    }

    async fn update(&self, checker: &AvailabilityChecker) -> Outcome {
        let checked = checker.check().await;
        // Update discovery before the condition, so that a client that sees `Available` also finds the resources.
        checker.fetch_discovery(checked.as_ref().ok()).await;

        let failure = checked.as_ref().err();
        checker.extension.record_check(failure.map(|failure| failure.message.clone()));
        self.record_metrics(&checker.extension.name, failure);
        let reported = self
            .report(&checker.extension, failure.cloned().unwrap_or_else(Availability::passed))
            .await;

        let replica = checked.map_err(|failure| ControllerError::Incomplete(failure.message))?;
        checker.fetch_openapi(&replica.server).await;
        reported.map(|()| Action::RecheckAfter(INTERVAL))
    }

    fn record_metrics(&self, name: &str, failure: Option<&Availability>) {
        unavailable_gauge(name).set(u8::from(failure.is_some()));

        let Some(failure) = failure else {
            self.available.lock().insert(name.to_owned());
            return;
        };

        if self.available.lock().remove(name) {
            let labels = [("name", name.to_owned()), ("reason", failure.reason.to_owned())];
            metrics::counter!("aggregator_unavailable_apiservice_total", &labels).increment(1);
        }
    }

    /// Writes the `Available` condition.
    async fn report(&self, extension: &Extension, availability: Availability) -> Result<(), ControllerError> {
        let object = self.api_services.view()?.get("", &extension.name).map(|object| object.value());
        let object = object
            .filter(|object| object[APIService::SPEC] == extension.spec)
            .ok_or(ControllerError::Modified)?;
        Ok(update_availability(&self.client, object, availability).await?)
    }
}

fn unavailable_gauge(name: &str) -> metrics::Gauge {
    metrics::gauge!("aggregator_unavailable_apiservice", "name" => name.to_owned())
}

/// A replica that has passed the check, and its APIResourceList.
struct HealthyReplica<'a> {
    server: ExtensionEndpoint<'a>,
    resource_list: Bytes,
}

struct AvailabilityChecker {
    app: Arc<App>,
    extension: Arc<Extension>,
    service: ServiceRef,
}

impl AvailabilityChecker {
    async fn check(&self) -> Result<HealthyReplica<'_>, Availability> {
        check_service(&self.app, &self.service)?;
        let replica = self.find_healthy_replica().await;
        replica.map_err(|error| Availability::unavailable("FailedDiscoveryCheck", error.to_string()))
    }

    async fn find_healthy_replica(&self) -> Result<HealthyReplica<'_>, CallError> {
        let server = resolve(&self.app, &self.extension)?;
        let client = server.client;
        let first = self.probe(server).await;
        if first.is_ok() {
            return first;
        }

        // A connection to a cluster IP is pinned to one pod, which may be gone.
        client.reconnect();
        let addresses = self.service.addresses(&self.app)?.into_iter().cycle().take(ATTEMPTS - 1);
        let others = join_all(addresses.map(|address| self.probe(ExtensionEndpoint { client, address }))).await;
        others.into_iter().find(Result::is_ok).unwrap_or(first)
    }

    async fn probe<'a>(&self, server: ExtensionEndpoint<'a>) -> Result<HealthyReplica<'a>, CallError> {
        let (group, version) = self.extension.group_version();
        // Like upstream, it sends no `Accept`. A server with only aggregated discovery responds 406 to plain JSON.
        let resource_list = server.send(Method::GET, &format!("/apis/{group}/{version}"), "").await?;
        Ok(HealthyReplica { server, resource_list })
    }
}

fn check_service(app: &App, reference: &ServiceRef) -> Result<(), Availability> {
    let description = format!("service/{} in {:?}", reference.name, reference.namespace);
    let service = reference
        .service(app)
        .ok_or_else(|| Availability::unavailable("ServiceNotFound", format!("{description} is not present")))?;
    if Service::of(&service).spec().r#type() != "ClusterIP" {
        return Ok(());
    }

    let no_port = || {
        Availability::unavailable(
            "ServicePortError",
            format!("{description} is not listening on port {}", reference.port),
        )
    };

    let port_name = reference.port_name(&service).ok_or_else(no_port)?;
    let slices = reference.slices(app);
    if slices.is_empty() {
        return Err(Availability::unavailable(
            "EndpointsNotFound",
            format!("cannot find endpointslices for {description}"),
        ));
    }

    if ready_endpoints(&slices, port_name).is_empty() {
        return Err(Availability::unavailable(
            "MissingEndpoints",
            format!("endpointslices for {description} have no addresses with port name {port_name:?}"),
        ));
    }
    Ok(())
}
