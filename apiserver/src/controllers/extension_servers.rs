//! Asks each extension server whether it is available, and for its discovery and OpenAPI documents. Every front-end does, with
//! one task for each APIService: a server that hangs delays no other.

mod documents;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http::Method;
use kuorum_cache::{Object, Resource};
use kuorum_kinds::value as json;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::api_services::{Availability, report};
use super::queue::Queue;
use crate::app::App;
use crate::app::extensions::Extension;
use crate::backends::extension::{JSON, Reach, reach};
use crate::backends::service::{SERVICE_NAME, ServiceRef, ready_endpoints};
use crate::loopback::Client;
use crate::tasks::supervise;

/// Of one check: a single replica that fails does not make a server unavailable.
const ATTEMPTS: usize = 5;
const INTERVAL: Duration = Duration::from_secs(30);
/// After a failure; doubles up to [`INTERVAL`].
const RETRY_MIN: Duration = Duration::from_millis(250);
/// In the queue, beside the Services that have changed.
const API_SERVICES: &str = "/";

pub async fn run(app: Arc<App>) {
    let queue = Arc::new(Queue::default());
    let _open = queue.open();
    let Ok((_, api_services)) = app.resource_named("apiregistration.k8s.io", "v1", "apiservices") else { return };
    queue.follow(&api_services, |_, _| Some(API_SERVICES.to_owned()));
    queue.add(API_SERVICES);
    for (group, plural) in [("", "services"), ("discovery.k8s.io", "endpointslices")] {
        if let Ok((_, resource)) = app.resource_named(group, "v1", plural) {
            queue.follow(&resource, |before, after| after.or(before).map(service_key));
        }
    }
    let mut checkers: Vec<(Arc<Checker>, AbortOnDropHandle<()>)> = Vec::new();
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
                    let checker = Arc::new(Checker {
                        app: app.clone(),
                        api_services: api_services.clone(),
                        extension: extension.clone(),
                        service: ServiceRef::read(&extension.spec["service"]),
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

/// `namespace/name` of a Service, or of that which an EndpointSlice belongs to.
fn service_key(object: &Object) -> String {
    format!("{}/{}", object.namespace(), object.labels().get(SERVICE_NAME).unwrap_or(object.name()))
}

/// A replica that has passed the check, and its APIResourceList.
struct Answering<'a> {
    server: Reach<'a>,
    listed: Bytes,
}

struct Checker {
    app: Arc<App>,
    api_services: Resource,
    extension: Arc<Extension>,
    service: ServiceRef,
    wake: Notify,
}

impl Checker {
    async fn run(&self) {
        let mut retry = RETRY_MIN;
        let mut was_available = false;
        loop {
            let checked = self.check().await;
            // Before the condition is written: whoever sees it finds the resources in discovery.
            self.fetch_discovery(checked.as_ref().ok()).await;
            let available = checked.is_ok();
            self.unavailable().set(u8::from(!available));
            if let (Err(no), true) = (&checked, std::mem::replace(&mut was_available, available)) {
                let labels = [("name", self.extension.name.clone()), ("reason", no.reason.to_owned())];
                metrics::counter!("aggregator_unavailable_apiservice_total", &labels).increment(1);
            }
            let reported =
                self.report(checked.as_ref().map_or_else(Availability::clone, |_| Availability::passed())).await;
            if let Ok(answering) = checked {
                self.fetch_openapi(&answering.server).await;
            }
            let pause;
            (pause, retry) =
                if available && reported { (INTERVAL, RETRY_MIN) } else { (retry, INTERVAL.min(2 * retry)) };
            let _ = tokio::time::timeout(pause, self.wake.notified()).await;
        }
    }

    fn unavailable(&self) -> metrics::Gauge {
        metrics::gauge!("aggregator_unavailable_apiservice", "name" => self.extension.name.clone())
    }

    /// Returns whether the APIService says it now.
    async fn report(&self, availability: Availability) -> bool {
        let object = self.api_services.get("", &self.extension.name).map(|object| object.value());
        let Some(object) = object.filter(|object| object["spec"] == self.extension.spec) else { return false };
        let written = report(&Client::new(self.app.clone()), object, availability).await;
        written.inspect_err(|error| tracing::debug!(%error, "APIService status could not be written; retrying")).is_ok()
    }

    async fn check(&self) -> Result<Answering<'_>, Availability> {
        check_service(&self.app, &self.service)?;
        self.find_answering().await.map_err(|why| Availability::no("FailedDiscoveryCheck", why))
    }

    async fn find_answering(&self) -> Result<Answering<'_>, String> {
        let server = reach(&self.app, &self.extension)?;
        let client = server.client;
        let first = self.attempt(server).await;
        if first.is_ok() {
            return first;
        }
        // A connection to a cluster IP stays with one pod, which may be gone.
        client.reconnect();
        let addresses = self.service.addresses(&self.app)?.into_iter().cycle().take(ATTEMPTS - 1);
        let others = join_all(addresses.map(|address| self.attempt(Reach { client, address }))).await;
        others.into_iter().find(Result::is_ok).unwrap_or(first)
    }

    async fn attempt<'a>(&self, server: Reach<'a>) -> Result<Answering<'a>, String> {
        let (group, version) = self.extension.group_version();
        let listed = server.ask(Method::GET, &format!("/apis/{group}/{version}"), JSON).await?;
        Ok(Answering { server, listed })
    }
}

impl Drop for Checker {
    /// No alert outlives its APIService.
    fn drop(&mut self) {
        self.unavailable().set(0);
    }
}

fn check_service(app: &App, reference: &ServiceRef) -> Result<(), Availability> {
    let shown = format!("service/{} in {:?}", reference.name, reference.namespace);
    let service =
        reference.service(app).ok_or_else(|| Availability::no("ServiceNotFound", format!("{shown} is not present")))?;
    if json::text(&service, "spec.type") != "ClusterIP" {
        return Ok(());
    }
    let no_port =
        || Availability::no("ServicePortError", format!("{shown} is not listening on port {}", reference.port));
    let (port_name, slices) = (reference.port_name(&service).ok_or_else(no_port)?, reference.slices(app));
    if slices.is_empty() {
        return Err(Availability::no("EndpointsNotFound", format!("cannot find endpointslices for {shown}")));
    }
    if ready_endpoints(&slices, port_name).is_empty() {
        return Err(Availability::no(
            "MissingEndpoints",
            format!("endpointslices for {shown} have no addresses with port name {port_name:?}"),
        ));
    }
    Ok(())
}
