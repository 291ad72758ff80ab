//! Validation of Service. The allocators check whether an address or node port is free.

pub mod addresses;

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::names;

use super::{is_externally_accessible, needs_health_check_port};
use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::metadata;
use crate::path::Path;
use crate::validators::{invalid_each, one_of, optional_one_of, required_one_of, validate_port, validate_port_or_name};
use crate::value::{get, int, is_set, items, text, text_set};

const SPEC: Path = Path::new("spec");
const TYPES: [&str; 4] = ["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];
const LOAD_BALANCER_ONLY: &str = "may only be used when `type` is 'LoadBalancer'";
/// The legacy, comma-separated annotation form of `loadBalancerSourceRanges`.
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
pub const TOPOLOGY_MODE: &str = "service.kubernetes.io/topology-mode";
/// The deprecated name of the topology mode annotation.
pub const TOPOLOGY_HINTS: &str = "service.kubernetes.io/topology-aware-hints";
/// Maximum session affinity timeout, in seconds.
const AFFINITY_SECONDS_MAX: i64 = 86400;

/// Upstream: `ValidateServiceCreate`.
pub fn create(service: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    validate(service, None, &mut errors);
    errors
}

/// Upstream: `ValidateServiceUpdate`, `ValidateServiceStatusUpdate`.
pub fn update(new: &Value, old: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        validate_load_balancer_status(new, old, &mut errors);
        return errors;
    }
    addresses::validate_upgrade_downgrade(new, old, &mut errors);
    let is_load_balancer = |service: &Value| text(service, "spec.type") == "LoadBalancer";
    let class = get(new, "spec.loadBalancerClass");
    if is_load_balancer(new) && is_load_balancer(old) && class != get(old, "spec.loadBalancerClass") {
        errors.push(FieldError::invalid("spec.loadBalancerClass", class, "may not change once set"));
    }
    validate_load_balancer_class(get(new, "spec"), &mut errors);
    if needs_health_check_port(old)
        && needs_health_check_port(new)
        && get(new, "spec.healthCheckNodePort") != get(old, "spec.healthCheckNodePort")
    {
        errors.push(FieldError::forbidden("spec.healthCheckNodePort", "field is immutable"));
    }
    validate(new, Some(old), &mut errors);
    errors
}

fn is_headless(service: &Value) -> bool {
    addresses::is_headless(get(service, "spec"))
}

fn validate(service: &Value, old: Option<&Value>, errors: &mut Errors) {
    let spec = get(service, "spec");
    let kind = text(spec, "type");
    validate_topology_annotations(get(service, "metadata.annotations"), errors);
    if !is_set(spec, "ports") && !is_headless(service) && kind != "ExternalName" {
        errors.push(FieldError::required(SPEC.child("ports"), ""));
    }
    validate_type_specific_fields(service, kind, errors);
    validate_ports(items(spec, "ports"), errors);
    metadata::validate_labels(get(spec, "selector"), &SPEC.child("selector"), errors);
    validate_session_affinity(spec, errors);
    addresses::validate_cluster_ips(spec, old, errors);
    let old_ips: HashSet<&Value> = old.into_iter().flat_map(|old| items(old, "spec.externalIPs")).collect();
    for (i, ip) in items(spec, "externalIPs").iter().enumerate() {
        let path = SPEC.child("externalIPs");
        validate_external_ip(ip.as_str().unwrap_or(""), old_ips.contains(ip), path.index(i), errors);
    }
    required_one_of(spec, "type", &TYPES, &SPEC, errors);
    validate_port_conflicts(spec, kind, errors);
    validate_source_ranges(service, old, errors);
    let allocates = get(spec, "allocateLoadBalancerNodePorts");
    if !allocates.is_null() && kind != "LoadBalancer" {
        errors.push(FieldError::forbidden(SPEC.child("allocateLoadBalancerNodePorts"), LOAD_BALANCER_ONLY));
    }
    validate_load_balancer_class(spec, errors);
    validate_traffic_policies(service, errors);
}

/// Requires the current and deprecated topology annotations to agree.
fn validate_topology_annotations(annotations: &Value, errors: &mut Errors) {
    let value = |key: &str| annotations.get(key).and_then(Value::as_str);
    if let (Some(mode), Some(hints)) = (value(TOPOLOGY_MODE), value(TOPOLOGY_HINTS))
        && mode != hints
    {
        let detail = format!("must match annotations[{TOPOLOGY_HINTS}] when both are specified");
        let path = Path::new("metadata.annotations");
        errors.push(FieldError::invalid(path.key(TOPOLOGY_MODE), &mode.into(), &detail));
    }
}

fn validate_type_specific_fields(service: &Value, kind: &str, errors: &mut Errors) {
    let spec = get(service, "spec");
    if kind == "ExternalName" {
        for key in ["clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
            if is_set(spec, key) {
                errors.push(FieldError::forbidden(SPEC.child(key), "may not be set for ExternalName services"));
            }
        }
        let name = text(spec, "externalName");
        let name = name.strip_suffix('.').unwrap_or(name);
        if name.is_empty() {
            errors.push(FieldError::required(SPEC.child("externalName"), ""));
        } else {
            invalid_each(SPEC.child("externalName"), name, names::validate_dns1123_subdomain(name), errors);
        }
    }
    if matches!(kind, "LoadBalancer" | "NodePort") && is_headless(service) {
        let detail = format!("may not be set to 'None' for {kind} services");
        errors.push(FieldError::invalid(SPEC.child("clusterIPs").index(0), &"None".into(), &detail));
    }
}

/// Upstream: `validateServicePort`.
fn validate_ports(list: &[Value], errors: &mut Errors) {
    let path = SPEC.child("ports");
    let mut seen: HashSet<&str> = HashSet::new();
    for (i, entry) in list.iter().enumerate() {
        let path = path.index(i);
        let name = text(entry, "name");
        if name.is_empty() {
            if list.len() > 1 {
                errors.push(FieldError::required(path.child("name"), ""));
            }
        } else {
            invalid_each(path.child("name"), name, names::validate_dns1123_label(name), errors);
            if !seen.insert(name) {
                errors.push(FieldError::duplicate(path.child("name"), &name.into()));
            }
        }
        validate_port(get(entry, "port"), path.child("port"), errors);
        required_one_of(entry, "protocol", &["SCTP", "TCP", "UDP"], &path, errors);
        validate_port_or_name(get(entry, "targetPort"), path.child("targetPort"), errors);
        if let Some(protocol) = get(entry, "appProtocol").as_str() {
            invalid_each(path.child("appProtocol"), protocol, names::validate_qualified_name(protocol), errors);
        }
    }
}

fn validate_session_affinity(spec: &Value, errors: &mut Errors) {
    required_one_of(spec, "sessionAffinity", &["ClientIP", "None"], &SPEC, errors);
    let config = get(spec, "sessionAffinityConfig");
    let path = SPEC.child("sessionAffinityConfig");
    match text(spec, "sessionAffinity") {
        "ClientIP" => {
            let seconds = int(config, "clientIP.timeoutSeconds").unwrap_or(0);
            if !(1..=AFFINITY_SECONDS_MAX).contains(&seconds) {
                let detail = format!("must be greater than 0 and less than {AFFINITY_SECONDS_MAX}");
                errors.push(FieldError::invalid(path.child("clientIP.timeoutSeconds"), &seconds.into(), &detail));
            }
        }
        "None" if config.is_object() => {
            errors.push(FieldError::forbidden(path, "must not be set when session affinity is None"));
        }
        _ => {}
    }
}

/// Requires a strictly formatted, routable address. The format check is skipped if the old object had the address
/// (`is_existing`).
pub fn validate_external_ip(text: &str, is_existing: bool, path: Path, errors: &mut Errors) {
    let messages = if is_existing { Vec::new() } else { names::validate_ip_strict(text) };
    if messages.is_empty() {
        validate_endpoint_ip(text, path, errors);
    } else {
        invalid_each(path, text, messages, errors);
    }
}

/// Requires a routable address in any accepted format. Upstream: `ValidateEndpointIP`.
pub fn validate_endpoint_ip(text: &str, path: Path, errors: &mut Errors) {
    let Some(ip) = names::ip::parse_ip_sloppy(text).map(|ip| ip.to_canonical()) else {
        errors.push(FieldError::invalid(path, &text.into(), "must be a valid IP address"));
        return;
    };
    let detail = match () {
        () if ip.is_unspecified() => format!("may not be unspecified ({text})"),
        () if ip.is_loopback() => "may not be in the loopback range (127.0.0.0/8, ::1/128)".to_owned(),
        () if names::ip::is_link_local(ip) => {
            "may not be in the link-local range (169.254.0.0/16, fe80::/10)".to_owned()
        }
        () if names::ip::is_link_local_multicast(ip) => {
            "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)".to_owned()
        }
        () => return,
    };
    errors.push(FieldError::invalid(path, &text.into(), &detail));
}

/// Rejects node ports on a ClusterIP Service, and duplicate ports or node ports.
fn validate_port_conflicts(spec: &Value, kind: &str, errors: &mut Errors) {
    let path = SPEC.child("ports");
    let list = items(spec, "ports");
    for (i, entry) in list.iter().enumerate() {
        let path = path.index(i);
        if kind == "ClusterIP" && int(entry, "nodePort").unwrap_or(0) != 0 {
            let detail = "may not be used when `type` is 'ClusterIP'";
            errors.push(FieldError::forbidden(path.child("nodePort"), detail));
        }
    }
    let mut seen: HashSet<(Option<i64>, &str)> = HashSet::new();
    for (i, entry) in list.iter().enumerate().filter(|(_, entry)| int(entry, "nodePort").unwrap_or(0) != 0) {
        if !seen.insert((int(entry, "nodePort"), text(entry, "protocol"))) {
            errors.push(FieldError::duplicate(path.index(i).child("nodePort"), get(entry, "nodePort")));
        }
    }
    seen.clear();
    for (i, entry) in list.iter().enumerate() {
        if !seen.insert((int(entry, "port"), text(entry, "protocol"))) {
            let rendered = format!(
                "{{\"Name\":\"\",\"Protocol\":{},\"AppProtocol\":null,\"Port\":{},\"TargetPort\":0,\"NodePort\":0}}",
                get(entry, "protocol"),
                get(entry, "port"),
            );
            errors.push(FieldError::duplicate_rendered(path.index(i), &rendered));
        }
    }
}

/// Validates the source ranges in the field or, if that is empty, in the annotation. Surrounding whitespace is allowed,
/// and existing values are not revalidated.
fn validate_source_ranges(service: &Value, old: Option<&Value>, errors: &mut Errors) {
    let is_load_balancer = text(service, "spec.type") == "LoadBalancer";
    let ranges = items(service, "spec.loadBalancerSourceRanges");
    if !ranges.is_empty() {
        let path = SPEC.child("LoadBalancerSourceRanges");
        if !is_load_balancer {
            errors.push(FieldError::forbidden(path, LOAD_BALANCER_ONLY));
        }
        let trimmed = |range: &Value| range.as_str().unwrap_or("").trim().to_owned();
        let before = old.map_or(&[][..], |old| items(old, "spec.loadBalancerSourceRanges"));
        let old_ranges: HashSet<String> = before.iter().map(trimmed).collect();
        for (i, range) in ranges.iter().map(trimmed).enumerate() {
            if !old_ranges.contains(&range) {
                invalid_each(path.index(i), &range, names::validate_cidr_strict(&range), errors);
            }
        }
        return;
    }
    let annotation = |service: &Value| get(service, "metadata.annotations").get(SOURCE_RANGES).cloned();
    let Some(value) = annotation(service) else { return };
    let annotations = Path::new("metadata.annotations");
    let path = annotations.key(SOURCE_RANGES);
    if !is_load_balancer {
        errors.push(FieldError::forbidden(path, LOAD_BALANCER_ONLY));
    }
    let text = value.as_str().unwrap_or("").trim();
    if !text.is_empty() && old.and_then(annotation).as_ref() != Some(&value) {
        for range in text.split(',').map(str::trim) {
            invalid_each(path, range, names::validate_cidr_strict(range), errors);
        }
    }
}

/// Upstream: `validateLoadBalancerClassField`.
fn validate_load_balancer_class(spec: &Value, errors: &mut Errors) {
    let Some(class) = get(spec, "loadBalancerClass").as_str() else { return };
    let path = SPEC.child("loadBalancerClass");
    if text(spec, "type") == "LoadBalancer" {
        invalid_each(path, class, names::validate_qualified_name(class), errors);
    } else {
        errors.push(FieldError::forbidden(path, LOAD_BALANCER_ONLY));
    }
}

/// Upstream: `validateServiceExternalTrafficPolicy`, `validateServiceTrafficDistribution`.
fn validate_traffic_policies(service: &Value, errors: &mut Errors) {
    let spec = get(service, "spec");
    let external = text(spec, "externalTrafficPolicy");
    if is_externally_accessible(service) {
        required_one_of(spec, "externalTrafficPolicy", &["Cluster", "Local"], &SPEC, errors);
    } else if !external.is_empty() {
        let detail = "may only be set for externally-accessible services";
        errors.push(FieldError::invalid(SPEC.child("externalTrafficPolicy"), &external.into(), detail));
    }
    let path = SPEC.child("healthCheckNodePort");
    match (needs_health_check_port(service), int(spec, "healthCheckNodePort").unwrap_or(0)) {
        (false, 0) => {}
        (false, check) => {
            let detail = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
            errors.push(FieldError::invalid(path, &check.into(), detail));
        }
        (true, 0) => errors.push(FieldError::required(path, "")),
        (true, check) => validate_port(&check.into(), path, errors),
    }
    optional_one_of(spec, "internalTrafficPolicy", &["Cluster", "Local"], &SPEC, errors);
    let distributions = ["PreferClose", "PreferSameZone", "PreferSameNode"];
    if !get(spec, "trafficDistribution").is_null() {
        one_of(spec, "trafficDistribution", &distributions, &SPEC, errors);
    }
}

/// Addresses that `old` already has are not revalidated. Upstream: `ValidateLoadBalancerStatus`.
fn validate_load_balancer_status(service: &Value, old: &Value, errors: &mut Errors) {
    let path = Path::new("status.loadBalancer.ingress");
    let ingresses = items(service, "status.loadBalancer.ingress");
    if !ingresses.is_empty() && text(service, "spec.type") != "LoadBalancer" {
        errors.push(FieldError::forbidden(path, "may only be used when `spec.type` is 'LoadBalancer'"));
        return;
    }
    let old_ips = text_set(items(old, "status.loadBalancer.ingress"), "ip");
    for (i, ingress) in ingresses.iter().enumerate() {
        let path = path.index(i);
        let ip = text(ingress, "ip");
        if !old_ips.contains(ip) {
            validate_ingress_ip(ip, &path, errors);
        }
        match (ip, get(ingress, "ipMode")) {
            ("", Value::Null) => {}
            ("", _) => {
                errors.push(FieldError::forbidden(path.child("ipMode"), "may not be specified when `ip` is not set"));
            }
            (_, Value::Null) => {
                errors.push(FieldError::required(path.child("ipMode"), "must be specified when `ip` is set"));
            }
            _ => one_of(ingress, "ipMode", &["Proxy", "VIP"], &path, errors),
        }
        validate_ingress_hostname(text(ingress, "hostname"), &path, errors);
    }
}

/// Validates one load balancer entry in an Ingress status.
pub fn validate_load_balancer_ingress(ingress: &Value, path: &Path, errors: &mut Errors) {
    validate_ingress_ip(text(ingress, "ip"), path, errors);
    validate_ingress_hostname(text(ingress, "hostname"), path, errors);
}

/// Warns about non-canonical load balancer addresses in a Service or Ingress status.
pub fn load_balancer_warnings(object: &Value) -> Vec<String> {
    let ingresses = items(object, "status.loadBalancer.ingress").iter().enumerate();
    let warning = ingresses.filter_map(|(i, ingress)| Some((i, names::ip_warning(text(ingress, "ip"))?)));
    warning.map(|(i, warning)| format!("status.loadBalancer.ingress[{i}]: {warning}")).collect()
}

fn validate_ingress_ip(ip: &str, path: &Path, errors: &mut Errors) {
    if !ip.is_empty() {
        invalid_each(path.child("ip"), ip, names::validate_ip_strict(ip), errors);
    }
}

fn validate_ingress_hostname(name: &str, path: &Path, errors: &mut Errors) {
    if name.is_empty() {
        return;
    }
    invalid_each(path.child("hostname"), name, names::validate_dns1123_subdomain(name), errors);
    if names::ip::parse_ip_sloppy(name).is_some() {
        let detail = "must be a DNS name, not an IP address";
        errors.push(FieldError::invalid(path.child("hostname"), &name.into(), detail));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    fn error_messages(spec: Value) -> Vec<String> {
        let service = json!({"spec": spec});
        create(&service, &Context::default()).iter().map(FieldError::full_message).collect()
    }

    #[test]
    fn endpoint_ips_must_be_routable() {
        for (ip, msg) in [
            ("1.2.3.4", None),
            ("nope", Some("must be a valid IP address")),
            ("01.2.3.4", None),
            ("127.0.0.01", Some("may not be in the loopback range (127.0.0.0/8, ::1/128)")),
            ("::ffff:169.254.1.1", Some("may not be in the link-local range (169.254.0.0/16, fe80::/10)")),
            ("0.0.0.0", Some("may not be unspecified (0.0.0.0)")),
        ] {
            let mut errors = Errors::new();
            validate_endpoint_ip(ip, Path::new("ip"), &mut errors);
            let expected = msg.map(|text| format!("ip: Invalid value: {ip:?}: {text}"));
            assert_eq!(errors.first().map(FieldError::full_message), expected);
        }
    }

    #[test]
    fn only_none_alone_is_headless() {
        let spec = |ips: Value| json!({"type": "ClusterIP", "clusterIP": "None", "clusterIPs": ips, "sessionAffinity": "None"});
        assert!(error_messages(spec(json!(["None"]))).is_empty());
        assert_eq!(
            error_messages(spec(json!(["None", "10.0.0.1"]))),
            [
                "spec.ports: Required value",
                "spec.clusterIPs: Invalid value: [\"None\",\"10.0.0.1\"]: 'None' must be the first and only value",
            ]
        );
    }
}
