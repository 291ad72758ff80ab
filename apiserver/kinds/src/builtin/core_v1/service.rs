//! Defaulting, strategy hooks and warnings for Service. [`ip_families`] determines which addresses are needed. The
//! front-end allocates them, and the node ports, in the transaction that writes the Service.

pub mod allocations;
pub mod ip_families;
pub mod table;
pub mod validate;

use std::collections::HashSet;

use kuorum_schema::names;
use kuorum_schema::{Value, json};

use crate::descriptor::SelectableField;
use crate::hooks::{Context, Hooks};
use crate::value::{
    child, existing, get, int, is_set, items, items_mut, remove, set, set_default, set_default_text, text,
};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    prepare_create: Some(|service, _| drop_unused_traffic_policy(service)),
    prepare_update: Some(prepare_update),
    validate_create: Some(validate::create),
    validate_update: Some(validate::update),
    warnings: Some(warnings),
    status_warnings: Some(validate::load_balancer_warnings),
    table: Some(table::TABLE),
    validate_name: crate::field::name_is_dns_label,
    ..Hooks::NONE
};

pub const FIELDS: &[SelectableField] = &[
    SelectableField { name: "spec.clusterIP", value: |service| text(service, "spec.clusterIP").to_owned() },
    SelectableField { name: "spec.type", value: |service| text(service, "spec.type").to_owned() },
];

/// Default timeout for `sessionAffinity: ClientIP`, in seconds.
const AFFINITY_SECONDS: i64 = 10800;

/// Returns whether the Service has a cluster IP (`None` for a headless Service).
fn needs_cluster_ip(service: &Value) -> bool {
    text(service, "spec.type") != "ExternalName"
}

/// Upstream: `NeedsHealthCheck`.
pub fn needs_health_check_port(service: &Value) -> bool {
    text(service, "spec.type") == "LoadBalancer" && text(service, "spec.externalTrafficPolicy") == "Local"
}

/// Returns whether Services of this type open ports on every node.
pub fn has_external_traffic(service: &Value) -> bool {
    matches!(text(service, "spec.type"), "NodePort" | "LoadBalancer")
}

/// Upstream: `ExternallyAccessible`.
fn is_externally_accessible(service: &Value) -> bool {
    has_external_traffic(service) || (text(service, "spec.type") == "ClusterIP" && is_set(service, "spec.externalIPs"))
}

/// Upstream: `SetDefaults_Service`.
fn default(service: &mut Value) {
    if text(service, "spec.type") == "LoadBalancer"
        && let Some(load_balancer) = existing(service, "status").and_then(|status| existing(status, "loadBalancer"))
    {
        for ingress in items_mut(load_balancer, "ingress") {
            if is_set(ingress, "ip") {
                set_default(ingress, "ipMode", "VIP");
            }
        }
    }
    let Some(spec) = child(service, "spec") else { return };
    set_default_text(spec, "sessionAffinity", "None");
    match text(spec, "sessionAffinity") {
        "None" => {
            remove(spec, "sessionAffinityConfig");
        }
        "ClientIP" => {
            if let Some(client) = child(spec, "sessionAffinityConfig").and_then(|config| child(config, "clientIP")) {
                set_default(client, "timeoutSeconds", AFFINITY_SECONDS);
            }
        }
        _ => {}
    }
    set_default_text(spec, "type", "ClusterIP");
    for port in items_mut(spec, "ports") {
        set_default_text(port, "protocol", "TCP");
        let target = get(port, "targetPort");
        if target.is_null() || target == &json!(0) || target == &json!("") {
            let number = int(port, "port").unwrap_or(0);
            set(port, "targetPort", number);
        }
    }
    let kind = text(spec, "type").to_owned();
    if matches!(kind.as_str(), "NodePort" | "LoadBalancer") || (kind == "ClusterIP" && is_set(spec, "externalIPs")) {
        set_default_text(spec, "externalTrafficPolicy", "Cluster");
    }
    if matches!(kind.as_str(), "ClusterIP" | "NodePort" | "LoadBalancer") {
        set_default(spec, "internalTrafficPolicy", "Cluster");
    }
    if kind == "LoadBalancer" {
        set_default(spec, "allocateLoadBalancerNodePorts", true);
    }
}

fn prepare_update(new: &mut Value, old: &Value, context: &Context) {
    if context.subresource == "status" {
        return;
    }
    // Conditions are kept, because they are not specific to load balancers.
    if text(new, "spec.type") != "LoadBalancer"
        && is_set(new, "status.loadBalancer")
        && let Some(status) = existing(new, "status")
    {
        remove(status, "loadBalancer");
    }
    drop_type_dependent_fields(new, old);
    drop_unused_traffic_policy(new);
}

/// Upstream accepts `internalTrafficPolicy` in an ExternalName Service, but drops it from every response
/// (`defaultOnReadInternalTrafficPolicy`). An unsupported value stays, so that validation reports it.
pub fn drop_unused_traffic_policy(service: &mut Value) {
    if !needs_cluster_ip(service)
        && matches!(text(service, "spec.internalTrafficPolicy"), "Cluster" | "Local")
        && let Some(spec) = existing(service, "spec")
    {
        remove(spec, "internalTrafficPolicy");
    }
}

/// On a type change, clears the old type's fields that the update left untouched. Upstream: `dropTypeDependentFields`.
fn drop_type_dependent_fields(new: &mut Value, old: &Value) {
    let same = |new: &Value, field: &str| get(new, "spec").get(field) == get(old, "spec").get(field);
    let mut drop: Vec<&str> = Vec::new();
    if needs_cluster_ip(old) && !needs_cluster_ip(new) {
        if same(new, "clusterIP") && same(new, "clusterIPs") {
            drop.extend(["clusterIP", "clusterIPs"]);
        }
        drop.extend(["ipFamilies", "ipFamilyPolicy"].into_iter().filter(|f| same(new, f)));
        drop.extend(["internalTrafficPolicy"].into_iter().filter(|f| same(new, f)));
    }
    if needs_health_check_port(old) && !needs_health_check_port(new) && same(new, "healthCheckNodePort") {
        drop.push("healthCheckNodePort");
    }
    if is_externally_accessible(old) && !is_externally_accessible(new) && same(new, "externalTrafficPolicy") {
        drop.push("externalTrafficPolicy");
    }
    if text(old, "spec.type") == "LoadBalancer" && text(new, "spec.type") != "LoadBalancer" {
        drop.extend(["allocateLoadBalancerNodePorts", "loadBalancerClass"].into_iter().filter(|f| same(new, f)));
    }
    let node_ports =
        |s: &Value| -> HashSet<i64> { items(s, "spec.ports").iter().filter_map(|p| int(p, "nodePort")).collect() };
    // Ports may be added, removed or changed, as long as no node port is new.
    let drop_node_ports =
        has_external_traffic(old) && !has_external_traffic(new) && node_ports(new).is_subset(&node_ports(old));
    let Some(spec) = existing(new, "spec") else { return };
    for field in drop {
        remove(spec, field);
    }
    if drop_node_ports {
        for port in items_mut(spec, "ports") {
            remove(port, "nodePort");
        }
    }
}

/// Upstream: `GetWarningsForService`.
fn warnings(service: &Value, _: Option<&Value>) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut warn = |text: &str| warnings.push(text.to_owned());
    let spec = get(service, "spec");
    let external_name = text(spec, "type") == "ExternalName";
    let headless = text(spec, "clusterIP") == "None";
    let ip_warnings = |field: &str| -> Vec<String> {
        let texts = items(spec, field).iter().filter_map(Value::as_str).enumerate();
        texts.filter_map(|(i, ip)| Some(format!("spec.{field}[{i}]: {}", names::ip_warning(ip)?))).collect()
    };
    if !get(service, "metadata.annotations").get(validate::TOPOLOGY_HINTS).unwrap_or(&Value::Null).is_null() {
        let (old, new) = (validate::TOPOLOGY_HINTS, validate::TOPOLOGY_MODE);
        warn(&format!("annotation {old} is deprecated, please use {new} instead"));
    }
    ip_warnings("clusterIPs").iter().for_each(|text| warn(text));
    if headless {
        if is_set(spec, "loadBalancerIP") {
            warn("spec.loadBalancerIP is ignored for headless services");
        }
        if is_set(spec, "externalIPs") {
            warn("spec.externalIPs is ignored for headless services");
        }
        if text(spec, "sessionAffinity") != "None" {
            warn("spec.SessionAffinity is ignored for headless services");
        }
    }
    ip_warnings("externalIPs").iter().for_each(|text| warn(text));
    if is_set(spec, "externalIPs") && !headless && !external_name {
        warn("spec.externalIPs is deprecated and may no longer be implemented in some clusters");
    }
    if let Some(warning) = names::ip_warning(text(spec, "loadBalancerIP")) {
        warn(&format!("spec.loadBalancerIP: {warning}"));
    }
    for (i, range) in items(spec, "loadBalancerSourceRanges").iter().filter_map(Value::as_str).enumerate() {
        for warning in names::cidr_warnings(range) {
            warn(&format!("spec.loadBalancerSourceRanges[{i}]: {warning}"));
        }
    }
    if external_name && is_set(spec, "externalIPs") {
        warn("spec.externalIPs is ignored when spec.type is \"ExternalName\"");
    }
    if !external_name && is_set(spec, "externalName") {
        warn("spec.externalName is ignored when spec.type is not \"ExternalName\"");
    }
    if text(spec, "trafficDistribution") == "PreferClose" {
        warn("spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"");
    }
    warnings
}
