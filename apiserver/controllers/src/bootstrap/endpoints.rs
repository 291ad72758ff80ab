//! Points the `kubernetes` Service at the running front-ends, like kube-apiserver's lease endpoint reconciler.
//!
//! Each front-end holds a lease: a key that the store deletes unless it is renewed. The Service, Endpoints and
//! EndpointSlice are derived from the current leases, and are repaired if they have been modified.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use kuorum_apiserver_options::EndpointReconciler;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::loopback::Client;
use kuorum_cache::{ResourceSpec, Txn, value};
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::api::core_v1::{
    EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Service, ServicePort, ServiceSpec,
};
use kuorum_schema::api::discovery_v1::{Endpoint, EndpointConditions, EndpointSlice};
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::value::Name;
use kuorum_schema::{Value, json, object};
use tokio::time::Instant;

use super::ensure;
use crate::{ControllerError, requests};

/// The leases are not an API resource; only this module reads these keys.
const PREFIX: &str = "/registry/kuorum/masterleases/";
/// A front-end that has not renewed its lease for this long is considered gone.
const LEASE_SECONDS: u64 = 15;
/// Timeout for store operations.
const TIMEOUT: Duration = Duration::from_secs(5);

const SERVICES: &str = "/api/v1/namespaces/default/services";
const ENDPOINTS: &str = "/api/v1/namespaces/default/endpoints";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";

/// Describes the leases to the cache.
pub fn resource_spec() -> ResourceSpec {
    ResourceSpec {
        prefix: PREFIX.to_owned(),
        namespaced: false,
        fields: Vec::new(),
    }
}

/// Renews this front-end's lease and reconciles the objects with the current leases.
pub async fn reconcile(app: &App, client: &Client, port: u16) -> Result<(), ControllerError> {
    if app.config.endpoint_reconciler_type == EndpointReconciler::None {
        return ensure_service(app, client, port).await;
    }

    let address = app.config.advertised_address();
    // Endpoints may not contain loopback addresses, which other hosts could not use.
    if !address.is_loopback() {
        let name = SocketAddr::new(address, port).to_string();
        let txn = Txn::new().put_with_ttl([PREFIX, &name].concat(), value::named(&name), LEASE_SECONDS);
        app.cache.commit(txn, Instant::now() + TIMEOUT).await?;
    }

    let front_ends = read_leases(app).await?;
    ensure_service(app, client, front_ends.as_ref().map_or(port, |front_ends| front_ends.port)).await?;
    match front_ends {
        Some(front_ends) => publish(client, &front_ends).await,
        None => Ok(()),
    }
}

/// Removes this front-end from the endpoints. The last address is kept, since empty endpoints help no client.
pub async fn deregister(app: &App, client: &Client, port: u16) -> Result<(), ControllerError> {
    if app.config.endpoint_reconciler_type == EndpointReconciler::None {
        return Ok(());
    }

    let name = SocketAddr::new(app.config.advertised_address(), port).to_string();
    let txn = Txn::new().delete([PREFIX, &name].concat());
    app.cache.commit(txn, Instant::now() + TIMEOUT).await?;
    match read_leases(app).await? {
        Some(front_ends) => publish(client, &front_ends).await,
        None => Ok(()),
    }
}

/// The front-ends as endpoints list them: addresses of one IP family that share one port.
#[derive(Debug, PartialEq)]
struct FrontEnds {
    addresses: Vec<IpAddr>,
    port: u16,
}

impl FrontEnds {
    /// Returns `None` if there are no leases. The lowest address decides the port and family, so that all front-ends
    /// compute the same result. Addresses in the family of the Service come first, since it can use no others.
    fn from_leases(mut leases: Vec<SocketAddr>, is_service_ipv6: bool) -> Option<Self> {
        leases.sort_by_key(|lease| (lease.is_ipv6() != is_service_ipv6, *lease));
        let first = *leases.first()?;
        let mut addresses: Vec<IpAddr> = leases.iter().map(SocketAddr::ip).collect();
        addresses.retain(|address| address.is_ipv4() == first.is_ipv4());
        addresses.dedup();
        Some(FrontEnds { addresses, port: first.port() })
    }

    fn ports(&self) -> Value {
        json!([object!(EndpointPort { NAME: "https", PORT: self.port, PROTOCOL: "TCP" })])
    }

    fn subsets(&self) -> Value {
        let addresses: Vec<Value> = self
            .addresses
            .iter()
            .map(|ip| object!(EndpointAddress { IP: ip.to_string() }))
            .collect();
        json!([object!(EndpointSubset { ADDRESSES: addresses, PORTS: self.ports() })])
    }

    fn endpoints(&self) -> Value {
        let endpoint = |ip: &IpAddr| {
            object!(Endpoint {
                ADDRESSES: [ip.to_string()],
                CONDITIONS: EndpointConditions { READY: true }
            })
        };
        self.addresses.iter().map(endpoint).collect()
    }

    fn family(&self) -> &'static str {
        if self.addresses.first().is_some_and(IpAddr::is_ipv6) {
            "IPv6"
        } else {
            "IPv4"
        }
    }
}

async fn read_leases(app: &App) -> Result<Option<FrontEnds>, ControllerError> {
    let deadline = Instant::now() + TIMEOUT;
    app.cache.fence(deadline).await?;
    let resource = app.cache.register(resource_spec());
    resource.wait_loaded(deadline).await?;
    let snapshot = resource.view()?.snapshot();
    let leases = snapshot.iter().filter_map(|lease| lease.name().parse().ok()).collect();
    Ok(FrontEnds::from_leases(leases, app.config.is_service_ipv6()))
}

async fn publish(client: &Client, front_ends: &FrontEnds) -> Result<(), ControllerError> {
    let endpoints = object!(Endpoints {
        API_VERSION: "v1", KIND: "Endpoints",
        METADATA: ObjectMeta {
            NAME: "kubernetes", NAMESPACE: "default",
            LABELS: {"endpointslice.kubernetes.io/skip-mirror": "true"},
        },
        SUBSETS: front_ends.subsets(),
    });
    ensure_matches(client, ENDPOINTS, &endpoints, &[Endpoints::SUBSETS]).await?;

    let slice = object!(EndpointSlice {
        API_VERSION: "discovery.k8s.io/v1", KIND: "EndpointSlice",
        METADATA: ObjectMeta {
            NAME: "kubernetes", NAMESPACE: "default", LABELS: {"kubernetes.io/service-name": "kubernetes"},
        },
        ADDRESS_TYPE: front_ends.family(),
        ENDPOINTS: front_ends.endpoints(),
        PORTS: front_ends.ports(),
    });
    ensure_matches(client, SLICES, &slice, &[EndpointSlice::ENDPOINTS, EndpointSlice::PORTS]).await
}

/// Creates the object named `kubernetes`, or repairs its labels and the given fields.
async fn ensure_matches(client: &Client, path: &str, desired: &Value, fields: &[Name]) -> Result<(), ControllerError> {
    if ensure(client, path, "kubernetes", desired).await? {
        return Ok(());
    }

    let path = format!("{path}/kubernetes");
    let current = client.get(&path).await?;
    // A slice's `addressType` is immutable. Delete the slice; the next reconciliation recreates it.
    if EndpointSlice::of(&current).address_type() != EndpointSlice::of(desired).address_type() {
        requests::delete(client, &path, &current).await?;
        return Ok(());
    }

    match repaired(&current, desired, fields) {
        Some(object) => Ok(client.put(&path, &object).await.map(drop)?),
        None => Ok(()),
    }
}

/// Returns the object with the desired fields and labels, or `None` if it already has them.
fn repaired(current: &Value, desired: &Value, fields: &[Name]) -> Option<Value> {
    let mut object = current.clone();
    for field in fields {
        object[*field] = desired[*field].clone();
    }
    for (key, value) in object_meta(desired).labels().iter() {
        object_meta_mut(&mut object).labels_mut().insert(key, value);
    }
    (object != *current).then_some(object)
}

/// Creates or repairs the `kubernetes` Service, which has the first address of the service range.
async fn ensure_service(app: &App, client: &Client, port: u16) -> Result<(), ControllerError> {
    let address = app.service_ranges.addresses[0].nth(1).to_string();
    let ports = json!([object!(ServicePort { NAME: "https", PORT: 443, PROTOCOL: "TCP", TARGET_PORT: port })]);
    let service = object!(Service {
        API_VERSION: "v1", KIND: "Service",
        METADATA: ObjectMeta {
            NAME: "kubernetes", NAMESPACE: "default",
            LABELS: {"component": "apiserver", "provider": "kubernetes"},
        },
        SPEC: ServiceSpec {
            CLUSTER_IP: address, TYPE: "ClusterIP", SESSION_AFFINITY: "None", IP_FAMILY_POLICY: "SingleStack",
            PORTS: ports,
        },
    });
    if ensure(client, SERVICES, "kubernetes", &service).await? {
        return Ok(());
    }

    let path = format!("{SERVICES}/kubernetes");
    let current = client.get(&path).await?;
    match repaired_service(&current, &ports) {
        Some(object) => Ok(client.put(&path, &object).await.map(drop)?),
        None => Ok(()),
    }
}

fn repaired_service(current: &Value, ports: &Value) -> Option<Value> {
    // Without a selector, `targetPort` has no effect. kube-apiserver never updates it either, so an imported Service
    // stays as it was on any --secure-port.
    let mut accepted = ports.clone();
    let spec = Service::of(current).spec();
    accepted[0][ServicePort::TARGET_PORT] = spec.ports().raw()[0][ServicePort::TARGET_PORT].clone();
    if spec.r#type() == "ClusterIP" && *spec.ports().raw() == accepted {
        return None;
    }

    let mut object = current.clone();
    let spec = Service::of_mut(&mut object).spec_mut().or_insert();
    spec.type_mut().set("ClusterIP");
    spec.ports_mut().set(ports.clone());
    Some(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn front_ends(leases: &[&str]) -> Option<FrontEnds> {
        FrontEnds::from_leases(leases.iter().map(|lease| lease.parse().unwrap()).collect(), false)
    }

    #[test]
    fn endpoints_do_not_depend_on_lease_order() {
        assert_eq!(front_ends(&[]), None);
        let two = front_ends(&["10.0.0.2:6443", "10.0.0.1:6443"]).unwrap();
        assert_eq!(two, front_ends(&["10.0.0.1:6443", "10.0.0.2:6443"]).unwrap());
        assert_eq!(
            two.subsets(),
            json!([{
                "addresses": [{"ip": "10.0.0.1"}, {"ip": "10.0.0.2"}],
                "ports": [{"name": "https", "port": 6443, "protocol": "TCP"}],
            }])
        );
        assert_eq!(two.endpoints()[1]["addresses"], json!(["10.0.0.2"]));

        // Two front-ends on one host: the address appears once, with a valid port.
        let same = front_ends(&["10.0.0.1:6444", "10.0.0.1:6443"]).unwrap();
        assert_eq!((same.addresses.len(), same.port), (1, 6443));
        let mixed = front_ends(&["[fd00::1]:6443", "10.0.0.1:6443"]).unwrap();
        assert_eq!((mixed.addresses.len(), mixed.family()), (1, "IPv4"));
        assert_eq!(front_ends(&["[fd00::1]:6443"]).unwrap().family(), "IPv6");
    }

    #[test]
    fn only_drifted_objects_are_repaired() {
        let desired = json!({"metadata": {"labels": {"a": "1"}}, "subsets": [1]});
        let mut object = json!({"metadata": {"name": "kubernetes", "labels": {"a": "1", "own": "x"}}, "subsets": [1]});
        assert_eq!(repaired(&object, &desired, &[Endpoints::SUBSETS]), None);

        object["subsets"] = json!([1, 2]);
        object["metadata"]["labels"]["a"] = "2".into();
        let repaired = repaired(&object, &desired, &[Endpoints::SUBSETS]).unwrap();
        assert_eq!(repaired["subsets"], json!([1]));
        assert_eq!(repaired["metadata"]["labels"], json!({"a": "1", "own": "x"}));

        let ports = json!([{"name": "https", "port": 443, "protocol": "TCP", "targetPort": 6443}]);
        let service = json!({"spec": {"type": "ClusterIP", "ports": ports, "clusterIP": "10.0.0.1"}});
        assert_eq!(repaired_service(&service, &ports), None);
        let moved = json!([{"name": "https", "port": 443, "protocol": "TCP", "targetPort": 8443}]);
        assert_eq!(repaired_service(&service, &moved), None);
        let changed = json!({"spec": {"type": "NodePort", "ports": ports, "clusterIP": "10.0.0.1"}});
        assert_eq!(repaired_service(&changed, &ports), Some(service));
    }

    #[test]
    fn a_lease_is_a_stored_value() {
        let packed = value::named("10.0.0.1:6443");
        let (offset, json) = value::unpack(&packed).unwrap();
        let spliced: Value = serde_json::from_slice(&value::splice(json, offset, 7)).unwrap();
        assert_eq!(spliced, json!({"metadata": {"name": "10.0.0.1:6443", "resourceVersion": "7"}}));
    }
}
