//! Checks the availability of extension API servers and fetches their discovery and OpenAPI documents. Runs on every
//! front-end, with one task per APIService so that a hanging server does not delay the others.

mod documents;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http::Method;
use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::app::extensions::Extension;
use kuorum_apiserver_core::backends::extension::{CallError, ExtensionEndpoint, resolve};
use kuorum_apiserver_core::backends::service::{SERVICE_NAME, ServiceRef, ready_endpoints};
use kuorum_apiserver_core::loopback::Client;
use kuorum_apiserver_core::tasks::supervise;
use kuorum_cache::{Object, Resource};
use kuorum_schema::api::apiregistration_v1::{APIService, APIServiceSpec};
use kuorum_schema::api::core_v1::Service;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::api_services::{Availability, update_availability};
use super::queue::Queue;

/// Attempts per check, so that a single failing replica does not make the APIService unavailable.
const ATTEMPTS: usize = 5;
const INTERVAL: Duration = Duration::from_secs(30);
/// The initial retry delay, which doubles up to [`INTERVAL`].
const RETRY_MIN: Duration = Duration::from_millis(250);
/// The queue key for a change to any APIService. All other keys name a Service.
const API_SERVICES: &str = "/";

pub async fn run(app: Arc<App>) {
    let queue = Arc::new(Queue::new("RemoteAvailabilityController"));
    let _open = queue.open();
    let Ok((_, api_services)) = app.resource_named("apiregistration.k8s.io", "v1", "apiservices") else { return };
    queue.follow(&api_services, |_, _| Some(API_SERVICES.to_owned()));
    queue.add(API_SERVICES);
    for (group, plural) in [("", "services"), ("discovery.k8s.io", "endpointslices")] {
        if let Ok((_, resource)) = app.resource_named(group, "v1", plural) {
            queue.follow(&resource, |before, after| after.or(before).map(service_key));
        }
    }
    let mut checkers: Vec<(Arc<AvailabilityChecker>, AbortOnDropHandle<()>)> = Vec::new();
    loop {
        let changed = queue.next().await;
        let all = app.extensions.all();
        checkers.retain(|(checker, _)| all.iter().any(|extension| Arc::ptr_eq(extension, &checker.extension)));
        for extension in all.iter() {
            match checkers.iter().find(|(checker, _)| Arc::ptr_eq(extension, &checker.extension)) {
                Some((checker, _))
                    if changed.split_once('/') == Some((&checker.service.namespace, &checker.service.name)) =>
                {
                    checker.wake.notify_one()
                }
                Some(_) => {}
                None => {
                    let checker = Arc::new(AvailabilityChecker {
                        app: app.clone(),
                        api_services: api_services.clone(),
                        extension: extension.clone(),
                        service: ServiceRef::from_value(APIServiceSpec::of(&extension.spec).service()),
                        wake: Notify::new(),
                    });
                    checkers.push((
                        checker.clone(),
                        AbortOnDropHandle::new(tokio::spawn(async move {
                            supervise("extension-server", || checker.run()).await
                        })),
                    ));
                }
            }
        }
    }
}

/// Returns the `namespace/name` of a Service, or of the Service that owns an EndpointSlice.
fn service_key(object: &Object) -> String {
    format!("{}/{}", object.namespace(), object.labels().get(SERVICE_NAME).unwrap_or(object.name()))
}

/// A replica that has passed the check, and its APIResourceList.
struct HealthyReplica<'a> {
    server: ExtensionEndpoint<'a>,
    resource_list: Bytes,
}

struct AvailabilityChecker {
    app: Arc<App>,
    api_services: Resource,
    extension: Arc<Extension>,
    service: ServiceRef,
    wake: Notify,
}

impl AvailabilityChecker {
    async fn run(&self) {
        let mut retry = RETRY_MIN;
        let mut was_available = false;
        loop {
            let checked = self.check().await;
            // Update discovery before the condition, so that a client that sees `Available` also finds the resources.
            self.fetch_discovery(checked.as_ref().ok()).await;
            let available = checked.is_ok();
            self.unavailable_gauge().set(u8::from(!available));
            if let (Err(failure), true) = (&checked, std::mem::replace(&mut was_available, available)) {
                let labels = [("name", self.extension.name.clone()), ("reason", failure.reason.to_owned())];
                metrics::counter!("aggregator_unavailable_apiservice_total", &labels).increment(1);
            }
            let reported =
                self.report(checked.as_ref().map_or_else(Availability::clone, |_| Availability::passed())).await;
            if let Ok(replica) = checked {
                self.fetch_openapi(&replica.server).await;
            }
            let pause;
            (pause, retry) =
                if available && reported { (INTERVAL, RETRY_MIN) } else { (retry, INTERVAL.min(2 * retry)) };
            let _ = tokio::time::timeout(pause, self.wake.notified()).await;
        }
    }

    fn unavailable_gauge(&self) -> metrics::Gauge {
        metrics::gauge!("aggregator_unavailable_apiservice", "name" => self.extension.name.clone())
    }

    /// Writes the `Available` condition and returns whether it is now up to date.
    async fn report(&self, availability: Availability) -> bool {
        let object = self.api_services.get("", &self.extension.name).map(|object| object.value());
        let Some(object) = object.filter(|object| object[APIService::SPEC] == self.extension.spec) else {
            return false;
        };
        let written = update_availability(&Client::new(self.app.clone()), object, availability).await;
        written.inspect_err(|error| tracing::debug!(%error, "APIService status could not be written; retrying")).is_ok()
    }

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

impl Drop for AvailabilityChecker {
    /// Clears the gauge, so that no alert outlives its APIService.
    fn drop(&mut self) {
        self.unavailable_gauge().set(0);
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
    let (port_name, slices) = (reference.port_name(&service).ok_or_else(no_port)?, reference.slices(app));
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
