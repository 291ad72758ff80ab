//! Resolves a Service's address fields before allocation. An update keeps the allocated values that it omits,
//! `clusterIP` is reconciled with `clusterIPs`, and the IP families are derived from the policy.
//!
//! kube-apiserver does this before validation, so these errors are reported on their own.

use std::collections::HashSet;

use kuorum_schema::Value;

use super::validate::addresses;
use super::{has_external_traffic, needs_cluster_ip, needs_health_check_port};
use crate::field::{Errors, FieldError};
use crate::value::{child, copy_field, existing, get, index_by, int, is_set, items, items_mut, remove, set, text};

const POLICY: &str = "spec.ipFamilyPolicy";

/// Resolves the address fields of `service`, which replaces `old` if given. `families` are the cluster's IP families,
/// primary first.
pub fn resolve_address_fields(service: &mut Value, old: Option<&Value>, families: &[&str]) -> Errors {
    if let Some(old) = old {
        keep_allocated(service, old);
    }
    normalize_cluster_ips(service, old);
    init_ip_families(service, old, families)
}

/// Restores allocated values that an update omits, so that a client can resend its original manifest. Upstream:
/// `patchAllocatedValues`.
fn keep_allocated(new: &mut Value, old: &Value) {
    let node_ports = needs_node_ports(old) && needs_node_ports(new);
    let health = needs_health_check_port(old) && needs_health_check_port(new);
    let addresses = needs_cluster_ip(old) && needs_cluster_ip(new);
    let Some(spec) = child(new, "spec") else { return };
    let before = get(old, "spec");
    for (key, needed) in [("clusterIP", addresses), ("clusterIPs", addresses), ("healthCheckNodePort", health)] {
        let omitted = !is_set(spec, key) || get(spec, key) == &Value::from(0);
        if needed && omitted {
            copy_field(spec, before, key);
        }
    }
    if !node_ports {
        return;
    }
    let old_ports: HashSet<i64> = items(before, "ports").iter().filter_map(|port| int(port, "nodePort")).collect();
    let kept: HashSet<i64> = items(spec, "ports")
        .iter()
        .filter_map(|port| int(port, "nodePort"))
        .filter(|number| old_ports.contains(number))
        .collect();
    let previous = index_by(items(before, "ports").iter().rev(), "name");
    for port in items_mut(spec, "ports") {
        if int(port, "nodePort").unwrap_or(0) == 0
            && let Some(number) = previous.get(text(port, "name")).and_then(|port| int(port, "nodePort"))
            && number != 0
            && !kept.contains(&number)
        {
            set(port, "nodePort", number);
        }
    }
}

/// Returns whether node ports are allocated for the Service.
fn needs_node_ports(service: &Value) -> bool {
    match text(service, "spec.type") {
        "LoadBalancer" => get(service, "spec.allocateLoadBalancerNodePorts") != &Value::Bool(false),
        _ => has_external_traffic(service),
    }
}

/// Keeps `clusterIP` equal to the first of `clusterIPs`. Older clients set only `clusterIP`. Upstream:
/// `normalizeClusterIPs`.
pub fn normalize_cluster_ips(service: &mut Value, old: Option<&Value>) {
    let single = text(service, "spec.clusterIP").to_owned();
    let Some(spec) = existing(service, "spec") else { return };
    let Some(old) = old else {
        if !single.is_empty() && !is_set(spec, "clusterIPs") {
            set(spec, "clusterIPs", vec![single]);
        }
        return;
    };
    let before = get(old, "spec");
    let same_single = text(before, "clusterIP") == single;
    if same_single && !is_set(spec, "clusterIPs") {
        copy_field(spec, before, "clusterIPs");
    }
    if !same_single && items(spec, "clusterIPs") == items(before, "clusterIPs") {
        remove(spec, "clusterIPs");
        if !single.is_empty() {
            set(spec, "clusterIPs", vec![single]);
        }
    }
}

/// Upstream: `initIPFamilyFields`.
fn init_ip_families(service: &mut Value, old: Option<&Value>, cluster: &[&str]) -> Errors {
    let mut errors = Errors::new();
    if !needs_cluster_ip(service) || old.is_some_and(|old| is_unchanged_prefer_dual_stack(service, old)) {
        return errors;
    }
    // A headless Service without a selector has manually managed endpoints, which may use any family.
    let headless_selectorless = text(service, "spec.clusterIP") == "None" && !is_set(service, "spec.selector");
    let Some(spec) = child(service, "spec") else { return errors };
    if get(spec, "ipFamilyPolicy").is_null() {
        let policy = match old.map_or("", |old| text(old, POLICY)) {
            "" if headless_selectorless => "RequireDualStack",
            "" => "SingleStack",
            kept => kept,
        };
        set(spec, "ipFamilyPolicy", policy);
    }
    addresses::validate_cluster_ips(spec, old, &mut errors);
    if !errors.is_empty() {
        return errors;
    }
    let policy = text(spec, "ipFamilyPolicy").to_owned();
    let single = policy == "SingleStack";
    if let Some(old) = old {
        release_secondary(spec, get(old, "spec"), &policy, &mut errors);
    }
    for (key, noun) in [("clusterIPs", "cluster IPs"), ("ipFamilies", "IP families")] {
        if single && items(spec, key).len() == 2 {
            let detail = format!("must be 'RequireDualStack' or 'PreferDualStack' when multiple {noun} are specified");
            errors.push(FieldError::invalid(POLICY, &policy.as_str().into(), &detail));
        }
    }
    let mut families = items(spec, "ipFamilies").to_vec();
    for (i, ip) in items(spec, "clusterIPs").iter().enumerate().skip(families.len()) {
        let Some(ip) = ip.as_str().filter(|ip| *ip != "None") else { break };
        let family = addresses::family(ip);
        if cluster.contains(&family) {
            families.push(family.into());
        } else {
            let detail = format!("{family} is not configured on this cluster");
            errors.push(FieldError::invalid(format!("spec.clusterIPs[{i}]"), get(spec, "clusterIPs"), &detail));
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
            if !cluster.iter().any(|configured| family == configured) {
                let path = format!("spec.ipFamilies[{i}]");
                errors.push(FieldError::invalid(path, family, "not configured on this cluster"));
            }
        }
        if !errors.is_empty() {
            return errors;
        }
    }
    if families.is_empty() {
        families.extend(cluster.first().map(|family| Value::from(*family)));
    }
    if !single && families.len() == 1 && (headless_selectorless || cluster.len() == 2) {
        families.push(if families[0] == "IPv4" { "IPv6" } else { "IPv4" }.into());
    }
    set(spec, "ipFamilies", families);
    errors
}

/// An unchanged `PreferDualStack` Service keeps its families when the cluster gains or loses one. Upstream:
/// `isMatchingPreferDualStackClusterIPFields`.
fn is_unchanged_prefer_dual_stack(new: &Value, old: &Value) -> bool {
    let prefers = |policy: &Value| policy == "PreferDualStack";
    let before = get(old, POLICY);
    text(new, "spec.type") == text(old, "spec.type")
        && prefers(get(new, POLICY))
        && (before.is_null() || prefers(before))
        && ["spec.clusterIPs", "spec.ipFamilies"].iter().all(|list| items(new, list) == items(old, list))
}

/// Switching to `SingleStack` releases the secondary address and family. Shortening the lists without it is rejected.
fn release_secondary(spec: &mut Value, before: &Value, policy: &str, errors: &mut Errors) {
    for (key, noun) in [("clusterIPs", "cluster IP"), ("ipFamilies", "IP family")] {
        let (new_list, old_list) = (items(spec, key), items(before, key));
        if policy == "SingleStack" {
            if new_list.len() > 1 && new_list == old_list {
                let first = new_list[..1].to_vec();
                set(spec, key, first);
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
        match resolve_address_fields(&mut service, old.as_ref(), cluster).first() {
            Some(error) => Err(error.full_message()),
            None => Ok(service["spec"].take()),
        }
    }

    fn families(spec: &Value) -> (&str, Vec<&str>) {
        (text(spec, "ipFamilyPolicy"), items(spec, "ipFamilies").iter().filter_map(Value::as_str).collect())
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
        let ports: Vec<Option<i64>> = items(&spec, "ports").iter().map(|port| int(port, "nodePort")).collect();
        // Port `a` has taken 30002.
        assert_eq!(ports, [None, None, Some(30002)]);
    }
}
