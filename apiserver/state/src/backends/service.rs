//! Resolves a Service reference to an address.

use kuorum_cache::Namespaces;
use kuorum_schema::Value;
use kuorum_schema::api::admissionregistration_v1::ServiceReference;
use kuorum_schema::api::core_v1::Service;
use kuorum_schema::api::discovery_v1::{Endpoint, EndpointSlice};
use kuorum_schema::request::Undecided;
use rand::seq::SliceRandom;

use crate::app::App;

const SERVICES: &str = "/registry/core/services/";
const SLICES: &str = "/registry/discovery.k8s.io/endpointslices/";

#[derive(Clone, Debug)]
pub struct ServiceRef {
    pub namespace: String,
    pub name: String,
    pub port: u16,
}

impl ServiceRef {
    pub fn from_value(reference: &Value) -> Self {
        let reference = ServiceReference::of(reference);
        ServiceRef {
            namespace: reference.namespace().to_owned(),
            name: reference.name().to_owned(),
            port: reference.port().and_then(|port| port.try_into().ok()).unwrap_or(443),
        }
    }

    /// The DNS name that the server's certificate must be valid for.
    pub fn host(&self) -> String {
        format!("{}.{}.svc", self.name, self.namespace)
    }

    /// Fails if the Service or its endpoints would only seem to be missing: they are unloaded, or cannot be decrypted.
    pub fn check_resolvable(&self, app: &App) -> Result<(), Undecided> {
        let services = app.cache.resource(SERVICES);
        let slices = app.cache.resource(SLICES);
        services
            .iter()
            .chain(&slices)
            .try_for_each(|resource| resource.view().map(drop))?;
        services
            .map_or(Ok(()), |services| services.check_readable(&self.namespace, &self.name))
            .and(slices.map_or(Ok(()), |slices| slices.check_all_readable(Namespaces::Only(&self.namespace))))
            .map_err(|error| error.into_undecided())
    }

    pub fn service(&self, app: &App) -> Option<Value> {
        let (_, services) = app.resource_named("", "v1", "services").ok()?;
        let service = services.view().ok()?.get(&self.namespace, &self.name)?;
        Some(service.value())
    }

    /// Returns the name of the referenced port in `service`.
    pub fn port_name<'a>(&self, service: &'a Value) -> Option<&'a str> {
        let port = Service::of(service)
            .spec()
            .ports()
            .iter()
            .find(|port| port.port() == i64::from(self.port))?;
        Some(port.name())
    }

    pub fn slices(&self, app: &App) -> Vec<Value> {
        let slices = app.endpoint_slices.get(&self.namespace, &self.name).unwrap_or_default();
        slices.iter().map(|slice| slice.value()).collect()
    }

    /// Picks a `host:port` to dial.
    pub fn resolve(&self, app: &App) -> Result<String, String> {
        self.addresses(app)?
            .pop()
            .ok_or_else(|| format!("no endpoints available for service {:?}", self.name))
    }

    /// Returns every `host:port` that could be dialed, in random order.
    pub fn addresses(&self, app: &App) -> Result<Vec<String>, String> {
        let ServiceRef { name, port, .. } = self;
        let service = self.service(app).ok_or_else(|| format!("service {name:?} not found"))?;
        let spec = Service::of(&service).spec();
        if spec.r#type() == "ExternalName" {
            return Ok(vec![host_port(spec.external_name(), port)]);
        }

        let to_endpoints = app.config.backends.enable_aggregator_routing;
        let cluster_ip = spec.cluster_ip();
        if !to_endpoints && cluster_ip == "None" {
            return Err("cannot route to service with ClusterIP \"None\"".to_owned());
        }

        let port_name = self
            .port_name(&service)
            .ok_or_else(|| format!("no service port {port} found for service {name:?}"))?;
        if !to_endpoints {
            return Ok(vec![host_port(cluster_ip, port)]);
        }

        let mut ready = ready_endpoints(&self.slices(app), port_name);
        ready.shuffle(&mut rand::rng());
        Ok(ready)
    }
}

/// Returns the `host:port` of every ready endpoint that has the named port.
pub fn ready_endpoints(slices: &[Value], port_name: &str) -> Vec<String> {
    let targets = slices
        .iter()
        .flat_map(|slice| ready_targets(EndpointSlice::of(slice), port_name));
    targets.map(|target| host_port(target.host, target.port)).collect()
}

/// A ready endpoint, with the address and the port that are dialed.
pub struct Target<'a> {
    pub endpoint: &'a Endpoint,
    pub host: &'a str,
    pub port: i64,
}

/// Returns the ready endpoints of a slice, if it has the named port.
pub fn ready_targets<'a>(slice: &'a EndpointSlice, port_name: &str) -> impl Iterator<Item = Target<'a>> + use<'a> {
    let port = slice.ports().iter().find(|port| port.name().unwrap_or_default() == port_name);
    let port = port.and_then(|port| port.port());
    let ready = slice
        .endpoints()
        .iter()
        .filter(|endpoint| endpoint.conditions().ready() != Some(false));
    ready.filter_map(move |endpoint| Some(Target { endpoint, host: endpoint.addresses().first()?, port: port? }))
}

pub fn host_port(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}
