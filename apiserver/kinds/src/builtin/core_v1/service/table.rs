//! The table printer for Service. Upstream: `printService`.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{LoadBalancerStatus, Service};

use crate::table::{self, AGE, NAME, TablePrinter};

const SPEC: &str = "io.k8s.api.core.v1.ServiceSpec";

pub const TABLE: TablePrinter<Service> = TablePrinter::new(
    &[
        NAME,
        table::field("Type", "string", SPEC, "type"),
        table::field("Cluster-IP", "string", SPEC, "clusterIP"),
        table::field("External-IP", "string", SPEC, "externalIPs"),
        table::field("Port(s)", "string", SPEC, "ports"),
        AGE,
        table::field("Selector", "string", SPEC, "selector").wide(),
    ],
    |service, now| {
        vec![
            table::name(service),
            service.spec().r#type().into(),
            table::or_none(service.spec().cluster_ip()),
            format_external_ip(service).into(),
            format_ports(service),
            table::age(service, now),
            table::labels(service.spec().selector()).into(),
        ]
    },
);

/// Upstream: `getServiceExternalIP`.
fn format_external_ip(service: &Service) -> String {
    let external = table::join(service.spec().external_ips().iter());
    match service.spec().r#type() {
        "ClusterIP" | "NodePort" if external.is_empty() => "<none>".to_owned(),
        "ClusterIP" | "NodePort" => external,
        "LoadBalancer" => match (format_load_balancer(service.status().load_balancer()), external) {
            (ingress, external) if ingress.is_empty() && external.is_empty() => "<pending>".to_owned(),
            (ingress, external) if ingress.is_empty() => external,
            (ingress, external) if external.is_empty() => ingress,
            (ingress, external) => format!("{ingress},{external}"),
        },
        "ExternalName" => service.spec().external_name().to_owned(),
        _ => "<unknown>".to_owned(),
    }
}

/// Formats a load balancer's sorted addresses or host names. Upstream: `loadBalancerStatusStringer`.
pub fn format_load_balancer(status: &LoadBalancerStatus) -> String {
    let mut addresses: Vec<&str> = status
        .ingress()
        .iter()
        .map(|entry| if entry.ip().is_empty() { entry.hostname() } else { entry.ip() })
        .filter(|entry| !entry.is_empty())
        .collect();
    addresses.sort_unstable();
    addresses.dedup();
    addresses.join(",")
}

fn format_ports(service: &Service) -> Value {
    let rendered: Vec<String> = service
        .spec()
        .ports()
        .iter()
        .map(|port| match port.node_port() {
            0 => format!("{}/{}", port.port(), port.protocol()),
            node_port => format!("{}:{node_port}/{}", port.port(), port.protocol()),
        })
        .collect();
    table::or_none(&rendered.join(","))
}
