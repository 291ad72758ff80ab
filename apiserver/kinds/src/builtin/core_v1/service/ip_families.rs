//! Resolves a Service's address fields before allocation. An update keeps the allocated values that it omits,
//! `clusterIP` is reconciled with `clusterIPs`, and the IP families are derived from the policy.
//!
//! kube-apiserver does this before validation, so these errors are reported on their own.

use std::collections::{HashMap, HashSet};

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{Service, ServicePort, ServiceSpec};
use kuorum_schema::features::Features;

use super::validate::addresses;
use super::{has_external_traffic, needs_cluster_ip, needs_health_check_port};
use crate::field::{Errors, FieldError};

const POLICY: &str = "spec.ipFamilyPolicy";

/// Resolves the address fields of `service`, which replaces `old` if given. `families` are the cluster's IP families,
/// primary first.
pub fn resolve_address_fields(
    service: &mut Value,
    old: Option<&Value>,
    families: &[&str],
    features: Features,
) -> Errors {
    if let Some(old) = old {
        keep_allocated(Service::of_mut(service), Service::of(old));
    }
    normalize_cluster_ips(service, old);
    init_ip_families(Service::of_mut(service), old.map(Service::of), families, features)
}

/// Restores allocated values that an update omits, so that a client can resend its original manifest. Upstream:
/// `patchAllocatedValues`.
fn keep_allocated(new: &mut Service, old: &Service) {
    let node_ports = needs_node_ports(old) && needs_node_ports(new);
    let health = needs_health_check_port(old) && needs_health_check_port(new);
    let addresses = needs_cluster_ip(old) && needs_cluster_ip(new);
    let spec = new.spec_mut().or_insert();
    let before = old.spec();
    if addresses && spec.cluster_ip().is_empty() {
        spec.cluster_ip_mut().copy_from(before);
    }

    if addresses && spec.cluster_ips().is_empty() {
        spec.cluster_ips_mut().copy_from(before);
    }
    if health && spec.health_check_node_port() == 0 {
        spec.health_check_node_port_mut().copy_from(before);
    }
    if !node_ports {
        return;
    }

    let used: HashSet<i64> = spec.ports().iter().map(ServicePort::node_port).collect();
    let previous: HashMap<&str, i64> = before.ports().iter().map(|port| (port.name(), port.node_port())).collect();
    for port in spec.ports_mut().items() {
        if port.node_port() == 0
            && let Some(&number) = previous.get(port.name())
            && number != 0
            && !used.contains(&number)
        {
            port.node_port_mut().set(number);
        }
    }
}

/// Returns whether node ports are allocated for the Service.
fn needs_node_ports(service: &Service) -> bool {
    match service.spec().r#type() {
        "LoadBalancer" => service.spec().allocate_load_balancer_node_ports() != Some(false),
        _ => has_external_traffic(service),
    }
}

/// Keeps `clusterIP` equal to the first of `clusterIPs`. Older clients set only `clusterIP`. Upstream:
/// `normalizeClusterIPs`.
pub fn normalize_cluster_ips(service: &mut Value, old: Option<&Value>) {
    let service = Service::of_mut(service);
    let old = old.map(Service::of);
    let single = service.spec().cluster_ip().to_owned();
    let Some(spec) = service.spec_mut().existing() else { return };
    let Some(old) = old else {
        if !single.is_empty() && spec.cluster_ips().is_empty() {
            spec.cluster_ips_mut().set(vec![single]);
        }
        return;
    };

    let before = old.spec();
    let same_single = before.cluster_ip() == single;
    if same_single && spec.cluster_ips().is_empty() {
        spec.cluster_ips_mut().copy_from(before);
    }

    if !same_single && spec.cluster_ips() == before.cluster_ips() {
        spec.cluster_ips_mut().remove();
        if !single.is_empty() {
            spec.cluster_ips_mut().set(vec![single]);
        }
    }
}

/// Upstream: `initIPFamilyFields`.
fn init_ip_families(service: &mut Service, old: Option<&Service>, cluster: &[&str], features: Features) -> Errors {
    let mut errors = Errors::new();
    if !needs_cluster_ip(service) || old.is_some_and(|old| is_unchanged_prefer_dual_stack(service, old)) {
        return errors;
    }

    // A headless Service without a selector has manually managed endpoints, which may use any family.
    let headless_selectorless = service.spec().cluster_ip() == "None" && service.spec().selector().is_empty();
    let spec = service.spec_mut().or_insert();
    if spec.ip_family_policy().is_none() {
        let policy = match old.map_or("", |old| old.spec().ip_family_policy().unwrap_or_default()) {
            "" if headless_selectorless => "RequireDualStack",
            "" => "SingleStack",
            kept => kept,
        };
        spec.ip_family_policy_mut().set(policy);
    }

    addresses::validate_cluster_ips(spec, old, features, &mut errors);
    if !errors.is_empty() {
        return errors;
    }

    let policy = spec.ip_family_policy().unwrap_or_default().to_owned();
    let single = policy == "SingleStack";
    if let Some(old) = old {
        release_secondary(spec, old.spec(), &policy, &mut errors);
    }

    for (list, noun) in [(spec.cluster_ips(), "cluster IPs"), (spec.ip_families(), "IP families")] {
        if single && list.len() == 2 {
            let detail = format!("must be 'RequireDualStack' or 'PreferDualStack' when multiple {noun} are specified");
            errors.push(FieldError::invalid(POLICY, &policy.as_str().into(), &detail));
        }
    }

    let mut families: Vec<&str> = spec.ip_families().iter().collect();
    for (i, ip) in spec.cluster_ips().iter().enumerate().skip(families.len()) {
        if ip == "None" {
            break;
        }

        let family = addresses::family(ip);
        if cluster.contains(&family) {
            families.push(family);
        } else {
            let detail = format!("{family} is not configured on this cluster");
            errors.push(FieldError::invalid(format!("spec.clusterIPs[{i}]"), spec.cluster_ips().raw(), &detail));
        }
    }

    if !errors.is_empty() {
        return errors;
    }

    if !headless_selectorless {
        if policy == "RequireDualStack" && cluster.len() < 2 {
            let detail = "this cluster is not configured for dual-stack services";
            errors.push(FieldError::invalid(POLICY, &policy.as_str().into(), detail));
        }

        for (i, family) in families.iter().enumerate() {
            if !cluster.contains(family) {
                let path = format!("spec.ipFamilies[{i}]");
                errors.push(FieldError::invalid(path, &(*family).into(), "not configured on this cluster"));
            }
        }

        if !errors.is_empty() {
            return errors;
        }
    }

    if families.is_empty() {
        families.extend(cluster.first().copied());
    }
    if !single && families.len() == 1 && (headless_selectorless || cluster.len() == 2) {
        families.push(if families[0] == "IPv4" { "IPv6" } else { "IPv4" });
    }

    let families = Value::from(families);
    spec.ip_families_mut().set(families);
    errors
}

/// An unchanged `PreferDualStack` Service keeps its families when the cluster gains or loses one. Upstream:
/// `isMatchingPreferDualStackClusterIPFields`.
fn is_unchanged_prefer_dual_stack(new: &Service, old: &Service) -> bool {
    let new = new.spec();
    let old = old.spec();
    new.r#type() == old.r#type()
        && new.ip_family_policy() == Some("PreferDualStack")
        && matches!(old.ip_family_policy(), None | Some("PreferDualStack"))
        && new.cluster_ips() == old.cluster_ips()
        && new.ip_families() == old.ip_families()
}

/// Switching to `SingleStack` releases the secondary address and family. Shortening the lists without it is rejected.
fn release_secondary(spec: &mut ServiceSpec, before: &ServiceSpec, policy: &str, errors: &mut Errors) {
    for (key, noun) in [(ServiceSpec::CLUSTER_IPS, "cluster IP"), (ServiceSpec::IP_FAMILIES, "IP family")] {
        let new_list = Items::<&str>::of(&spec[key]);
        let old_list = Items::<&str>::of(&before[key]);
        if policy == "SingleStack" {
            if new_list.len() > 1 && new_list == old_list {
                let first = Value::from(&new_list.as_slice()[..1]);
                spec.set_member(key, first);
            }
        } else if !new_list.is_empty() && new_list.len() < old_list.len() {
            let detail = format!("must be 'SingleStack' to release the secondary {noun}");
            errors.push(FieldError::invalid(POLICY, &policy.into(), &detail));
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    const BOTH: &[&str] = &["IPv4", "IPv6"];

    /// Returns the resolved spec or the first error.
    fn resolved(spec: Value, old: Option<Value>, cluster: &[&str]) -> Result<Value, String> {
        let mut service = json!({"spec": spec});
        service["spec"]["type"] = service["spec"].get("type").cloned().unwrap_or_else(|| "ClusterIP".into());
        let old = old.map(|spec| json!({"spec": spec}));
        match resolve_address_fields(&mut service, old.as_ref(), cluster, Features::default()).first() {
            Some(error) => Err(error.full_message()),
            None => Ok(service["spec"].take()),
        }
    }

    fn families(spec: &Value) -> (&str, Vec<&str>) {
        (
            spec["ipFamilyPolicy"].as_str().unwrap_or_default(),
            spec["ipFamilies"]
                .as_array()
                .map_or(&[][..], Vec::as_slice)
                .iter()
                .filter_map(Value::as_str)
                .collect(),
        )
    }

    #[test]
    fn families_follow_the_policy() {
        let selector = json!({"app": "web"});
        for (spec, cluster, policy, expected) in [
            (json!({}), &["IPv4"][..], "SingleStack", &["IPv4"][..]),
            (json!({}), &["IPv6", "IPv4"], "SingleStack", &["IPv6"]),
            (json!({"ipFamilyPolicy": "PreferDualStack"}), &["IPv4"], "PreferDualStack", &["IPv4"]),
            (json!({"ipFamilyPolicy": "PreferDualStack"}), BOTH, "PreferDualStack", &["IPv4", "IPv6"]),
            (
                json!({"ipFamilyPolicy": "RequireDualStack", "ipFamilies": ["IPv6"]}),
                BOTH,
                "RequireDualStack",
                &["IPv6", "IPv4"],
            ),
            (json!({"clusterIP": "fd00::1"}), BOTH, "SingleStack", &["IPv6"]),
            // Manually managed endpoints may use both families, even in a single-stack cluster.
            (json!({"clusterIP": "None"}), &["IPv4"], "RequireDualStack", &["IPv4", "IPv6"]),
            (json!({"clusterIP": "None", "selector": selector}), &["IPv4"], "SingleStack", &["IPv4"]),
        ] {
            let spec = resolved(spec, None, cluster).unwrap();
            assert_eq!(families(&spec), (policy, expected.to_vec()));
        }
    }

    #[test]
    fn unconfigured_families_are_rejected() {
        for (spec, msg) in [
            (json!({"ipFamilyPolicy": "RequireDualStack"}), "spec.ipFamilyPolicy: Invalid value: \"RequireDualStack\""),
            (json!({"ipFamilies": ["IPv6"]}), "spec.ipFamilies[0]: Invalid value: \"IPv6\": not configured"),
            (json!({"clusterIP": "fd00::1"}), "spec.clusterIPs[0]: Invalid value: [\"fd00::1\"]: IPv6 is not"),
        ] {
            let rejected = resolved(spec, None, &["IPv4"]).unwrap_err();
            assert!(rejected.starts_with(msg), "{rejected}");
        }
    }

    #[test]
    fn only_the_policy_releases_the_secondary_family() {
        let dual = json!({
            "type": "ClusterIP", "clusterIP": "10.0.0.9", "clusterIPs": ["10.0.0.9", "fd00::9"],
            "ipFamilies": ["IPv4", "IPv6"], "ipFamilyPolicy": "RequireDualStack",
        });
        let mut single = dual.clone();
        single["ipFamilyPolicy"] = "SingleStack".into();
        let spec = resolved(single, Some(dual.clone()), BOTH).unwrap();
        assert_eq!((&spec["clusterIPs"], &spec["ipFamilies"]), (&json!(["10.0.0.9"]), &json!(["IPv4"])));

        let mut fewer = dual.clone();
        fewer["ipFamilies"] = json!(["IPv4"]);
        let rejected = resolved(fewer, Some(dual.clone()), BOTH).unwrap_err();
        assert!(rejected.ends_with("must be 'SingleStack' to release the secondary IP family"), "{rejected}");

        // Omitted fields keep their old values.
        let spec = resolved(json!({}), Some(dual.clone()), BOTH).unwrap();
        assert_eq!(spec["clusterIPs"], dual["clusterIPs"]);
        assert_eq!(families(&spec), families(&dual));
    }

    #[test]
    fn unchanged_prefer_dual_stack_keeps_its_families() {
        let old = json!({
            "type": "ClusterIP", "clusterIP": "10.0.0.9", "clusterIPs": ["10.0.0.9"], "ipFamilies": ["IPv4"],
            "ipFamilyPolicy": "PreferDualStack",
        });
        assert_eq!(resolved(old.clone(), Some(old.clone()), BOTH).unwrap(), old);

        let mut more = old.clone();
        more["ipFamilyPolicy"] = "RequireDualStack".into();
        assert_eq!(families(&resolved(more, Some(old), BOTH).unwrap()).1, ["IPv4", "IPv6"]);
    }

    #[test]
    fn node_ports_are_kept_by_name() {
        let old = json!({"type": "NodePort", "ports": [
            {"name": "a", "port": 80, "nodePort": 30001}, {"name": "b", "port": 81, "nodePort": 30002},
        ]});

        let new = json!({"type": "NodePort", "ports": [
            {"name": "b", "port": 82}, {"name": "c", "port": 80}, {"name": "a", "port": 80, "nodePort": 30002},
        ]});
        let spec = resolved(new, Some(old), &["IPv4"]).unwrap();
        let ports: Vec<Option<i64>> = spec["ports"]
            .as_array()
            .map_or(&[][..], Vec::as_slice)
            .iter()
            .map(|port| port["nodePort"].as_i64())
            .collect();
        // Port `a` has taken 30002.
        assert_eq!(ports, [None, None, Some(30002)]);
    }
}
