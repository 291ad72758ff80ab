//! Validation of Service. The allocators check whether an address or node port is free.

pub mod addresses;

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{LoadBalancerIngress, Service, ServicePort, ServiceSpec};
use kuorum_schema::api::{Entries, Items};
use kuorum_schema::features::Features;
use kuorum_schema::{names, object};

use super::{is_externally_accessible, needs_health_check_port};
use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::metadata;
use crate::path::Path;
use crate::validators::{
    invalid_each, legacy_ip_messages, one_of, optional_one_of, required_one_of, validate_legacy_cidr,
    validate_legacy_ip, validate_port, validate_port_or_name,
};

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
pub fn create(service: &Service, context: &Context) -> Errors {
    let mut errors = Errors::new();
    validate(service, None, context.features, &mut errors);
    errors
}

/// Upstream: `ValidateServiceUpdate`, `ValidateServiceStatusUpdate`.
pub fn update(new: &Service, old: &Service, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        validate_load_balancer_status(new, old, context.features, &mut errors);
        return errors;
    }

    addresses::validate_upgrade_downgrade(new.spec(), old.spec(), &mut errors);
    let is_load_balancer = |service: &Service| service.spec().r#type() == "LoadBalancer";
    let class = new.spec().load_balancer_class();
    if is_load_balancer(new) && is_load_balancer(old) && class != old.spec().load_balancer_class() {
        errors.push(FieldError::invalid_named("spec.loadBalancerClass", &class.into(), "may not change once set"));
    }

    validate_load_balancer_class(new.spec(), &mut errors);
    if needs_health_check_port(old)
        && needs_health_check_port(new)
        && new.spec().health_check_node_port() != old.spec().health_check_node_port()
    {
        errors.push(FieldError::forbidden("spec.healthCheckNodePort", "field is immutable"));
    }

    validate(new, Some(old), context.features, &mut errors);
    errors
}

fn is_headless(service: &Service) -> bool {
    addresses::is_headless(service.spec())
}

fn validate(service: &Service, old: Option<&Service>, features: Features, errors: &mut Errors) {
    let spec = service.spec();
    let kind = spec.r#type();
    validate_topology_annotations(service.metadata().annotations(), errors);
    if spec.ports().is_empty() && !is_headless(service) && kind != "ExternalName" {
        errors.push(FieldError::required(Path::SPEC.child(ServiceSpec::PORTS), ""));
    }

    validate_type_specific_fields(service, kind, errors);
    validate_ports(spec.ports(), errors);
    metadata::validate_labels(spec.selector().raw(), &Path::SPEC.child(ServiceSpec::SELECTOR), errors);
    validate_session_affinity(spec, errors);
    addresses::validate_cluster_ips(spec, old, features, errors);

    let old_ips: HashSet<&str> = old.into_iter().flat_map(|old| old.spec().external_ips()).collect();
    for (i, ip) in spec.external_ips().iter().enumerate() {
        let path = Path::SPEC.child(ServiceSpec::EXTERNAL_IPS);
        validate_external_ip(ip, old_ips.contains(ip), path.index(i), features, errors);
    }

    required_one_of(spec, ServiceSpec::TYPE, &TYPES, &Path::SPEC, errors);
    validate_port_conflicts(spec, kind, errors);
    validate_source_ranges(service, old, features, errors);
    if spec.allocate_load_balancer_node_ports().is_some() && kind != "LoadBalancer" {
        errors.push(FieldError::forbidden(
            Path::SPEC.child(ServiceSpec::ALLOCATE_LOAD_BALANCER_NODE_PORTS),
            LOAD_BALANCER_ONLY,
        ));
    }

    validate_load_balancer_class(spec, errors);
    validate_traffic_policies(service, errors);
}

/// Requires the current and deprecated topology annotations to agree.
fn validate_topology_annotations(annotations: Entries<&str>, errors: &mut Errors) {
    if let (Some(mode), Some(hints)) = (annotations.get(TOPOLOGY_MODE), annotations.get(TOPOLOGY_HINTS))
        && mode != hints
    {
        let detail = format!("must match annotations[{TOPOLOGY_HINTS}] when both are specified");
        let path = Path::new("metadata.annotations");
        errors.push(FieldError::invalid(path.key(TOPOLOGY_MODE), &mode.into(), &detail));
    }
}

fn validate_type_specific_fields(service: &Service, kind: &str, errors: &mut Errors) {
    let spec = service.spec();
    if kind == "ExternalName" {
        for key in [ServiceSpec::CLUSTER_IPS, ServiceSpec::IP_FAMILIES, ServiceSpec::IP_FAMILY_POLICY] {
            if spec[key].is_set() || spec[key] == "" {
                errors.push(FieldError::forbidden(Path::SPEC.child(key), "may not be set for ExternalName services"));
            }
        }

        let name = spec.external_name();
        let name = name.trim_suffix('.');
        if name.is_empty() {
            errors.push(FieldError::required(Path::SPEC.child(ServiceSpec::EXTERNAL_NAME), ""));
        } else {
            invalid_each(
                Path::SPEC.child(ServiceSpec::EXTERNAL_NAME),
                name,
                names::validate_dns1123_subdomain(name),
                errors,
            );
        }
    }

    if matches!(kind, "LoadBalancer" | "NodePort") && is_headless(service) {
        let detail = format!("may not be set to 'None' for {kind} services");
        errors.push(FieldError::invalid(Path::SPEC.child(ServiceSpec::CLUSTER_IPS).index(0), &"None".into(), &detail));
    }
}

/// Upstream: `validateServicePort`.
fn validate_ports(list: Items<&ServicePort>, errors: &mut Errors) {
    let path = Path::SPEC.child(ServiceSpec::PORTS);
    let mut seen: HashSet<&str> = HashSet::new();
    for (i, entry) in list.iter().enumerate() {
        let path = path.index(i);
        let name = entry.name();
        if name.is_empty() {
            if list.len() > 1 {
                errors.push(FieldError::required(path.child(ServicePort::NAME), ""));
            }
        } else {
            invalid_each(path.child(ServicePort::NAME), name, names::validate_dns1123_label(name), errors);
            if !seen.insert(name) {
                errors.push(FieldError::duplicate(path.child(ServicePort::NAME), &name.into()));
            }
        }

        validate_port(&entry.port().into(), path.child(ServicePort::PORT), errors);
        required_one_of(entry, ServicePort::PROTOCOL, &["SCTP", "TCP", "UDP"], &path, errors);
        validate_port_or_name(entry.target_port(), path.child(ServicePort::TARGET_PORT), errors);
        if let Some(protocol) = entry.app_protocol() {
            invalid_each(
                path.child(ServicePort::APP_PROTOCOL),
                protocol,
                names::validate_qualified_name(protocol),
                errors,
            );
        }
    }
}

fn validate_session_affinity(spec: &ServiceSpec, errors: &mut Errors) {
    required_one_of(spec, ServiceSpec::SESSION_AFFINITY, &["ClientIP", "None"], &Path::SPEC, errors);
    let config = spec.session_affinity_config();
    let path = Path::SPEC.child(ServiceSpec::SESSION_AFFINITY_CONFIG);

    match spec.session_affinity() {
        "ClientIP" => {
            let seconds = config.client_ip().timeout_seconds().unwrap_or(0);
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

/// Requires a well-formed, routable address. The format check is skipped if the old object had the address
/// (`is_existing`).
fn validate_external_ip(text: &str, is_existing: bool, path: Path, features: Features, errors: &mut Errors) {
    let messages = if is_existing {
        Vec::new()
    } else {
        legacy_ip_messages(text, features)
    };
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
fn validate_port_conflicts(spec: &ServiceSpec, kind: &str, errors: &mut Errors) {
    let path = Path::SPEC.child(ServiceSpec::PORTS);
    let list = spec.ports();
    for (i, entry) in list.iter().enumerate() {
        let path = path.index(i);
        if kind == "ClusterIP" && entry.node_port() != 0 {
            let detail = "may not be used when `type` is 'ClusterIP'";
            errors.push(FieldError::forbidden(path.child(ServicePort::NODE_PORT), detail));
        }
    }

    let mut seen: HashSet<(i64, &str)> = HashSet::new();
    for (i, entry) in list.iter().enumerate().filter(|(_, entry)| entry.node_port() != 0) {
        if !seen.insert((entry.node_port(), entry.protocol())) {
            errors.push(FieldError::duplicate(path.index(i).child(ServicePort::NODE_PORT), &entry.node_port().into()));
        }
    }

    seen.clear();
    for (i, entry) in list.iter().enumerate() {
        if !seen.insert((entry.port(), entry.protocol())) {
            let key = object!(ServicePort { PROTOCOL: entry.protocol(), PORT: entry.port() });
            let rendered = crate::internal::render("ServicePort", &key);
            errors.push(FieldError::duplicate_rendered(path.index(i), &rendered));
        }
    }
}

/// Validates the source ranges in the field or, if that is empty, in the annotation. Surrounding whitespace is allowed,
/// and existing values are not revalidated.
fn validate_source_ranges(service: &Service, old: Option<&Service>, features: Features, errors: &mut Errors) {
    let is_load_balancer = service.spec().r#type() == "LoadBalancer";
    let ranges = service.spec().load_balancer_source_ranges();
    if !ranges.is_empty() {
        let path = Path::SPEC.child("LoadBalancerSourceRanges");
        if !is_load_balancer {
            errors.push(FieldError::forbidden(path, LOAD_BALANCER_ONLY));
        }

        let before = old.into_iter().flat_map(|old| old.spec().load_balancer_source_ranges());
        let old_ranges: HashSet<&str> = before.map(str::trim).collect();
        for (i, range) in ranges.iter().map(str::trim).enumerate() {
            if !old_ranges.contains(range) {
                validate_legacy_cidr(path.index(i), range, features, errors);
            }
        }
        return;
    }

    let Some(value) = service.metadata().annotations().get(SOURCE_RANGES) else {
        return;
    };

    let annotations = Path::new("metadata.annotations");
    let path = annotations.key(SOURCE_RANGES);
    if !is_load_balancer {
        errors.push(FieldError::forbidden(path, LOAD_BALANCER_ONLY));
    }

    let text = value.trim();
    if !text.is_empty() && old.and_then(|old| old.metadata().annotations().get(SOURCE_RANGES)) != Some(value) {
        for range in text.split(',').map(str::trim) {
            validate_legacy_cidr(path, range, features, errors);
        }
    }
}

/// Upstream: `validateLoadBalancerClassField`.
fn validate_load_balancer_class(spec: &ServiceSpec, errors: &mut Errors) {
    let Some(class) = spec.load_balancer_class() else { return };
    let path = Path::SPEC.child(ServiceSpec::LOAD_BALANCER_CLASS);
    if spec.r#type() == "LoadBalancer" {
        invalid_each(path, class, names::validate_qualified_name(class), errors);
    } else {
        errors.push(FieldError::forbidden(path, LOAD_BALANCER_ONLY));
    }
}

/// Upstream: `validateServiceExternalTrafficPolicy`, `validateServiceTrafficDistribution`.
fn validate_traffic_policies(service: &Service, errors: &mut Errors) {
    let spec = service.spec();
    let external = spec.external_traffic_policy();
    if is_externally_accessible(service) {
        required_one_of(spec, ServiceSpec::EXTERNAL_TRAFFIC_POLICY, &["Cluster", "Local"], &Path::SPEC, errors);
    } else if !external.is_empty() {
        let detail = "may only be set for externally-accessible services";
        errors.push(FieldError::invalid_named(
            Path::SPEC.child(ServiceSpec::EXTERNAL_TRAFFIC_POLICY),
            &external.into(),
            detail,
        ));
    }

    let path = Path::SPEC.child(ServiceSpec::HEALTH_CHECK_NODE_PORT);
    match (needs_health_check_port(service), spec.health_check_node_port()) {
        (false, 0) => {}
        (false, check) => {
            let detail = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
            errors.push(FieldError::invalid(path, &check.into(), detail));
        }
        (true, 0) => errors.push(FieldError::required(path, "")),
        (true, check) => validate_port(&check.into(), path, errors),
    }

    optional_one_of(spec, ServiceSpec::INTERNAL_TRAFFIC_POLICY, &["Cluster", "Local"], &Path::SPEC, errors);
    let distributions = ["PreferClose", "PreferSameZone", "PreferSameNode"];
    if let Some(other) = spec.traffic_distribution().filter(|value| !distributions.contains(value)) {
        errors.push(FieldError::not_supported_plain("spec.trafficDistribution", &other.into(), &distributions));
    }
}

/// Addresses that `old` already has are not revalidated. Upstream: `ValidateLoadBalancerStatus`.
fn validate_load_balancer_status(service: &Service, old: &Service, features: Features, errors: &mut Errors) {
    let path = Path::new("status.loadBalancer.ingress");
    let ingresses = service.status().load_balancer().ingress();
    if !ingresses.is_empty() && service.spec().r#type() != "LoadBalancer" {
        errors.push(FieldError::forbidden(path, "may only be used when `spec.type` is 'LoadBalancer'"));
        return;
    }

    let old_ips: HashSet<&str> = old
        .status()
        .load_balancer()
        .ingress()
        .iter()
        .map(LoadBalancerIngress::ip)
        .collect();

    for (i, ingress) in ingresses.iter().enumerate() {
        let path = path.index(i);
        let ip = ingress.ip();
        validate_ingress_ip(ip, &old_ips, &path, features, errors);

        match (ip, ingress.ip_mode()) {
            ("", None) => {}
            ("", _) => {
                errors.push(FieldError::forbidden(
                    path.child(LoadBalancerIngress::IP_MODE),
                    "may not be specified when `ip` is not set",
                ));
            }
            (_, None) => {
                errors.push(FieldError::required(
                    path.child(LoadBalancerIngress::IP_MODE),
                    "must be specified when `ip` is set",
                ));
            }
            _ => one_of(ingress, LoadBalancerIngress::IP_MODE, &["Proxy", "VIP"], &path, errors),
        }
        validate_ingress_hostname(ingress.hostname(), &path, errors);
    }
}

/// Validates the load balancer entries of an Ingress, whose status has the shape of a Service's. Upstream:
/// `ValidateIngressLoadBalancerStatus`.
pub fn validate_ingress_status(new: &Value, old: &Value, features: Features, errors: &mut Errors) {
    let [after, before] = [new, old].map(|object| Service::of(object).status().load_balancer().ingress());
    let old_ips: HashSet<&str> = before.iter().map(LoadBalancerIngress::ip).collect();
    let list = Path::new("status.loadBalancer.ingress");
    for (i, entry) in after.iter().enumerate() {
        validate_ingress_ip(entry.ip(), &old_ips, &list.index(i), features, errors);
        validate_ingress_hostname(entry.hostname(), &list.index(i), errors);
    }
}

/// Warns about non-canonical load balancer addresses in a Service or Ingress status.
pub fn load_balancer_warnings(object: &Service) -> Vec<String> {
    let ingresses = object.status().load_balancer().ingress().iter().enumerate();
    let warning = ingresses.filter_map(|(i, ingress)| Some((i, names::ip_warning(ingress.ip())?)));
    warning
        .map(|(i, warning)| format!("status.loadBalancer.ingress[{i}]: {warning}"))
        .collect()
}

fn validate_ingress_ip(ip: &str, old_ips: &HashSet<&str>, path: &Path, features: Features, errors: &mut Errors) {
    if !ip.is_empty() && !old_ips.contains(ip) {
        validate_legacy_ip(path.child(LoadBalancerIngress::IP), ip, features, errors);
    }
}

fn validate_ingress_hostname(name: &str, path: &Path, errors: &mut Errors) {
    if name.is_empty() {
        return;
    }

    invalid_each(path.child(LoadBalancerIngress::HOSTNAME), name, names::validate_dns1123_subdomain(name), errors);
    if names::ip::parse_ip_sloppy(name).is_some() {
        let detail = "must be a DNS name, not an IP address";
        errors.push(FieldError::invalid(path.child(LoadBalancerIngress::HOSTNAME), &name.into(), detail));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    fn error_messages(spec: Value) -> Vec<String> {
        let service = json!({"spec": spec});
        create(Service::of(&service), &Context::default())
            .iter()
            .map(FieldError::full_message)
            .collect()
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
