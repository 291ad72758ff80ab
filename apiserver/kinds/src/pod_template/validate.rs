//! Validation of pod specs, with errors in kube-apiserver's order. Upstream: `pkg/apis/core/validation`.

pub mod annotations;
mod containers;
mod env;
mod probes;
mod resource_lists;
mod scheduling;
mod security;
#[cfg(test)]
mod tests;
pub mod volumes;

use std::collections::{BTreeSet, HashMap};

use kuorum_schema::Value;
use kuorum_schema::names;

use crate::field::{Errors, FieldError};
use crate::metadata;
use crate::path::Path;
use crate::validators::{invalid_each, required_one_of};
use crate::value::{flag, get, int, is_set, items, text};

/// Resolver limits on the total size and number of DNS search domains.
const DNS_SEARCH_BYTES_MAX: usize = 2048;
const DNS_SEARCHES_MAX: usize = 32;
const DNS_NAMESERVERS_MAX: usize = 3;
/// Maximum length of a Linux host name.
const HOSTNAME_BYTES_MAX: usize = 64;

/// Validates pod overhead. Upstream: `validateOverhead`.
pub fn validate_overhead(list: &Value, path: &Path, errors: &mut Errors) {
    resource_lists::validate_overhead(list, path, errors);
}

/// Validates a resource name, with the stricter container rules if `for_container` is set.
pub fn validate_resource_name(name: &str, for_container: bool, path: &Path, errors: &mut Errors) {
    if for_container {
        resource_lists::validate_container_resource_name(name, path, errors);
    } else {
        resource_lists::validate_resource_name(name, path, errors);
    }
}

/// Upstream: `IsOvercommitAllowed`.
pub fn is_overcommitable(name: &str) -> bool {
    resource_lists::is_overcommitable(name)
}

/// Upstream: `IsExtendedResourceName`.
pub fn is_extended_resource(name: &str) -> bool {
    resource_lists::is_extended(name)
}

/// Requires a non-negative quantity, and an integer for countable resources.
pub fn validate_quantity(name: &str, value: &Value, path: &Path, errors: &mut Errors) {
    resource_lists::validate_quantity(name, value, path, errors);
}

/// Upstream: `ValidateTolerations`.
pub fn validate_tolerations(list: &[Value], path: &Path, errors: &mut Errors) {
    scheduling::validate_tolerations(list, path, errors);
}

/// Upstream: `ValidateNodeSelector`.
pub fn validate_node_selector(selector: &Value, path: &Path, errors: &mut Errors) {
    scheduling::validate_node_selector(selector, path, errors);
}

/// A pod spec under validation, with the lookups that its validators share.
pub(super) struct PodSpecContext<'a> {
    pub spec: &'a Value,
    /// The volumes that containers may use, by name.
    pub volumes: HashMap<&'a str, &'a Value>,
    /// The names of the pod's resource claims.
    pub claims: BTreeSet<&'a str>,
    pub grace_period_seconds: i64,
    /// Whether this is a Pod rather than a template.
    pub is_pod: bool,
}

/// Validates a Pod's annotations and spec, on create and update. Upstream: `validatePodMetadataAndSpec`.
pub fn validate_pod(pod: &Value, errors: &mut Errors) {
    let (meta, spec) = (get(pod, "metadata"), get(pod, "spec"));
    let path = Path::new("spec");
    annotations::validate(meta, spec, &Path::new("metadata.annotations"), errors);
    validate_pod_spec(spec, meta, true, &path, errors);
    validate_token_volumes(spec, &path, errors);
    containers::validate_images_trimmed(spec, &path, errors);
}

/// Forbids token projections in a pod without a service account.
fn validate_token_volumes(spec: &Value, path: &Path, errors: &mut Errors) {
    if is_set(spec, "serviceAccountName") {
        return;
    }
    let volumes = path.child("volumes");
    for (i, volume) in items(spec, "volumes").iter().enumerate() {
        let volume_path = volumes.index(i);
        let sources = volume_path.child("projected.sources");
        for (j, source) in items(volume, "projected.sources").iter().enumerate() {
            if get(source, "serviceAccountToken").is_object() {
                let detail = "must not be specified when serviceAccountName is not set";
                errors.push(FieldError::forbidden(sources.index(j).child("serviceAccountToken"), detail));
            }
        }
    }
}

/// Validates the spec at `path`. `meta` is the pod's or template's metadata. Upstream: `ValidatePodSpec`.
fn validate_pod_spec(spec: &Value, meta: &Value, is_pod: bool, path: &Path, errors: &mut Errors) {
    if get(spec, "terminationGracePeriodSeconds").is_null() {
        errors.push(FieldError::required(path.child("terminationGracePeriodSeconds"), ""));
    }
    let name = if is_pod { text(meta, "name") } else { "" };
    let volumes = volumes::validate(items(spec, "volumes"), name, is_pod, &path.child("volumes"), errors);
    let pod = PodSpecContext {
        spec,
        volumes,
        claims: items(spec, "resourceClaims").iter().map(|c| text(c, "name")).filter(|name| !name.is_empty()).collect(),
        grace_period_seconds: int(spec, "terminationGracePeriodSeconds").unwrap_or(30),
        is_pod,
    };
    let is_static = is_pod && annotations::is_mirror(meta);
    resource_lists::validate_pod_claims(
        items(spec, "resourceClaims"),
        is_static,
        &path.child("resourceClaims"),
        errors,
    );
    containers::validate(&pod, path, errors);
    resource_lists::validate_pod_level(&pod, path, errors);
    containers::validate_host_network_ports(&pod, path, errors);
    required_one_of(spec, "restartPolicy", &["Always", "OnFailure", "Never"], path, errors);
    let dns_policies = ["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"];
    required_one_of(spec, "dnsPolicy", &dns_policies, path, errors);
    metadata::validate_labels(get(spec, "nodeSelector"), &path.child("nodeSelector"), errors);
    security::validate_pod_context(&pod, path, errors);
    scheduling::validate_affinity(get(spec, "affinity"), &path.child("affinity"), errors);
    validate_dns_config(spec, path, errors);
    validate_readiness_gates(spec, path, errors);
    scheduling::validate_gates(spec, path, errors);
    scheduling::validate_spread_constraints(spec, path, errors);
    security::validate_windows_host_process(spec, path, errors);
    security::validate_host_users(spec, path, errors);
    validate_hostname_override(spec, path, errors);
    validate_names_and_deadline(spec, path, errors);
    scheduling::validate_tolerations(items(spec, "tolerations"), &path.child("tolerations"), errors);
    validate_host_aliases(spec, path, errors);
    // A runtime class may be unset, but not empty.
    for (key, given) in [
        ("priorityClassName", is_set(spec, "priorityClassName")),
        ("runtimeClassName", get(spec, "runtimeClassName").is_string()),
    ] {
        if given {
            invalid_each(path.child(key), text(spec, key), names::validate_dns1123_subdomain(text(spec, key)), errors);
        }
    }
    if !get(spec, "preemptionPolicy").is_null() {
        required_one_of(spec, "preemptionPolicy", &["PreemptLowerPriority", "Never"], path, errors);
    }
    if is_set(spec, "overhead") {
        resource_lists::validate_overhead(get(spec, "overhead"), &path.child("overhead"), errors);
    }
    security::validate_os(spec, path, errors);
    env::validate_file_key_volumes(spec, path, errors);
}

/// Upstream: `ValidatePodTemplateSpec`.
pub fn validate_template(template: &Value, path: &Path, errors: &mut Errors) {
    let meta = get(template, "metadata");
    validate_template_metadata(template, path, errors);
    let spec_path = path.child("spec");
    validate_pod_spec(get(template, "spec"), meta, false, &spec_path, errors);
    annotations::validate_against_fields(meta, get(template, "spec"), &spec_path, errors);
    if is_set(template, "spec.ephemeralContainers") {
        let detail = "ephemeral containers not allowed in pod template";
        errors.push(FieldError::forbidden(spec_path.child("ephemeralContainers"), detail));
    }
}

/// Validates a template's labels and annotations.
pub fn validate_template_metadata(template: &Value, path: &Path, errors: &mut Errors) {
    let meta = get(template, "metadata");
    // kube-apiserver leaves `metadata` out of these two paths.
    metadata::validate_labels(get(meta, "labels"), &path.child("labels"), errors);
    metadata::validate_annotations(get(meta, "annotations"), &path.child("annotations"), errors);
    annotations::validate(meta, get(template, "spec"), &path.child("annotations"), errors);
}

fn validate_names_and_deadline(spec: &Value, path: &Path, errors: &mut Errors) {
    for key in ["serviceAccountName", "nodeName"] {
        if is_set(spec, key) {
            invalid_each(path.child(key), text(spec, key), names::validate_dns1123_subdomain(text(spec, key)), errors);
        }
    }
    if let Some(seconds) = int(spec, "activeDeadlineSeconds")
        && !(1..=i64::from(i32::MAX)).contains(&seconds)
    {
        let detail = format!("must be between 1 and {}, inclusive", i32::MAX);
        errors.push(FieldError::invalid(path.child("activeDeadlineSeconds"), &seconds.into(), &detail));
    }
    for key in ["hostname", "subdomain"] {
        if is_set(spec, key) {
            invalid_each(path.child(key), text(spec, key), names::validate_dns1123_label(text(spec, key)), errors);
        }
    }
}

/// Upstream: `validatePodHostName`.
fn validate_hostname_override(spec: &Value, path: &Path, errors: &mut Errors) {
    let Some(name) = get(spec, "hostnameOverride").as_str() else { return };
    let field = path.child("hostnameOverride");
    if flag(spec, "setHostnameAsFQDN") {
        errors.push(FieldError::forbidden(field, "may not be specified when setHostnameAsFQDN is true"));
    }
    if flag(spec, "hostNetwork") {
        errors.push(FieldError::forbidden(field, "may not be specified when hostNetwork is true"));
    }
    if name.len() > HOSTNAME_BYTES_MAX {
        errors.push(FieldError::too_long(field, HOSTNAME_BYTES_MAX));
    }
    invalid_each(field, name, names::validate_dns1123_subdomain(name), errors);
}

/// Upstream: `validatePodDNSConfig`.
fn validate_dns_config(spec: &Value, path: &Path, errors: &mut Errors) {
    let config = get(spec, "dnsConfig");
    let field = path.child("dnsConfig");
    if text(spec, "dnsPolicy") == "None" && !is_set(config, "nameservers") {
        let detail = "must provide at least one DNS nameserver when `dnsPolicy` is None";
        if config.is_null() {
            let detail = "must provide `dnsConfig` when `dnsPolicy` is None";
            errors.push(FieldError::required(field, detail));
        } else {
            errors.push(FieldError::required(field.child("nameservers"), detail));
        }
        return;
    }
    let servers = items(config, "nameservers");
    if servers.len() > DNS_NAMESERVERS_MAX {
        let detail = format!("must not have more than {DNS_NAMESERVERS_MAX} nameservers");
        errors.push(FieldError::invalid(field.child("nameservers"), get(config, "nameservers"), &detail));
    }
    for (i, server) in servers.iter().enumerate() {
        let server = server.as_str().unwrap_or("");
        invalid_each(field.child("nameservers").index(i), server, names::validate_ip_strict(server), errors);
    }
    let searches = items(config, "searches");
    if searches.len() > DNS_SEARCHES_MAX {
        let detail = format!("must not have more than {DNS_SEARCHES_MAX} search paths");
        errors.push(FieldError::invalid(field.child("searches"), get(config, "searches"), &detail));
    }
    let bytes: usize = searches.iter().filter_map(Value::as_str).map(|s| s.len() + 1).sum();
    if bytes > DNS_SEARCH_BYTES_MAX + 1 {
        let detail =
            format!("must not have more than {DNS_SEARCH_BYTES_MAX} characters (including spaces) in the search list");
        errors.push(FieldError::invalid(field.child("searches"), get(config, "searches"), &detail));
    }
    for (i, search) in searches.iter().enumerate() {
        let search = search.as_str().unwrap_or("");
        let name = search.strip_suffix('.').unwrap_or(search);
        if search != "." {
            let messages = names::validate_dns1123_subdomain_with_underscore(name);
            invalid_each(field.child("searches").index(i), name, messages, errors);
        }
    }
    for (i, option) in items(config, "options").iter().enumerate() {
        if !is_set(option, "name") {
            errors.push(FieldError::required(field.child("options").index(i), "must not be empty"));
        }
    }
}

/// Upstream: `validateReadinessGates`.
fn validate_readiness_gates(spec: &Value, path: &Path, errors: &mut Errors) {
    for (i, gate) in items(spec, "readinessGates").iter().enumerate() {
        let kind = text(gate, "conditionType");
        let field = path.child("readinessGates");
        let field = field.index(i);
        invalid_each(field.child("conditionType"), kind, names::validate_qualified_name(kind), errors);
    }
}

/// Upstream: `ValidateHostAliases`.
fn validate_host_aliases(spec: &Value, path: &Path, errors: &mut Errors) {
    let field = path.child("hostAliases");
    for (i, alias) in items(spec, "hostAliases").iter().enumerate() {
        let field = field.index(i);
        let ip = text(alias, "ip");
        invalid_each(field.child("ip"), ip, names::validate_ip_strict(ip), errors);
        for (j, name) in items(alias, "hostnames").iter().enumerate() {
            let name = name.as_str().unwrap_or("");
            invalid_each(field.child("hostnames").index(j), name, names::validate_dns1123_subdomain(name), errors);
        }
    }
}
