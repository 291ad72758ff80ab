//! Old versions of Ingress, NetworkPolicy and EndpointSlice.

use crate::untyped::{child, existing, is_set, items_mut, remove, set, set_default, set_default_if_empty};
use kuorum_schema::{Value, json};

use super::rename;

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";

pub fn ingress(ingress: &mut Value) {
    let Some(spec) = existing(ingress, "spec") else { return };
    rename(spec, "backend", "defaultBackend");
    existing(spec, "defaultBackend").into_iter().for_each(nest_service);
    for http in items_mut(spec, "rules").iter_mut().filter_map(|rule| existing(rule, "http")) {
        for path in items_mut(http, "paths") {
            set_default(path, "pathType", "ImplementationSpecific");
            existing(path, "backend").into_iter().for_each(nest_service);
        }
    }
}

fn nest_service(backend: &mut Value) {
    if let Some(name) = remove(backend, "serviceName") {
        backend["service"]["name"] = name;
    }
    if let Some(port) = remove(backend, "servicePort").filter(|port| *port != 0) {
        let field = if port.is_string() { "name" } else { "number" };
        backend["service"]["port"][field] = port;
    }
}

/// extensions/v1beta1 does not default the protocol of a port.
pub fn network_policy(policy: &mut Value) {
    let Some(spec) = child(policy, "spec") else { return };
    let types = if is_set(spec, "egress") {
        json!(["Ingress", "Egress"])
    } else {
        json!(["Ingress"])
    };
    set_default_if_empty(spec, "policyTypes", || types);
}

/// v1 has fields for the zone and the node, and keeps the rest of the topology as deprecated.
pub fn endpoint_slice(slice: &mut Value) {
    for endpoint in items_mut(slice, "endpoints") {
        let Some(mut topology) = remove(endpoint, "topology") else {
            continue;
        };

        if let Some(zone) = remove(&mut topology, ZONE_LABEL) {
            set(endpoint, "zone", zone);
        }
        if topology.get(HOSTNAME_LABEL) == endpoint.get("nodeName") {
            remove(&mut topology, HOSTNAME_LABEL);
        }
        set(endpoint, "deprecatedTopology", topology);
    }
}
