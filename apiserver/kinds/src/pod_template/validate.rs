//! Validation of pod specs, with errors in kube-apiserver's order. Upstream: `pkg/apis/core/validation`.

pub mod annotations;
mod containers;
mod env;
mod mounts;
mod options;
mod pod_group;
mod probes;
mod resource_lists;
mod scheduling;
mod security;
mod stop_signal;
#[cfg(test)]
mod tests;
pub mod volumes;
mod windows;

pub use options::{Comparisons, Options};
pub use resource_lists::{validate_container_resource_name, validate_resource_name};
pub use scheduling::{validate_node_selector_update, validate_tolerations};

use std::cell::OnceCell;
use std::collections::{BTreeSet, HashMap};

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{
    HostAlias, NodeSelector, Pod, PodDNSConfig, PodReadinessGate, PodResourceClaim, PodSpec, PodTemplateSpec, Volume,
    VolumeProjection,
};
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::changes::Change;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::names;

use crate::field::{Errors, FieldError};
use crate::metadata;
use crate::path::Path;
use crate::validators::{invalid_each, required_one_of, validate_legacy_ip};

/// Resolver limits on the total size and number of DNS search domains.
const DNS_SEARCH_BYTES_MAX: usize = 2048;
const DNS_SEARCHES_MAX: usize = 32;
const DNS_NAMESERVERS_MAX: usize = 3;
/// Maximum length of a Linux host name.
const HOSTNAME_BYTES_MAX: usize = 64;

/// Validates pod overhead. Upstream: `validateOverhead`.
pub fn validate_overhead(list: &Value, path: &Path, errors: &mut Errors) {
    resource_lists::validate_overhead(list, None, path, errors);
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
    resource_lists::validate_quantity(name, super::resources::quantity(value), path, errors);
}

/// Upstream: `ValidateNodeSelector`.
pub fn validate_node_selector(selector: &NodeSelector, path: &Path, errors: &mut Errors) {
    validate_node_selector_update(selector, NodeSelector::of(&Value::Null), path, errors);
}

/// A pod spec under validation, with the lookups that its validators share.
pub(super) struct PodSpecContext<'a> {
    pub spec: &'a PodSpec,
    /// The volumes that containers may use, by name.
    pub volumes: HashMap<&'a str, &'a Volume>,
    /// The names of the pod's resource claims.
    pub claims: BTreeSet<&'a str>,
    pub grace_period_seconds: i64,
    /// Whether this is a Pod rather than a template.
    pub is_pod: bool,
    pub options: &'a Options<'a>,
    /// Whether the old spec has a fraction of a huge page. It is computed only if this one has.
    pub had_partial_huge_pages: OnceCell<bool>,
}

/// Validates a Pod's annotations and spec, on create and update. Upstream: `validatePodMetadataAndSpec`.
pub fn validate_pod(pod: &Pod, options: &Options, errors: &mut Errors) {
    let meta = pod.metadata();
    let spec = pod.spec();
    let path = Path::SPEC;
    annotations::validate(meta, spec, options, &Path::new("metadata.annotations"), errors);
    validate_pod_spec(spec, meta, SpecOwner::Pod, options, &path, errors);
    validate_token_volumes(spec, &path, errors);
    containers::validate_images_trimmed(spec, &path, errors);
}

/// Forbids token projections in a pod without a service account.
fn validate_token_volumes(spec: &PodSpec, path: &Path, errors: &mut Errors) {
    if !spec.service_account_name().is_empty() {
        return;
    }

    let volumes = path.child(PodSpec::VOLUMES);
    for (i, volume) in spec.volumes().iter().enumerate() {
        let volume_path = volumes.index(i);
        let sources = volume_path.child("projected.sources");
        for (j, source) in volume.projected().sources().iter().enumerate() {
            if source.service_account_token().is_object() {
                let detail = "must not be specified when serviceAccountName is not set";
                errors.push(FieldError::forbidden(
                    sources.index(j).child(VolumeProjection::SERVICE_ACCOUNT_TOKEN),
                    detail,
                ));
            }
        }
    }
}

/// The kind of object that holds a pod spec.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SpecOwner {
    Pod,
    Template,
}

/// Validates the spec at `path`. `meta` is the pod's or template's metadata. Upstream: `ValidatePodSpec`.
fn validate_pod_spec(
    spec: &PodSpec,
    meta: &ObjectMeta,
    owner: SpecOwner,
    options: &Options,
    path: &Path,
    errors: &mut Errors,
) {
    let is_pod = owner == SpecOwner::Pod;
    if spec.termination_grace_period_seconds().is_none() {
        errors.push(FieldError::required(path.child(PodSpec::TERMINATION_GRACE_PERIOD_SECONDS), ""));
    }

    let name = if is_pod { meta.name() } else { "" };
    let rules = volumes::Rules::new(is_pod, options);
    let volumes = volumes::validate(spec.volumes(), name, rules, &path.child(PodSpec::VOLUMES), errors);
    let pod = PodSpecContext {
        spec,
        volumes,
        claims: spec
            .resource_claims()
            .iter()
            .map(PodResourceClaim::name)
            .filter(|name| !name.is_empty())
            .collect(),
        grace_period_seconds: spec.termination_grace_period_seconds().unwrap_or(30),
        is_pod,
        options,
        had_partial_huge_pages: OnceCell::new(),
    };

    let is_static = is_pod && annotations::is_mirror(meta);
    resource_lists::validate_pod_claims(
        spec.resource_claims(),
        is_static,
        &path.child(PodSpec::RESOURCE_CLAIMS),
        errors,
    );
    containers::validate(&pod, path, errors);
    if options.features.enabled(Gate::PodLevelResources) {
        resource_lists::validate_pod_level(&pod, path, errors);
    }

    containers::validate_host_network_ports(&pod, path, errors);
    required_one_of(spec, PodSpec::RESTART_POLICY, &["Always", "OnFailure", "Never"], path, errors);
    let dns_policies = ["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"];
    required_one_of(spec, PodSpec::DNS_POLICY, &dns_policies, path, errors);
    metadata::validate_labels(spec.node_selector().raw(), &path.child(PodSpec::NODE_SELECTOR), errors);
    security::validate_pod_context(&pod, path, errors);
    if options.features.has(Change::HOST_NAMESPACES_IN_SPEC) {
        security::validate_shared_processes(spec, path, errors);
    }
    scheduling::validate_affinity(
        spec.affinity(),
        options.old.spec().affinity(),
        &path.child(PodSpec::AFFINITY),
        errors,
    );

    validate_dns_config(spec, options.features, path, errors);
    validate_readiness_gates(spec, path, errors);
    scheduling::validate_gates(spec, path, errors);
    scheduling::validate_spread_constraints(&pod, path, errors);
    windows::validate_windows_host_process(spec, options, path, errors);
    security::validate_host_users(&pod, path, errors);
    validate_hostname_override(spec, path, errors);
    if spec.pod_network().is_some() && options.old.spec().pod_network().is_none() {
        let detail = "the NetworkIsolatedPods feature gate is disabled";
        errors.push(FieldError::forbidden(path.child(PodSpec::POD_NETWORK), detail));
    }
    validate_names_and_deadline(spec, path, errors);
    validate_tolerations(spec.tolerations(), options.comparisons(), &path.child(PodSpec::TOLERATIONS), errors);
    validate_host_aliases(spec, options.features, path, errors);
    validate_optional_name(
        path.child(PodSpec::PRIORITY_CLASS_NAME),
        spec.priority_class_name(),
        names::validate_dns1123_subdomain,
        errors,
    );

    // A runtime class may be unset, but not empty.
    if let Some(name) = spec.runtime_class_name() {
        invalid_each(path.child(PodSpec::RUNTIME_CLASS_NAME), name, names::validate_dns1123_subdomain(name), errors);
    }
    if spec.preemption_policy().is_some() {
        required_one_of(spec, PodSpec::PREEMPTION_POLICY, &["PreemptLowerPriority", "Never"], path, errors);
    }
    if !spec.overhead().is_empty() {
        resource_lists::validate_overhead(spec.overhead().raw(), Some(&pod), &path.child(PodSpec::OVERHEAD), errors);
    }

    security::validate_os(spec, options.features, path, errors);
    pod_group::validate(spec, path, errors);
    env::validate_file_key_volumes(spec, path, errors);
}

/// Upstream: `ValidatePodTemplateSpec`.
pub fn validate_template(template: &PodTemplateSpec, options: &Options, path: &Path, errors: &mut Errors) {
    let meta = template.metadata();
    validate_template_metadata(template, options, path, errors);
    let spec_path = path.child(PodTemplateSpec::SPEC);
    validate_pod_spec(template.spec(), meta, SpecOwner::Template, options, &spec_path, errors);
    annotations::validate_against_fields(meta, template.spec(), &spec_path, errors);
    if !template.spec().ephemeral_containers().is_empty() {
        let detail = "ephemeral containers not allowed in pod template";
        errors.push(FieldError::forbidden(spec_path.child(PodSpec::EPHEMERAL_CONTAINERS), detail));
    }
}

/// Validates a template's labels and annotations.
pub fn validate_template_metadata(template: &PodTemplateSpec, options: &Options, path: &Path, errors: &mut Errors) {
    let meta = template.metadata();
    // kube-apiserver leaves `metadata` out of these two paths.
    metadata::validate_labels(meta.labels().raw(), &path.child(ObjectMeta::LABELS), errors);
    metadata::validate_annotations(meta.annotations().raw(), &path.child(ObjectMeta::ANNOTATIONS), errors);
    annotations::validate(meta, template.spec(), options, &path.child(ObjectMeta::ANNOTATIONS), errors);
}

fn validate_names_and_deadline(spec: &PodSpec, path: &Path, errors: &mut Errors) {
    for (key, name) in [("serviceAccountName", spec.service_account_name()), ("nodeName", spec.node_name())] {
        validate_optional_name(path.child(key), name, names::validate_dns1123_subdomain, errors);
    }

    if let Some(seconds) = spec.active_deadline_seconds()
        && !(1..=i64::from(i32::MAX)).contains(&seconds)
    {
        let detail = format!("must be between 1 and {}, inclusive", i32::MAX);
        errors.push(FieldError::invalid(path.child(PodSpec::ACTIVE_DEADLINE_SECONDS), &seconds.into(), &detail));
    }

    for (key, name) in [("hostname", spec.hostname()), ("subdomain", spec.subdomain())] {
        validate_optional_name(path.child(key), name, names::validate_dns1123_label, errors);
    }
}

/// Returns the messages for an invalid name.
type NameFormat = fn(&str) -> Vec<String>;

fn validate_optional_name(path: Path, name: &str, format: NameFormat, errors: &mut Errors) {
    if !name.is_empty() {
        invalid_each(path, name, format(name), errors);
    }
}

fn validate_required_name(path: Path, name: &str, format: NameFormat, errors: &mut Errors) {
    if name.is_empty() {
        errors.push(FieldError::required(path, ""));
    }
    validate_optional_name(path, name, format, errors);
}

/// Upstream: `validatePodHostName`.
fn validate_hostname_override(spec: &PodSpec, path: &Path, errors: &mut Errors) {
    let Some(name) = spec.hostname_override() else { return };
    let field = path.child(PodSpec::HOSTNAME_OVERRIDE);
    if spec.set_hostname_as_fqdn() == Some(true) {
        errors.push(FieldError::forbidden(field, "may not be specified when setHostnameAsFQDN is true"));
    }

    if spec.host_network() {
        errors.push(FieldError::forbidden(field, "may not be specified when hostNetwork is true"));
    }
    if name.len() > HOSTNAME_BYTES_MAX {
        errors.push(FieldError::too_long(field, HOSTNAME_BYTES_MAX));
    }
    invalid_each(field, name, names::validate_dns1123_subdomain(name), errors);
}

/// Upstream: `validatePodDNSConfig`.
fn validate_dns_config(spec: &PodSpec, features: Features, path: &Path, errors: &mut Errors) {
    let config = spec.dns_config();
    let field = path.child(PodSpec::DNS_CONFIG);
    if spec.dns_policy() == "None" && config.nameservers().is_empty() {
        let detail = "must provide at least one DNS nameserver when `dnsPolicy` is None";
        if config.is_null() {
            let detail = "must provide `dnsConfig` when `dnsPolicy` is None";
            errors.push(FieldError::required(field, detail));
        } else {
            errors.push(FieldError::required(field.child(PodDNSConfig::NAMESERVERS), detail));
        }
        return;
    }

    let servers = config.nameservers();
    if servers.len() > DNS_NAMESERVERS_MAX {
        let detail = format!("must not have more than {DNS_NAMESERVERS_MAX} nameservers");
        errors.push(FieldError::invalid(field.child(PodDNSConfig::NAMESERVERS), config.nameservers().raw(), &detail));
    }
    for (i, server) in servers.iter().enumerate() {
        validate_legacy_ip(field.child(PodDNSConfig::NAMESERVERS).index(i), server, features, errors);
    }

    let searches = config.searches();
    if searches.len() > DNS_SEARCHES_MAX {
        let detail = format!("must not have more than {DNS_SEARCHES_MAX} search paths");
        errors.push(FieldError::invalid(field.child(PodDNSConfig::SEARCHES), config.searches().raw(), &detail));
    }

    let bytes: usize = searches.iter().map(|s| s.len() + 1).sum();
    if bytes > DNS_SEARCH_BYTES_MAX + 1 {
        let detail =
            format!("must not have more than {DNS_SEARCH_BYTES_MAX} characters (including spaces) in the search list");
        errors.push(FieldError::invalid(field.child(PodDNSConfig::SEARCHES), config.searches().raw(), &detail));
    }

    for (i, search) in searches.iter().enumerate() {
        let name = search.trim_suffix('.');
        if search != "." {
            let messages = names::validate_dns1123_subdomain_with_underscore(name);
            invalid_each(field.child(PodDNSConfig::SEARCHES).index(i), name, messages, errors);
        }
    }

    for (i, option) in config.options().iter().enumerate() {
        if option.name().is_empty() {
            errors.push(FieldError::required(field.child(PodDNSConfig::OPTIONS).index(i), "must not be empty"));
        }
    }
}

/// Upstream: `validateReadinessGates`.
fn validate_readiness_gates(spec: &PodSpec, path: &Path, errors: &mut Errors) {
    for (i, gate) in spec.readiness_gates().iter().enumerate() {
        let kind = gate.condition_type();
        let field = path.child(PodSpec::READINESS_GATES);
        let field = field.index(i);
        invalid_each(field.child(PodReadinessGate::CONDITION_TYPE), kind, names::validate_qualified_name(kind), errors);
    }
}

/// Upstream: `ValidateHostAliases`.
fn validate_host_aliases(spec: &PodSpec, features: Features, path: &Path, errors: &mut Errors) {
    let field = path.child(PodSpec::HOST_ALIASES);
    for (i, alias) in spec.host_aliases().iter().enumerate() {
        let field = field.index(i);
        validate_legacy_ip(field.child(HostAlias::IP), alias.ip(), features, errors);
        for (j, name) in alias.hostnames().iter().enumerate() {
            invalid_each(
                field.child(HostAlias::HOSTNAMES).index(j),
                name,
                names::validate_dns1123_subdomain(name),
                errors,
            );
        }
    }
}
