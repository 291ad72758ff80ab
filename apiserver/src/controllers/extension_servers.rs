//! Asks each extension server whether it is available, and for its discovery and OpenAPI documents. Every front-end does, with
//! one task for each APIService: a server that hangs delays no other.

mod documents;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method};
use kuorum_cache::Resource;
use kuorum_kinds::value as json;
use kuorum_outbound::Endpoint;
use kuorum_request::user::MASTERS;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::api_services::{Availability, report};
use super::queue::Queue;
use crate::app::App;
use crate::app::extensions::Extension;
use crate::auth::User;
use crate::backends::extension::{Reach, identify, reach};
use crate::backends::service::{ServiceRef, ready_endpoints};
use crate::loopback::Client;
use crate::tasks::supervise;

const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const INTERVAL: Duration = Duration::from_secs(30);
/// After a failure; doubles up to [`INTERVAL`].
const RETRY_MIN: Duration = Duration::from_millis(250);
const DOCUMENT_BYTES_MAX: usize = 32 << 20;
/// In the queue, beside the namespaces whose Services have changed.
const API_SERVICES: &str = "/";

pub async fn run(app: Arc<App>) {
    let queue = Arc::new(Queue::default());
    let _open = queue.open();
    let Ok((_, api_services)) = app.resource_named("apiregistration.k8s.io", "v1", "apiservices") else { return };
    queue.follow(&api_services, |_, _| Some(API_SERVICES.to_owned()));
    queue.add(API_SERVICES);
    for (group, plural) in [("", "services"), ("discovery.k8s.io", "endpointslices")] {
        if let Ok((_, resource)) = app.resource_named(group, "v1", plural) {
            queue.follow(&resource, |before, after| after.or(before).map(|object| object.namespace().to_owned()));
        }
    }
    let mut checkers: Vec<(Arc<Checker>, AbortOnDropHandle<()>)> = Vec::new();
    loop {
        let changed = queue.next().await;
        let all = app.extensions.all();
        checkers.retain(|(checker, _)| all.iter().any(|extension| Arc::ptr_eq(extension, &checker.extension)));
        for extension in all.iter() {
            match checkers.iter().find(|(checker, _)| Arc::ptr_eq(extension, &checker.extension)) {
                Some((checker, _)) if json::text(&extension.spec, "service.namespace") == changed => {
                    checker.wake.notify_one()
                }
                Some(_) => {}
                None => {
                    let checker = Arc::new(Checker {
                        app: app.clone(),
                        api_services: api_services.clone(),
                        extension: extension.clone(),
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

struct Checker {
    app: Arc<App>,
    api_services: Resource,
    extension: Arc<Extension>,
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
            let reported = self.report(checked.map_or_else(|no| no, |_| Availability::passed())).await;
            if available {
                self.fetch_openapi().await;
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

    /// What the server answers at its group version, or why it is not available.
    async fn check(&self) -> Result<Bytes, Availability> {
        check_service(&self.app, &ServiceRef::read(&self.extension.spec["service"]))?;
        let (group, version) = self.extension.group_version();
        self.get(&format!("/apis/{group}/{version}"), "application/json")
            .await
            .map_err(|why| Availability::no("FailedDiscoveryCheck", why))
    }

    async fn get(&self, path: &str, accept: &'static str) -> Result<Bytes, String> {
        let Reach { client, address } = reach(&self.app, &self.extension)?;
        let url = format!("https://{address}{path}");
        let mut headers = HeaderMap::from_iter([(http::header::ACCEPT, HeaderValue::from_static(accept))]);
        identify(&mut headers, &User::new("system:kube-aggregator", &[MASTERS.to_owned()]))
            .map_err(|why| why.to_string())?;
        let endpoint = Endpoint {
            answer_bytes_max: DOCUMENT_BYTES_MAX,
            ..Endpoint::new(url.parse().map_err(|why| format!("{url}: {why}"))?, CHECK_TIMEOUT)
        };
        let why = match client.call(Method::GET, &endpoint, headers, Bytes::new()).await {
            Ok(answer) if answer.status().is_success() => return Ok(answer.into_body()),
            Ok(answer) => format!("bad status from {url}: {}", answer.status().as_u16()),
            Err(why) => why.of_request("Get", &url),
        };
        Err(format!("failing or missing response from {url}: {why}"))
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
