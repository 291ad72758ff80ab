//! Validation of a Service's cluster IPs and IP families, on create and update.

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{Service, ServiceSpec};
use kuorum_schema::features::Features;
use kuorum_schema::names::ip::parse_ip_sloppy;

use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::validators::{invalid_each, legacy_ip_messages, optional_one_of};

const IMMUTABLE_DETAIL: &str = "may not change once set";

/// Returns `IPv4` or `IPv6`. An IPv4-mapped address counts as IPv4.
pub fn family(ip: &str) -> &'static str {
    if parse_ip_sloppy(ip).is_some_and(|ip| ip.to_canonical().is_ipv6()) {
        "IPv6"
    } else {
        "IPv4"
    }
}

/// Returns whether `clusterIPs` is exactly `["None"]`.
pub fn is_headless(spec: &ServiceSpec) -> bool {
    matches!(spec.cluster_ips().as_slice(), [only] if only == "None")
}

/// Validates the address fields independently of the cluster's configuration. Addresses in `old` are not revalidated.
/// Upstream: `ValidateServiceClusterIPsRelatedFields`.
pub fn validate_cluster_ips(spec: &ServiceSpec, old: Option<&Service>, features: Features, errors: &mut Errors) {
    if spec.r#type() == "ExternalName" {
        return;
    }

    let ips = spec.cluster_ips();
    let path = Path::SPEC.child(ServiceSpec::CLUSTER_IPS);
    let all = ips.raw();

    match (ips.first(), spec.cluster_ip()) {
        (None, "") => {}
        (None, _) => errors.push(FieldError::required(path, "")),
        (Some(_), "") => {
            errors.push(FieldError::invalid(path, all, "must be empty when `clusterIP` is not specified"));
        }
        (Some(first), single) if first != single => {
            errors.push(FieldError::invalid(path, all, "first value must match `clusterIP`"));
        }
        _ => {}
    }

    let mut seen: HashSet<&str> = HashSet::new();
    for (i, family) in spec.ip_families().iter().enumerate() {
        let field_path = Path::SPEC.child(ServiceSpec::IP_FAMILIES);
        if family != "IPv4" && family != "IPv6" {
            errors.push(FieldError::not_supported(field_path.index(i), &family.into(), &["IPv4", "IPv6"]));
        }
        if !seen.insert(family) {
            errors.push(FieldError::duplicate(field_path.index(i), &family.into()));
        }
    }

    let policies = ["PreferDualStack", "RequireDualStack", "SingleStack"];
    optional_one_of(spec, ServiceSpec::IP_FAMILY_POLICY, &policies, &Path::SPEC, errors);

    let mut valid = true;
    for (i, ip) in ips.iter().enumerate() {
        if i == 0 && ip == "None" {
            if ips.len() > 1 {
                valid = false;
                errors.push(FieldError::invalid(path, all, "'None' must be the first and only value"));
            }
            continue;
        }

        if !old.is_some_and(|old| old.spec().cluster_ips().contains(ip)) {
            let messages = legacy_ip_messages(ip, features);
            valid &= messages.is_empty();
            invalid_each(path.index(i), ip, messages, errors);
        }
    }

    if ips.len() > 2 {
        errors.push(FieldError::invalid(path, all, "may only hold up to 2 values"));
    }
    if !valid {
        return;
    }

    let family_at = |i: usize| ips.get(i).map(family);
    // Multiple addresses must cover both families.
    if ips.len() > 1 && (1..ips.len()).all(|i| family_at(i) == family_at(0)) {
        errors.push(FieldError::invalid(path, all, "may specify no more than one IP for each IP family"));
    }
    if is_headless(spec) {
        return;
    }

    for (i, (ip, expected)) in ips.iter().zip(spec.ip_families()).enumerate() {
        if matches!(expected, "IPv4" | "IPv6") && family_at(i) != Some(expected) {
            let detail = format!("expected an {expected} value as indicated by `ipFamilies[{i}]`");
            errors.push(FieldError::invalid(path.index(i), &ip.into(), &detail));
        }
    }
}

/// A secondary address or family may be added or removed. The primary is immutable unless the type changes to or from
/// ExternalName. Upstream: `validateUpgradeDowngradeClusterIPs`, `validateUpgradeDowngradeIPFamilies`.
pub fn validate_upgrade_downgrade(new: &ServiceSpec, old: &ServiceSpec, errors: &mut Errors) {
    let external = |spec: &ServiceSpec| spec.r#type() == "ExternalName";
    if external(new) || external(old) || (is_headless(new) && is_headless(old)) {
        return;
    }

    let ips = new.cluster_ips().raw();
    let new_list = new.cluster_ips();
    let old_list = old.cluster_ips();

    if new_list.len() == old_list.len() {
        for i in (0..new_list.len()).filter(|i| new_list.get(*i) != old_list.get(*i)) {
            errors.push(FieldError::invalid(
                Path::SPEC.child(ServiceSpec::CLUSTER_IPS).index(i),
                ips,
                IMMUTABLE_DETAIL,
            ));
        }
    } else {
        validate_primary_unchanged("clusterIPs", "clusterIP", new_list, old_list, ips, errors);
        validate_secondary_release(new, "clusterIP", new_list, old_list, errors);
    }

    if is_headless(new) || is_headless(old) {
        return;
    }

    let families_path = Path::SPEC.child(ServiceSpec::IP_FAMILIES);
    let new_list = new.ip_families();
    let old_list = old.ip_families();

    if new_list.len() == old_list.len() {
        for _ in new_list
            .iter()
            .zip(old_list)
            .filter(|(new_family, old_family)| new_family != old_family)
        {
            errors.push(FieldError::invalid(families_path.index(0), new.ip_families().raw(), IMMUTABLE_DETAIL));
        }
    } else {
        // kube-apiserver reports the addresses here, not the families.
        validate_primary_unchanged("ipFamilies", "ipFamily", new_list, old_list, ips, errors);
        validate_secondary_release(new, "ipFamily", new_list, old_list, errors);
    }
}

fn validate_primary_unchanged(
    list: &str,
    noun: &str,
    new_list: Items<&str>,
    old_list: Items<&str>,
    rendered: &Value,
    errors: &mut Errors,
) {
    let list = Path::SPEC.child(list);
    match (new_list.first(), old_list.first()) {
        (None, Some(_)) => {
            let detail = format!("primary {noun} can not be unset");
            errors.push(FieldError::invalid(list.index(0), &Value::Null, &detail));
        }
        (Some(new_primary), Some(old_primary)) if new_primary != old_primary => {
            errors.push(FieldError::invalid(list.index(0), rendered, IMMUTABLE_DETAIL));
        }
        _ => {}
    }
}

fn validate_secondary_release(
    spec: &ServiceSpec,
    noun: &str,
    new_list: Items<&str>,
    old_list: Items<&str>,
    errors: &mut Errors,
) {
    if new_list.len() == 1 && old_list.len() > 1 && spec.ip_family_policy() != Some("SingleStack") {
        let detail = format!("must be set to 'SingleStack' when releasing the secondary {noun}");
        errors.push(FieldError::invalid(
            Path::SPEC.child(ServiceSpec::IP_FAMILY_POLICY),
            &spec.ip_family_policy().into(),
            &detail,
        ));
    }
}
