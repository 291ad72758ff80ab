//! What is wrong with a Service. Whether an address or a node port is free, the allocators say.

pub mod addresses;

use std::collections::HashSet;

use kuorum_schema::names;
use serde_json::Value;

use super::{is_accessible, needs_health_check_port};
use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::metadata;
use crate::path::Path;
use crate::rules::{invalid_each, one_of, optional_one_of, port, port_or_name, required_one_of};
use crate::value::{get, int, is_set, items, text, text_set};

const SPEC: Path = Path::new("spec");
const TYPES: [&str; 4] = ["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];
const LOAD_BALANCER_ONLY: &str = "may only be used when `type` is 'LoadBalancer'";
/// The older way to say `loadBalancerSourceRanges`, comma-separated.
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
pub const TOPOLOGY_MODE: &str = "service.kubernetes.io/topology-mode";
/// Its older name.
pub const TOPOLOGY_HINTS: &str = "service.kubernetes.io/topology-aware-hints";
/// Longest session affinity, in seconds.
const AFFINITY_SECONDS_MAX: i64 = 86400;

pub fn create(service: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    validate(service, None, &mut errors);
    errors
}

pub fn update(new: &Value, old: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        load_balancer_status(new, old, &mut errors);
        return errors;
    }
    addresses::change(new, old, &mut errors);
    let is_balancer = |service: &Value| text(service, "spec.type") == "LoadBalancer";
    let class = get(new, "spec.loadBalancerClass");
    if is_balancer(new) && is_balancer(old) && class != get(old, "spec.loadBalancerClass") {
        errors.push(FieldError::invalid("spec.loadBalancerClass", class, "may not change once set"));
    }
    load_balancer_class(get(new, "spec"), &mut errors);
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
    topology(get(service, "metadata.annotations"), errors);
    if !is_set(spec, "ports") && !is_headless(service) && kind != "ExternalName" {
        errors.push(FieldError::required(SPEC.child("ports"), ""));
    }
    by_type(service, kind, errors);
    ports(items(spec, "ports"), errors);
    metadata::validate_labels(get(spec, "selector"), &SPEC.child("selector"), errors);
    session_affinity(spec, errors);
    addresses::cluster_ips(spec, old, errors);
    let known: HashSet<&Value> = old.into_iter().flat_map(|old| items(old, "spec.externalIPs")).collect();
    for (i, ip) in items(spec, "externalIPs").iter().enumerate() {
        let path = SPEC.child("externalIPs");
        external_ip(ip.as_str().unwrap_or(""), known.contains(ip), path.index(i), errors);
    }
    required_one_of(spec, "type", &TYPES, &SPEC, errors);
    duplicate_ports(spec, kind, errors);
    source_ranges(service, old, errors);
    let allocates = get(spec, "allocateLoadBalancerNodePorts");
    if !allocates.is_null() && kind != "LoadBalancer" {
        errors.push(FieldError::forbidden(SPEC.child("allocateLoadBalancerNodePorts"), LOAD_BALANCER_ONLY));
    }
    load_balancer_class(spec, errors);
    traffic(service, errors);
}

/// The two names of one annotation do not contradict each other.
fn topology(annotations: &Value, errors: &mut Errors) {
    let value = |key: &str| annotations.get(key).and_then(Value::as_str);
    if let (Some(mode), Some(hints)) = (value(TOPOLOGY_MODE), value(TOPOLOGY_HINTS))
        && mode != hints
    {
        let detail = format!("must match annotations[{TOPOLOGY_HINTS}] when both are specified");
        let path = Path::new("metadata.annotations");
        errors.push(FieldError::invalid(path.key(TOPOLOGY_MODE), &mode.into(), &detail));
    }
}

fn by_type(service: &Value, kind: &str, errors: &mut Errors) {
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
            invalid_each(SPEC.child("externalName"), name, names::dns1123_subdomain(name), errors);
        }
    }
    if matches!(kind, "LoadBalancer" | "NodePort") && is_headless(service) {
        let detail = format!("may not be set to 'None' for {kind} services");
        errors.push(FieldError::invalid(SPEC.child("clusterIPs").index(0), &"None".into(), &detail));
    }
}

fn ports(list: &[Value], errors: &mut Errors) {
    let path = SPEC.child("ports");
    let mut seen: HashSet<&str> = HashSet::new();
    for (i, found) in list.iter().enumerate() {
        let path = path.index(i);
        let name = text(found, "name");
        if name.is_empty() {
            if list.len() > 1 {
                errors.push(FieldError::required(path.child("name"), ""));
            }
        } else {
            invalid_each(path.child("name"), name, names::dns1123_label(name), errors);
            if !seen.insert(name) {
                errors.push(FieldError::duplicate(path.child("name"), &name.into()));
            }
        }
        port(get(found, "port"), path.child("port"), errors);
        required_one_of(found, "protocol", &["SCTP", "TCP", "UDP"], &path, errors);
        port_or_name(get(found, "targetPort"), path.child("targetPort"), errors);
        if let Some(protocol) = get(found, "appProtocol").as_str() {
            invalid_each(path.child("appProtocol"), protocol, names::qualified_name(protocol), errors);
        }
    }
}

fn session_affinity(spec: &Value, errors: &mut Errors) {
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

/// A well-written address that can be routed to another host. How one that is `known` is written was judged before.
pub fn external_ip(text: &str, known: bool, path: Path, errors: &mut Errors) {
    let complaints = if known { Vec::new() } else { names::ip_strict(text) };
    if complaints.is_empty() {
        endpoint_ip(text, path, errors);
    } else {
        invalid_each(path, text, complaints, errors);
    }
}

/// An address that can be routed to another host, however it is written.
pub fn endpoint_ip(text: &str, path: Path, errors: &mut Errors) {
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

/// Node ports where there are none, and ports that are there twice.
fn duplicate_ports(spec: &Value, kind: &str, errors: &mut Errors) {
    let path = SPEC.child("ports");
    let list = items(spec, "ports");
    for (i, found) in list.iter().enumerate() {
        let path = path.index(i);
        if kind == "ClusterIP" && int(found, "nodePort").unwrap_or(0) != 0 {
            let detail = "may not be used when `type` is 'ClusterIP'";
            errors.push(FieldError::forbidden(path.child("nodePort"), detail));
        }
    }
    let mut seen: HashSet<(Option<i64>, &str)> = HashSet::new();
    for (i, found) in list.iter().enumerate().filter(|(_, found)| int(found, "nodePort").unwrap_or(0) != 0) {
        if !seen.insert((int(found, "nodePort"), text(found, "protocol"))) {
            errors.push(FieldError::duplicate(path.index(i).child("nodePort"), get(found, "nodePort")));
        }
    }
    seen.clear();
    for (i, found) in list.iter().enumerate() {
        if !seen.insert((int(found, "port"), text(found, "protocol"))) {
            let shown = format!(
                "{{\"Name\":\"\",\"Protocol\":{},\"AppProtocol\":null,\"Port\":{},\"TargetPort\":0,\"NodePort\":0}}",
                get(found, "protocol"),
                get(found, "port"),
            );
            errors.push(FieldError::duplicate_shown(path.index(i), &shown));
        }
    }
}

/// Who may use a load balancer, from the field or, without it, from the annotation. Spaces around a range are part of
/// the API; what was there before is not judged again.
fn source_ranges(service: &Value, old: Option<&Value>, errors: &mut Errors) {
    let balancer = text(service, "spec.type") == "LoadBalancer";
    let ranges = items(service, "spec.loadBalancerSourceRanges");
    if !ranges.is_empty() {
        let path = SPEC.child("LoadBalancerSourceRanges");
        if !balancer {
            errors.push(FieldError::forbidden(path, LOAD_BALANCER_ONLY));
        }
        let trimmed = |range: &Value| range.as_str().unwrap_or("").trim().to_owned();
        let before = old.map_or(&[][..], |old| items(old, "spec.loadBalancerSourceRanges"));
        let known: HashSet<String> = before.iter().map(trimmed).collect();
        for (i, range) in ranges.iter().map(trimmed).enumerate() {
            if !known.contains(&range) {
                invalid_each(path.index(i), &range, names::cidr_strict(&range), errors);
            }
        }
        return;
    }
    let annotation = |service: &Value| get(service, "metadata.annotations").get(SOURCE_RANGES).cloned();
    let Some(value) = annotation(service) else { return };
    let annotations = Path::new("metadata.annotations");
    let path = annotations.key(SOURCE_RANGES);
    if !balancer {
        errors.push(FieldError::forbidden(path, LOAD_BALANCER_ONLY));
    }
    let text = value.as_str().unwrap_or("").trim();
    if !text.is_empty() && old.and_then(annotation).as_ref() != Some(&value) {
        for range in text.split(',').map(str::trim) {
            invalid_each(path, range, names::cidr_strict(range), errors);
        }
    }
}

fn load_balancer_class(spec: &Value, errors: &mut Errors) {
    let Some(class) = get(spec, "loadBalancerClass").as_str() else { return };
    let path = SPEC.child("loadBalancerClass");
    if text(spec, "type") == "LoadBalancer" {
        invalid_each(path, class, names::qualified_name(class), errors);
    } else {
        errors.push(FieldError::forbidden(path, LOAD_BALANCER_ONLY));
    }
}

fn traffic(service: &Value, errors: &mut Errors) {
    let spec = get(service, "spec");
    let external = text(spec, "externalTrafficPolicy");
    if is_accessible(service) {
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
        (true, check) => port(&check.into(), path, errors),
    }
    optional_one_of(spec, "internalTrafficPolicy", &["Cluster", "Local"], &SPEC, errors);
    let distributions = ["PreferClose", "PreferSameZone", "PreferSameNode"];
    if !get(spec, "trafficDistribution").is_null() {
        one_of(spec, "trafficDistribution", &distributions, &SPEC, errors);
    }
}

/// The status of a load balancer. Addresses that `old` has are good however they are written.
fn load_balancer_status(service: &Value, old: &Value, errors: &mut Errors) {
    let path = Path::new("status.loadBalancer.ingress");
    let points = items(service, "status.loadBalancer.ingress");
    if !points.is_empty() && text(service, "spec.type") != "LoadBalancer" {
        errors.push(FieldError::forbidden(path, "may only be used when `spec.type` is 'LoadBalancer'"));
        return;
    }
    let known = text_set(items(old, "status.loadBalancer.ingress"), "ip");
    for (i, point) in points.iter().enumerate() {
        let path = path.index(i);
        let ip = text(point, "ip");
        if !known.contains(ip) {
            balancer_ip(ip, &path, errors);
        }
        match (ip, get(point, "ipMode")) {
            ("", Value::Null) => {}
            ("", _) => {
                errors.push(FieldError::forbidden(path.child("ipMode"), "may not be specified when `ip` is not set"));
            }
            (_, Value::Null) => {
                errors.push(FieldError::required(path.child("ipMode"), "must be specified when `ip` is set"));
            }
            _ => one_of(point, "ipMode", &["Proxy", "VIP"], &path, errors),
        }
        balancer_name(text(point, "hostname"), &path, errors);
    }
}

/// One address of an Ingress's load balancer.
pub fn load_balancer_point(point: &Value, path: &Path, errors: &mut Errors) {
    balancer_ip(text(point, "ip"), path, errors);
    balancer_name(text(point, "hostname"), path, errors);
}

/// What is odd about the addresses of a load balancer, in the status of a Service or an Ingress.
pub fn load_balancer_warnings(object: &Value) -> Vec<String> {
    let points = items(object, "status.loadBalancer.ingress").iter().enumerate();
    let odd = points.filter_map(|(i, point)| Some((i, names::ip_warning(text(point, "ip"))?)));
    odd.map(|(i, odd)| format!("status.loadBalancer.ingress[{i}]: {odd}")).collect()
}

fn balancer_ip(ip: &str, path: &Path, errors: &mut Errors) {
    if !ip.is_empty() {
        invalid_each(path.child("ip"), ip, names::ip_strict(ip), errors);
    }
}

fn balancer_name(name: &str, path: &Path, errors: &mut Errors) {
    if name.is_empty() {
        return;
    }
    invalid_each(path.child("hostname"), name, names::dns1123_subdomain(name), errors);
    if names::ip::parse_ip_sloppy(name).is_some() {
        let detail = "must be a DNS name, not an IP address";
        errors.push(FieldError::invalid(path.child("hostname"), &name.into(), detail));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn complaints(spec: Value) -> Vec<String> {
        let service = json!({"spec": spec});
        create(&service, &Context::default()).iter().map(FieldError::full).collect()
    }

    #[test]
    fn addresses_of_other_hosts() {
        for (ip, complaint) in [
            ("1.2.3.4", None),
            ("nope", Some("must be a valid IP address")),
            ("01.2.3.4", None),
            ("127.0.0.01", Some("may not be in the loopback range (127.0.0.0/8, ::1/128)")),
            ("::ffff:169.254.1.1", Some("may not be in the link-local range (169.254.0.0/16, fe80::/10)")),
            ("0.0.0.0", Some("may not be unspecified (0.0.0.0)")),
        ] {
            let mut errors = Errors::new();
            endpoint_ip(ip, Path::new("ip"), &mut errors);
            let wanted = complaint.map(|text| format!("ip: Invalid value: {ip:?}: {text}"));
            assert_eq!(errors.first().map(FieldError::full), wanted);
        }
    }

    #[test]
    fn only_none_alone_is_headless() {
        let spec = |ips: Value| json!({"type": "ClusterIP", "clusterIP": "None", "clusterIPs": ips, "sessionAffinity": "None"});
        assert!(complaints(spec(json!(["None"]))).is_empty());
        assert_eq!(
            complaints(spec(json!(["None", "10.0.0.1"]))),
            [
                "spec.ports: Required value",
                "spec.clusterIPs: Invalid value: [\"None\",\"10.0.0.1\"]: 'None' must be the first and only value",
            ]
        );
    }
}
