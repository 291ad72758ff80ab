//! The cluster IPs and node ports that a Service holds, and the objects that record them as allocated.

use std::collections::BTreeSet;
use std::net::IpAddr;

use kuorum_schema::{Value, json};

use crate::value as json;

/// The labels of allocated IPAddresses, as in kube-apiserver.
pub const MANAGED_BY: (&str, &str) = ("ipaddress.kubernetes.io/managed-by", "ipallocator.k8s.io");
const FAMILY: &str = "ipaddress.kubernetes.io/ip-family";

/// The store prefix of the allocated node ports, which are not an API resource.
pub const NODE_PORTS_PREFIX: &str = "/registry/kuorum/nodeports/";

/// Returns a Service's cluster IPs.
pub fn cluster_ips(service: &Value) -> Vec<IpAddr> {
    json::items(service, "spec.clusterIPs").iter().filter_map(|ip| ip.as_str()?.parse().ok()).collect()
}

/// Builds an IPAddress's `parentRef` for a Service.
pub fn parent_ref(service: &Value) -> Value {
    json!({
        "resource": "services",
        "namespace": json::text(service, "metadata.namespace"),
        "name": json::text(service, "metadata.name"),
    })
}

/// Builds the IPAddress object for an address of `parent`.
pub fn ip_address_object(address: IpAddr, parent: Value) -> Value {
    let (managed_by, allocator) = MANAGED_BY;
    json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "IPAddress",
        "metadata": {
            "name": address.to_string(),
            "labels": {FAMILY: if address.is_ipv6() { "IPv6" } else { "IPv4" }, managed_by: allocator},
        },
        "spec": {"parentRef": parent},
    })
}

/// Returns a Service's distinct node ports.
pub fn node_ports(service: &Value) -> BTreeSet<i64> {
    let mut ports: BTreeSet<i64> =
        json::items(service, "spec.ports").iter().filter_map(|p| json::int(p, "nodePort")).collect();
    ports.extend(json::int(service, "spec.healthCheckNodePort"));
    ports.remove(&0);
    ports
}

/// Returns the JSON under a node port's key, which names the owning Service for debugging, and the offset at which its
/// `resourceVersion` belongs.
pub fn node_port_json(port: i64, service: &Value) -> (String, u32) {
    let head = r#"{"metadata":{"#;
    let owner = format!("{}/{}", json::text(service, "metadata.namespace"), json::text(service, "metadata.name"));
    (format!("{head}\"name\":\"{port}\"}},\"service\":{}}}", Value::from(owner)), head.len() as u32)
}
