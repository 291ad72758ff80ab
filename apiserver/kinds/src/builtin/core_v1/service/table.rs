//! The table printer for Service. Upstream: `printService`.

use kuorum_schema::Value;

use crate::hooks::TablePrinter;
use crate::table::{self, AGE, NAME};
use crate::value::{get, int, items, text};

const SPEC: &str = "io.k8s.api.core.v1.ServiceSpec";

pub const TABLE: TablePrinter = TablePrinter::new(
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
            text(service, "spec.type").into(),
            table::or_none(text(service, "spec.clusterIP")),
            format_external_ip(service).into(),
            format_ports(service),
            table::age(service, now),
            table::labels(service, "spec.selector").into(),
        ]
    },
);

/// Upstream: `getServiceExternalIP`.
fn format_external_ip(service: &Value) -> String {
    let external = table::join(items(service, "spec.externalIPs").iter().filter_map(Value::as_str));
    match text(service, "spec.type") {
        "ClusterIP" | "NodePort" if external.is_empty() => "<none>".to_owned(),
        "ClusterIP" | "NodePort" => external,
        "LoadBalancer" => match (format_load_balancer(service, "status.loadBalancer.ingress"), external) {
            (ingress, external) if ingress.is_empty() && external.is_empty() => "<pending>".to_owned(),
            (ingress, external) if ingress.is_empty() => external,
            (ingress, external) if external.is_empty() => ingress,
            (ingress, external) => format!("{ingress},{external}"),
        },
        "ExternalName" => text(service, "spec.externalName").to_owned(),
        _ => "<unknown>".to_owned(),
    }
}

/// Formats a load balancer's sorted addresses or host names. Upstream: `loadBalancerStatusStringer`.
pub fn format_load_balancer(object: &Value, path: &str) -> String {
    let mut addresses: Vec<&str> = items(object, path)
        .iter()
        .map(|entry| if text(entry, "ip").is_empty() { text(entry, "hostname") } else { text(entry, "ip") })
        .filter(|entry| !entry.is_empty())
        .collect();
    addresses.sort_unstable();
    addresses.dedup();
    addresses.join(",")
}

fn format_ports(service: &Value) -> Value {
    let rendered: Vec<String> = items(service, "spec.ports")
        .iter()
        .map(|port| match int(port, "nodePort").unwrap_or(0) {
            0 => format!("{}/{}", get(port, "port"), text(port, "protocol")),
            node_port => format!("{}:{node_port}/{}", get(port, "port"), text(port, "protocol")),
        })
        .collect();
    table::or_none(&rendered.join(","))
}
