//! The cluster IPs and node ports that a Service holds, and the objects that record them as allocated.

use std::collections::BTreeSet;
use std::net::IpAddr;

use kuorum_schema::api::core_v1::{Service, ServicePort};
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::api::networking_v1::{IPAddress, IPAddressSpec, ParentReference};
use kuorum_schema::names::ip::parse_ip_sloppy;
use kuorum_schema::{Value, object};

/// The labels of allocated IPAddresses, as in kube-apiserver.
pub const MANAGED_BY: (&str, &str) = ("ipaddress.kubernetes.io/managed-by", "ipallocator.k8s.io");
const FAMILY: &str = "ipaddress.kubernetes.io/ip-family";

/// The store prefix of the allocated node ports, which are not an API resource.
pub const NODE_PORTS_PREFIX: &str = "/registry/kuorum/nodeports/";

/// Returns a Service's cluster IPs.
pub fn cluster_ips(service: &Value) -> Vec<IpAddr> {
    Service::of(service)
        .spec()
        .cluster_ips()
        .iter()
        .filter_map(parse_cluster_ip)
        .collect()
}

/// Parses a cluster IP. Without `StrictIPCIDRValidation` it has several spellings, which share one IPAddress.
pub fn parse_cluster_ip(text: &str) -> Option<IpAddr> {
    parse_ip_sloppy(text).map(|address| address.to_canonical())
}

/// Builds an IPAddress's `parentRef` for a Service.
pub fn parent_ref(service: &Value) -> Value {
    let service = Service::of(service);
    object!(ParentReference {
        RESOURCE: "services",
        NAMESPACE: service.metadata().namespace(),
        NAME: service.metadata().name(),
    })
}

/// Builds the IPAddress object for an address of `parent`.
pub fn ip_address_object(address: IpAddr, parent: Value) -> Value {
    let (managed_by, allocator) = MANAGED_BY;
    object!(IPAddress {
        API_VERSION: "networking.k8s.io/v1",
        KIND: "IPAddress",
        METADATA: ObjectMeta {
            NAME: address.to_string(),
            LABELS: {
                FAMILY: if address.is_ipv6() { "IPv6" } else { "IPv4" },
                managed_by: allocator,
            },
        },
        SPEC: IPAddressSpec { PARENT_REF: parent },
    })
}

/// Returns a Service's distinct node ports.
pub fn node_ports(service: &Value) -> BTreeSet<i64> {
    let spec = Service::of(service).spec();
    spec.ports()
        .iter()
        .map(ServicePort::node_port)
        .chain([spec.health_check_node_port()])
        .filter(|port| *port != 0)
        .collect()
}

/// Returns the JSON under a node port's key, which names the owning Service for debugging, and the offset at which its
/// `resourceVersion` belongs.
pub fn node_port_json(port: i64, service: &Value) -> (String, u32) {
    let service = Service::of(service);
    let head = r#"{"metadata":{"#;
    let owner = format!("{}/{}", service.metadata().namespace(), service.metadata().name());
    (format!("{head}\"name\":\"{port}\"}},\"service\":{}}}", Value::from(owner)), head.len() as u32)
}
