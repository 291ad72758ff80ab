//! Warnings about pod specs that are valid but deprecated, ineffective or misleading. Upstream:
//! `pkg/api/pod/warnings.go`.

mod volumes;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{
    Affinity, Container, ContainerPort, HostAlias, LocalObjectReference, Pod, PodAffinity, PodSpec, PodTemplateSpec,
    PreferredSchedulingTerm, ResourceRequirements, TopologySpreadConstraint,
};
use kuorum_schema::api::meta_v1::{ObjectMeta, PartialObjectMetadata};
use kuorum_schema::names;
use kuorum_schema::patch::gofmt::quote;
use kuorum_schema::value::Name;

use super::resources::quantity;
use crate::node_labels::{self, WarnAbout};
use crate::path::Path;
use crate::pod_template::{APP_ARMOR_ANNOTATION, SECCOMP_CONTAINER, SECCOMP_POD, all_containers};
use crate::quantities::is_fractional;

/// Non-functional annotations and their warnings.
const REMOVED_ANNOTATIONS: [(&str, &str); 3] = [
    (
        "scheduler.alpha.kubernetes.io/critical-pod",
        "non-functional in v1.16+; use the \"priorityClassName\" field instead",
    ),
    ("security.alpha.kubernetes.io/sysctls", "non-functional in v1.11+; use the \"sysctls\" field instead"),
    ("security.alpha.kubernetes.io/unsafe-sysctls", "non-functional in v1.11+; use the \"sysctls\" field instead"),
];
/// Caps the pairwise conflict warnings, whose number is quadratic and would overflow the headers.
const WARNINGS_MAX: usize = 1000;
const NO_SELECTOR: &str = "a null labelSelector results in matching no pod";

/// The paths of a pod spec and its annotations within the object.
struct PodPaths<'a> {
    spec: Path<'a>,
    annotations: Path<'a>,
    in_template: bool,
}

/// Upstream: `GetWarningsForPod`.
pub fn for_pod(pod: &Pod) -> Vec<String> {
    let paths = PodPaths {
        spec: Path::SPEC,
        annotations: Path::new("metadata.annotations"),
        in_template: false,
    };
    spec_and_metadata_warnings(pod.metadata(), pod.spec(), &paths)
}

/// Upstream: `GetWarningsForPodTemplate`.
pub fn for_template(template: &PodTemplateSpec, path: &Path) -> Vec<String> {
    let paths = PodPaths {
        spec: path.child(PodTemplateSpec::SPEC),
        annotations: path.child("metadata.annotations"),
        in_template: true,
    };
    spec_and_metadata_warnings(template.metadata(), template.spec(), &paths)
}

/// Warns if an object's name is not a DNS label. `use_of_name` says where its pods use the name.
pub fn for_name(object: &Value, use_of_name: &str) -> Option<String> {
    let messages = names::validate_dns1123_label(PartialObjectMetadata::of(object).metadata().name());
    if messages.is_empty() {
        return None;
    }

    Some(format!(
        "metadata.name: this is used in {use_of_name}, which can result in surprising behavior; a DNS label is recommended: [{}]",
        messages.join(" ")
    ))
}

/// Upstream: `warningsForPodSpecAndMeta`.
fn spec_and_metadata_warnings(meta: &ObjectMeta, spec: &PodSpec, paths: &PodPaths) -> Vec<String> {
    let mut warnings = Vec::new();
    let path = &paths.spec;
    warn_deprecated_labels(spec, path, &mut warnings);
    warn_spread_constraints(spec, path, &mut warnings);

    let annotations = meta.annotations();
    for (key, message) in REMOVED_ANNOTATIONS {
        if annotations.contains_key(key) {
            warnings.push(format!("{}: {message}", paths.annotations.key(key)));
        }
    }

    volumes::warnings(spec.volumes(), &path.child(PodSpec::VOLUMES), &mut warnings);
    warn_duplicates(
        spec.host_aliases().iter().map(HostAlias::ip),
        "ip",
        &path.child(PodSpec::HOST_ALIASES),
        &mut warnings,
    );

    let secrets = path.child(PodSpec::IMAGE_PULL_SECRETS);
    warn_duplicates(spec.image_pull_secrets().iter().map(LocalObjectReference::name), "name", &secrets, &mut warnings);
    for (i, _) in spec
        .image_pull_secrets()
        .iter()
        .enumerate()
        .filter(|(_, s)| s.name().is_empty())
    {
        warnings.push(format!("{}.name: invalid empty name \"\"", secrets.index(i)));
    }

    warn_fractional_bytes(spec.overhead().raw(), "memory", &path.child(PodSpec::OVERHEAD), &mut warnings);
    warn_fractional_bytes(spec.overhead().raw(), "ephemeral-storage", &path.child(PodSpec::OVERHEAD), &mut warnings);
    let old_seccomp = |key: &str, warnings: &mut Vec<String>| {
        if annotations.contains_key(key) {
            let field_path = paths.annotations.key(key);
            warnings.push(format!("{field_path}: non-functional in v1.27+; use the \"seccompProfile\" field instead"));
        }
    };
    if !spec.security_context().seccomp_profile().is_object() {
        old_seccomp(SECCOMP_POD, &mut warnings);
    }

    let annotated = |prefix: &str| annotations.keys().any(|key| key.starts_with(prefix));
    let has_seccomp = annotated(SECCOMP_CONTAINER);
    let has_app_armor = annotated(APP_ARMOR_ANNOTATION);
    for (list, i, container) in all_containers(spec) {
        if has_seccomp && !container.security_context().seccomp_profile().is_object() {
            old_seccomp(&format!("{SECCOMP_CONTAINER}{}", container.name()), &mut warnings);
        }
        if has_app_armor && paths.in_template {
            warn_app_armor(container, meta, spec, &paths.annotations, &mut warnings);
        }
        warn_container(container, &path.child(list).index(i), &mut warnings);
    }

    warn_ports(spec, path, &mut warnings);
    if spec.termination_grace_period_seconds().is_some_and(|seconds| seconds < 0) {
        let field_path = path.child(PodSpec::TERMINATION_GRACE_PERIOD_SECONDS);
        warnings.push(format!("{field_path}: must be >= 0; negative values are invalid and will be treated as 1"));
    }

    warn_affinity(spec.affinity(), &path.child(PodSpec::AFFINITY), &mut warnings);
    for (i, server) in spec.dns_config().nameservers().iter().enumerate() {
        let servers = path.child("dnsConfig.nameservers");
        warnings.extend(ip_warning(server, &servers.index(i)));
    }
    for (i, alias) in spec.host_aliases().iter().enumerate() {
        let aliases = path.child(PodSpec::HOST_ALIASES);
        warnings.extend(ip_warning(alias.ip(), &aliases.index(i).child(HostAlias::IP)));
    }
    warnings
}

/// Warns about deprecated node labels in node selectors and affinity.
fn warn_deprecated_labels(spec: &PodSpec, path: &Path, warnings: &mut Vec<String>) {
    let selector = path.child(PodSpec::NODE_SELECTOR);
    for key in spec.node_selector().keys() {
        if let Some(message) = node_labels::deprecation_message(key) {
            warnings.push(format!("{}: {message}", selector.key(key)));
        }
    }

    let required = path.child("affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms");
    let terms = spec
        .affinity()
        .node_affinity()
        .required_during_scheduling_ignored_during_execution()
        .node_selector_terms();
    for (i, term) in terms.iter().enumerate() {
        node_labels::term_warnings(term, WarnAbout::Keys, &required.index(i), warnings);
    }

    let preferred = path.child("affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution");
    let terms = spec
        .affinity()
        .node_affinity()
        .preferred_during_scheduling_ignored_during_execution();

    for (i, term) in terms.iter().enumerate() {
        let field_path = preferred.index(i);
        node_labels::term_warnings(
            term.preference(),
            WarnAbout::KeysAndValues,
            &field_path.child(PreferredSchedulingTerm::PREFERENCE),
            warnings,
        );
    }
}

fn warn_spread_constraints(spec: &PodSpec, path: &Path, warnings: &mut Vec<String>) {
    let list = path.child(PodSpec::TOPOLOGY_SPREAD_CONSTRAINTS);
    for (i, constraint) in spec.topology_spread_constraints().iter().enumerate() {
        let field_path = list.index(i);
        let key = constraint.topology_key();
        if let Some(message) = node_labels::deprecation_message(key) {
            warnings.push(format!("{}: {key} is {message}", field_path.child(TopologySpreadConstraint::TOPOLOGY_KEY)));
        }
        if constraint.label_selector().is_null() {
            warnings.push(format!("{}: {NO_SELECTOR}", field_path.child(TopologySpreadConstraint::LABEL_SELECTOR)));
        }
    }
}

fn warn_affinity(affinity: &Affinity, path: &Path, warnings: &mut Vec<String>) {
    const REQUIRED: Name = PodAffinity::REQUIRED_DURING_SCHEDULING_IGNORED_DURING_EXECUTION;
    const PREFERRED: Name = PodAffinity::PREFERRED_DURING_SCHEDULING_IGNORED_DURING_EXECUTION;

    for kind in [Affinity::POD_AFFINITY, Affinity::POD_ANTI_AFFINITY] {
        let rules = PodAffinity::of(&affinity[kind]);
        for (i, term) in rules.required_during_scheduling_ignored_during_execution().iter().enumerate() {
            if term.label_selector().is_null() {
                warnings.push(format!("{path}.{kind}.{REQUIRED}[{i}].labelSelector: {NO_SELECTOR}"));
            }
        }

        for (i, weighted) in rules.preferred_during_scheduling_ignored_during_execution().iter().enumerate() {
            if weighted.pod_affinity_term().label_selector().is_null() {
                warnings.push(format!("{path}.{kind}.{PREFERRED}[{i}].podAffinityTerm.labelSelector: {NO_SELECTOR}"));
            }
        }
    }
}

/// Warns about duplicates among `names`, which are the `key` field of each item of a list.
fn warn_duplicates<'a>(names: impl Iterator<Item = &'a str>, key: &str, path: &Path, warnings: &mut Vec<String>) {
    let mut seen: HashSet<&str> = HashSet::new();
    for (i, name) in names.enumerate() {
        if !seen.insert(name) {
            warnings.push(format!("{}: duplicate {key} {}", path.index(i).child(key), quote(name)));
        }
    }
}

/// Warns about a fractional number of bytes.
pub fn warn_fractional_bytes(list: &Value, name: &str, path: &Path, warnings: &mut Vec<String>) {
    if let Some(size) = list.get(name).and_then(quantity)
        && is_fractional(size)
    {
        let rendered = size.to_string();
        warnings.push(format!("{}: fractional byte value {rendered:?} is invalid, must be an integer", path.key(name)));
    }
}

/// Warns about a template's AppArmor annotation that has no equivalent field. Pods are warned earlier, before the
/// annotation is converted.
fn warn_app_armor(
    container: &Container,
    meta: &ObjectMeta,
    spec: &PodSpec,
    annotations: &Path,
    warnings: &mut Vec<String>,
) {
    let key = format!("{APP_ARMOR_ANNOTATION}{}", container.name());
    let Some(annotation) = meta.annotations().get(&key) else { return };
    let has_field = container.security_context().app_armor_profile().is_object();
    let as_pod = super::app_armor_profile(annotation).as_ref() == Some(&**spec.security_context().app_armor_profile());
    if !has_field && !as_pod {
        warnings.push(app_armor_annotation_warning(annotations, &key));
    }
}

/// Returns the deprecation warning for the AppArmor annotation `key`.
pub fn app_armor_annotation_warning(annotations: &Path, key: &str) -> String {
    format!("{}: deprecated since v1.30; use the \"appArmorProfile\" field instead", annotations.key(key))
}

fn warn_container(container: &Container, path: &Path, warnings: &mut Vec<String>) {
    for name in ["memory", "ephemeral-storage"] {
        for list in [ResourceRequirements::LIMITS, ResourceRequirements::REQUESTS] {
            let field_path = path.child(Container::RESOURCES);
            warn_fractional_bytes(&container.resources()[list], name, &field_path.child(list), warnings);
        }
    }

    let mut seen: HashSet<&str> = HashSet::new();
    for (i, variable) in container.env().iter().enumerate() {
        let name = variable.name();
        // A value such as `$(A) more` deliberately extends the earlier definition of `A`.
        let extends = || {
            let reference = format!("$({name})");
            variable.value().contains(&reference) && variable.value() != reference && variable.value_from().is_null()
        };
        if !seen.insert(name) && !extends() {
            let field_path = path.child(Container::ENV);
            warnings.push(format!(
                "{}: hides previous definition of {name:?}, which may be dropped when using apply",
                field_path.index(i)
            ));
        }
    }
}

/// Warns about duplicate and overlapping ports.
fn warn_ports(spec: &PodSpec, path: &Path, warnings: &mut Vec<String>) {
    let all: Vec<(PortPath, &ContainerPort)> = all_containers(spec)
        .flat_map(|(list, container_index, container)| {
            let ports = container.ports().iter().enumerate();
            ports.map(move |(index, port)| (PortPath { spec: path, list, container_index, index }, port))
        })
        .collect();

    // Earlier definitions, by container port and protocol.
    let mut by_container_port: HashMap<(i64, &str), HostPorts> = HashMap::new();
    for (i, (field_path, port)) in all.iter().enumerate() {
        let host_port = port.host_port();
        let host_ip = port.host_ip();
        if !host_ip.is_empty() && host_port == 0 {
            warnings.push(format!(
                "{field_path}: hostIP set without hostPort: {{Name:{} HostPort:0 ContainerPort:{} Protocol:{} HostIP:{host_ip}}}",
                port.name(),
                port.container_port(),
                port.protocol(),
            ));
        }

        let others = by_container_port.entry((port.container_port(), port.protocol())).or_default();
        for (earlier, other) in overlapping_ports(others, host_port, host_ip)
            .into_iter()
            .map(|position| &all[position])
        {
            let other_port = other.host_port();
            let other_ip = other.host_ip();
            if warnings.len() >= WARNINGS_MAX {
                return;
            }

            let problem = if host_ip == other_ip && host_port == other_port {
                "duplicate"
            } else if host_port == 0 || other_port == 0 {
                "overlapping"
            } else {
                "dangerously ambiguous"
            };
            warnings.push(format!("{field_path}: {problem} port definition with {earlier}"));
        }
        others.insert(HostPort { port: host_port, ip: host_ip, position: i });
    }

    let mut named: HashMap<&str, &PortPath> = HashMap::new();
    for (field_path, port) in all.iter().filter(|(_, port)| !port.name().is_empty()) {
        let name = port.name();
        match named.get(name) {
            Some(first) => warnings.push(format!(
                "{field_path}: duplicate port name {name:?} with {first}, services and probes that select ports by name will use {first}"
            )),
            None => {
                named.insert(name, field_path);
            }
        }
    }
}

/// The path of a container port, which is formatted only for a warning.
struct PortPath<'a> {
    spec: &'a Path<'a>,
    list: Name,
    container_index: usize,
    index: usize,
}

impl fmt::Display for PortPath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}[{}].ports[{}]", self.spec, self.list, self.container_index, self.index)
    }
}

/// The host's side of a port definition. The order of the fields keeps those with the same port and IP adjacent.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct HostPort<'a> {
    port: i64,
    ip: &'a str,
    /// The index among all ports of the pod.
    position: usize,
}

type HostPorts<'a> = BTreeSet<HostPort<'a>>;

/// Returns the sorted positions of the earlier definitions that overlap with `host_port` and `host_ip`. Port 0 overlaps
/// with every port, and an empty IP with every IP.
fn overlapping_ports<'a>(earlier: &HostPorts<'a>, host_port: i64, host_ip: &'a str) -> Vec<usize> {
    let with = |port: i64, ip: Option<&'a str>| {
        let first = HostPort { port, ip: ip.unwrap_or(""), position: 0 };
        let from = earlier.range(first..);
        from.take_while(move |other| other.port == port && ip.is_none_or(|ip| other.ip == ip))
    };

    let overlaps: Vec<_> = match (host_port, host_ip) {
        (0, _) => earlier.iter().collect(),
        (_, "") => with(0, None).chain(with(host_port, None)).collect(),
        _ => with(0, None)
            .chain(with(host_port, Some("")))
            .chain(with(host_port, Some(host_ip)))
            .collect(),
    };
    let mut positions: Vec<usize> = overlaps.into_iter().map(|other| other.position).collect();
    positions.sort_unstable();
    positions
}

/// Warns about a non-canonical IP address. Upstream: `GetWarningsForIP`.
pub fn ip_warning(value: &str, path: &Path) -> Option<String> {
    Some(format!("{path}: {}", names::ip_warning(value)?))
}

#[cfg(test)]
mod tests;
