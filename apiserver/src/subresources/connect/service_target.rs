//! Chooses the pod to which the proxy of a Service connects. Upstream: the Service's `ResourceLocation`.

use kuorum_apiserver_http::request::query::parse_int;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::backends::service::ready_targets;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_schema::api::core_v1::{Endpoints, ObjectReference, Pod, Service};
use kuorum_schema::api::discovery_v1::EndpointSlice;
use kuorum_schema::changes::Change;
use rand::seq::{IndexedRandom, SliceRandom};

use super::{get_cached, unavailable};

#[derive(Clone)]
pub struct PodAddress {
    pub ip: String,
    pub port: i64,
}

/// Whether the object that an endpoint names has its address.
type IsPod<'a> = &'a dyn Fn(&ObjectReference, &str) -> bool;

/// Picks a random pod behind a port of the Service `name`. The port is given by number or name.
pub fn pick(request: &ResourceRequest<'_>, name: &str, port: &str) -> Result<PodAddress, ApiError> {
    let port = port_name(request, name, port)?;
    let namespace = request.info.namespace;
    let (_, pods) = request.app.resource_named("", "v1", "pods")?;
    let pods = pods.view()?;

    // Otherwise anyone who may write endpoints could reach any address through the front-end.
    let is_pod = |target: &ObjectReference, ip: &str| {
        let pod = pods.get(namespace, target.name()).map(|pod| pod.value()).unwrap_or_default();
        target.namespace() == namespace && Pod::of(&pod).status().pod_ips().iter().any(|entry| entry.ip() == ip)
    };

    if request.app.features().has(Change::SERVICE_PROXY_USES_SLICES) {
        from_slices(request, name, &port, &is_pod)
    } else {
        from_endpoints(request, name, &port, &is_pod)
    }
}

fn port_name(request: &ResourceRequest<'_>, name: &str, port: &str) -> Result<String, ApiError> {
    let Ok(number) = parse_int(port) else { return Ok(port.to_owned()) };
    let service = get_cached(request, name)?;
    let found = Service::of(&service).spec().ports().iter().find(|port| port.port() == number);
    let found = found.ok_or_else(|| unavailable(format!("no service port {number} found for service {name:?}")))?;
    Ok(found.name().to_owned())
}

/// Prefers the cluster's primary IP family. Upstream: `RandomEndpoint`.
fn from_slices(
    request: &ResourceRequest<'_>,
    name: &str,
    port: &str,
    is_pod: IsPod<'_>,
) -> Result<PodAddress, ApiError> {
    let app = &request.app;
    let slices = app.endpoint_slices.get(request.info.namespace, name).unwrap_or_default();
    let slices = Vec::from_iter(slices.iter().map(|slice| slice.value()));
    let primary = app.service_ranges.addresses.first().map(|range| range.family());

    let mut candidates = Vec::new();
    for slice in slices.iter().map(EndpointSlice::of) {
        let is_secondary = Some(slice.address_type()) != primary;
        candidates.extend(ready_targets(slice, port).map(|target| (is_secondary, target)));
    }
    candidates.shuffle(&mut rand::rng());
    candidates.sort_by_key(|(is_secondary, _)| *is_secondary);

    let mut targets = candidates.into_iter().map(|(_, target)| target);
    let target = targets.find(|target| is_pod(target.endpoint.target_ref(), target.host));
    let target = target.ok_or_else(|| no_endpoints(name))?;
    Ok(PodAddress { ip: target.host.to_owned(), port: target.port })
}

fn from_endpoints(
    request: &ResourceRequest<'_>,
    name: &str,
    port: &str,
    is_pod: IsPod<'_>,
) -> Result<PodAddress, ApiError> {
    let (_, endpoints) = request.app.resource_named("", "v1", "endpoints")?;
    // Without Endpoints, kube-apiserver reports the Service as not found.
    let endpoints = endpoints.view()?.get(request.info.namespace, name);
    let endpoints = endpoints.ok_or_else(|| ApiError::not_found("", "services", name))?.value();

    let subsets = Endpoints::of(&endpoints).subsets();
    let mut candidates = Vec::new();
    for subset in subsets {
        if let Some(port) = subset.ports().iter().find(|entry| entry.name() == port) {
            let pods = subset
                .addresses()
                .iter()
                .filter(|address| is_pod(address.target_ref(), address.ip()));
            candidates.extend(pods.map(|address| PodAddress { ip: address.ip().to_owned(), port: port.port() }));
        }
    }

    let chosen = candidates.choose(&mut rand::rng()).cloned();
    chosen.ok_or_else(|| no_endpoints(if subsets.is_empty() { name } else { request.info.name() }))
}

fn no_endpoints(name: &str) -> ApiError {
    unavailable(format!("no endpoints available for service {name:?}"))
}
