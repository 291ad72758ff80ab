//! Warnings about pod specs that are valid but deprecated, ineffective or misleading. Upstream:
//! `pkg/api/pod/warnings.go`.

mod volumes;

use std::collections::{BTreeSet, HashMap, HashSet};

use kuorum_schema::Value;
use kuorum_schema::names;

use super::defaults::CONTAINER_LISTS;
use super::resources::quantity;
use super::{APP_ARMOR_ANNOTATION, SECCOMP_CONTAINER, SECCOMP_POD};
use crate::builtin::core_v1::node_labels;
use crate::path::Path;
use crate::value::{get, int, is_set, items, text};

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
pub fn for_pod(pod: &Value) -> Vec<String> {
    let paths =
        PodPaths { spec: Path::new("spec"), annotations: Path::new("metadata.annotations"), in_template: false };
    spec_and_metadata_warnings(get(pod, "metadata"), get(pod, "spec"), &paths)
}

/// Upstream: `GetWarningsForPodTemplate`.
pub fn for_template(template: &Value, path: &Path) -> Vec<String> {
    let paths =
        PodPaths { spec: path.child("spec"), annotations: path.child("metadata.annotations"), in_template: true };
    spec_and_metadata_warnings(get(template, "metadata"), get(template, "spec"), &paths)
}

/// Warns if an object's name is not a DNS label. `use_of_name` says where its pods use the name.
pub fn for_name(object: &Value, use_of_name: &str) -> Option<String> {
    let messages = names::validate_dns1123_label(text(object, "metadata.name"));
    if messages.is_empty() {
        return None;
    }
    Some(format!(
        "metadata.name: this is used in {use_of_name}, which can result in surprising behavior; a DNS label is recommended: [{}]",
        messages.join(" ")
    ))
}

/// Upstream: `warningsForPodSpecAndMeta`.
fn spec_and_metadata_warnings(meta: &Value, spec: &Value, paths: &PodPaths) -> Vec<String> {
    let mut warnings = Vec::new();
    let path = &paths.spec;
    warn_deprecated_labels(spec, path, &mut warnings);
    warn_spread_constraints(spec, path, &mut warnings);
    let annotation = |key: &str| get(meta, "annotations").get(key);
    for (key, message) in REMOVED_ANNOTATIONS {
        if annotation(key).is_some() {
            warnings.push(format!("{}: {message}", paths.annotations.key(key)));
        }
    }
    volumes::warnings(items(spec, "volumes"), &path.child("volumes"), &mut warnings);
    warn_duplicates(items(spec, "hostAliases"), "ip", &path.child("hostAliases"), &mut warnings);
    let secrets = path.child("imagePullSecrets");
    warn_duplicates(items(spec, "imagePullSecrets"), "name", &secrets, &mut warnings);
    for (i, _) in items(spec, "imagePullSecrets").iter().enumerate().filter(|(_, s)| text(s, "name").is_empty()) {
        warnings.push(format!("{}.name: invalid empty name \"\"", secrets.index(i)));
    }
    warn_fractional_bytes(get(spec, "overhead"), "memory", &path.child("overhead"), &mut warnings);
    warn_fractional_bytes(get(spec, "overhead"), "ephemeral-storage", &path.child("overhead"), &mut warnings);
    let old_seccomp = |key: &str, warnings: &mut Vec<String>| {
        if annotation(key).is_some() {
            let field_path = paths.annotations.key(key);
            warnings.push(format!("{field_path}: non-functional in v1.27+; use the \"seccompProfile\" field instead"));
        }
    };
    if !get(spec, "securityContext.seccompProfile").is_object() {
        old_seccomp(SECCOMP_POD, &mut warnings);
    }
    for list in CONTAINER_LISTS {
        let containers = path.child(list);
        for (i, container) in items(spec, list).iter().enumerate() {
            if !get(container, "securityContext.seccompProfile").is_object() {
                old_seccomp(&format!("{SECCOMP_CONTAINER}{}", text(container, "name")), &mut warnings);
            }
            if paths.in_template {
                warn_app_armor(container, meta, spec, &paths.annotations, &mut warnings);
            }
            self::warn_container(container, &containers.index(i), &mut warnings);
        }
    }
    warn_ports(spec, path, &mut warnings);
    if int(spec, "terminationGracePeriodSeconds").is_some_and(|seconds| seconds < 0) {
        let field_path = path.child("terminationGracePeriodSeconds");
        warnings.push(format!("{field_path}: must be >= 0; negative values are invalid and will be treated as 1"));
    }
    warn_affinity(get(spec, "affinity"), &path.child("affinity"), &mut warnings);
    for (i, server) in items(spec, "dnsConfig.nameservers").iter().enumerate() {
        let servers = path.child("dnsConfig.nameservers");
        warnings.extend(ip_warning(server.as_str().unwrap_or(""), &servers.index(i)));
    }
    for (i, alias) in items(spec, "hostAliases").iter().enumerate() {
        let aliases = path.child("hostAliases");
        warnings.extend(ip_warning(text(alias, "ip"), &aliases.index(i).child("ip")));
    }
    warnings
}

/// Warns about deprecated node labels in node selectors and affinity.
fn warn_deprecated_labels(spec: &Value, path: &Path, warnings: &mut Vec<String>) {
    let selector = path.child("nodeSelector");
    for (key, _) in crate::value::entries(spec, "nodeSelector") {
        if let Some(message) = node_labels::deprecation_message(key) {
            warnings.push(format!("{}: {message}", selector.key(key)));
        }
    }
    let required = path.child("affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms");
    let terms = items(spec, "affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms");
    for (i, term) in terms.iter().enumerate() {
        node_labels::term_warnings(term, false, &required.index(i), warnings);
    }
    let preferred = path.child("affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution");
    let terms = items(spec, "affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution");
    for (i, term) in terms.iter().enumerate() {
        let field_path = preferred.index(i);
        node_labels::term_warnings(get(term, "preference"), true, &field_path.child("preference"), warnings);
    }
}

fn warn_spread_constraints(spec: &Value, path: &Path, warnings: &mut Vec<String>) {
    let list = path.child("topologySpreadConstraints");
    for (i, constraint) in items(spec, "topologySpreadConstraints").iter().enumerate() {
        let field_path = list.index(i);
        let key = text(constraint, "topologyKey");
        if let Some(message) = node_labels::deprecation_message(key) {
            warnings.push(format!("{}: {key} is {message}", field_path.child("topologyKey")));
        }
        if get(constraint, "labelSelector").is_null() {
            warnings.push(format!("{}: {NO_SELECTOR}", field_path.child("labelSelector")));
        }
    }
}

fn warn_affinity(affinity: &Value, path: &Path, warnings: &mut Vec<String>) {
    for kind in ["podAffinity", "podAntiAffinity"] {
        for (list, term) in [
            ("requiredDuringSchedulingIgnoredDuringExecution", ""),
            ("preferredDuringSchedulingIgnoredDuringExecution", "podAffinityTerm."),
        ] {
            for (i, entry) in items(get(affinity, kind), list).iter().enumerate() {
                let selector = format!("{term}labelSelector");
                if get(entry, &selector).is_null() {
                    warnings.push(format!("{path}.{kind}.{list}[{i}].{selector}: {NO_SELECTOR}"));
                }
            }
        }
    }
}

/// Warns about list items with a duplicate `key`.
fn warn_duplicates(list: &[Value], key: &str, path: &Path, warnings: &mut Vec<String>) {
    let mut seen: HashSet<&str> = HashSet::new();
    for (i, item) in list.iter().enumerate() {
        let name = text(item, key);
        if !seen.insert(name) {
            warnings.push(format!("{}: duplicate {key} {name:?}", path.index(i).child(key)));
        }
    }
}

/// Warns about a fractional number of bytes.
pub fn warn_fractional_bytes(list: &Value, name: &str, path: &Path, warnings: &mut Vec<String>) {
    if let Some(size) = list.get(name).and_then(quantity)
        && size.milli_value() % 1000 != 0
    {
        let rendered = size.to_string();
        warnings.push(format!("{}: fractional byte value {rendered:?} is invalid, must be an integer", path.key(name)));
    }
}

/// Warns about a template's AppArmor annotation that has no equivalent field. Pods are warned earlier, before the
/// annotation is converted.
fn warn_app_armor(container: &Value, meta: &Value, spec: &Value, annotations: &Path, warnings: &mut Vec<String>) {
    let key = format!("{APP_ARMOR_ANNOTATION}{}", text(container, "name"));
    let Some(annotation) = get(meta, "annotations").get(&key).and_then(Value::as_str) else { return };
    let has_field = get(container, "securityContext.appArmorProfile").is_object();
    let as_pod = super::app_armor_profile(annotation).as_ref() == Some(get(spec, "securityContext.appArmorProfile"));
    if !has_field && !as_pod {
        warnings.push(app_armor_annotation_warning(annotations, &key));
    }
}

/// Returns the deprecation warning for the AppArmor annotation `key`.
pub fn app_armor_annotation_warning(annotations: &Path, key: &str) -> String {
    format!("{}: deprecated since v1.30; use the \"appArmorProfile\" field instead", annotations.key(key))
}

fn warn_container(container: &Value, path: &Path, warnings: &mut Vec<String>) {
    for name in ["memory", "ephemeral-storage"] {
        for list in ["limits", "requests"] {
            let field_path = path.child("resources");
            warn_fractional_bytes(get(get(container, "resources"), list), name, &field_path.child(list), warnings);
        }
    }
    let mut seen: HashSet<&str> = HashSet::new();
    for (i, variable) in items(container, "env").iter().enumerate() {
        let name = text(variable, "name");
        let reference = format!("$({name})");
        // A value such as `$(A) more` deliberately extends the earlier definition of `A`.
        let extends = text(variable, "value").contains(&reference)
            && text(variable, "value") != reference
            && get(variable, "valueFrom").is_null();
        if !seen.insert(name) && !extends {
            let field_path = path.child("env");
            warnings.push(format!(
                "{}: hides previous definition of {name:?}, which may be dropped when using apply",
                field_path.index(i)
            ));
        }
    }
}

/// Warns about duplicate and overlapping ports.
fn warn_ports(spec: &Value, path: &Path, warnings: &mut Vec<String>) {
    let all: Vec<(String, &Value)> = CONTAINER_LISTS
        .into_iter()
        .flat_map(|list| items(spec, list).iter().enumerate().map(move |(i, container)| (list, i, container)))
        .flat_map(|(list, i, container)| {
            let ports = items(container, "ports").iter().enumerate();
            ports.map(move |(j, port)| (format!("{path}.{list}[{i}].ports[{j}]"), port))
        })
        .collect();
    let number = |port: &Value, key: &str| int(port, key).unwrap_or(0);
    // Earlier definitions, by container port and protocol.
    let mut by_container_port: HashMap<(i64, &str), HostPorts> = HashMap::new();
    for (i, (field_path, port)) in all.iter().enumerate() {
        let (host_port, host_ip) = (number(port, "hostPort"), text(port, "hostIP"));
        if !host_ip.is_empty() && host_port == 0 {
            warnings.push(format!(
                "{field_path}: hostIP set without hostPort: {{Name:{} HostPort:0 ContainerPort:{} Protocol:{} HostIP:{host_ip}}}",
                text(port, "name"),
                number(port, "containerPort"),
                text(port, "protocol"),
            ));
        }
        let others = by_container_port.entry((number(port, "containerPort"), text(port, "protocol"))).or_default();
        for (earlier, other) in overlapping_ports(others, host_port, host_ip).into_iter().map(|position| &all[position])
        {
            let (other_port, other_ip) = (number(other, "hostPort"), text(other, "hostIP"));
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
        others.insert((host_port, host_ip, i));
    }
    let mut named: HashMap<&str, &str> = HashMap::new();
    for (field_path, port) in all.iter().filter(|(_, port)| is_set(port, "name")) {
        let name = text(port, "name");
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

/// Port definitions as their host port, host IP and position in the pod.
type HostPorts<'a> = BTreeSet<(i64, &'a str, usize)>;

/// Returns the sorted positions of the earlier definitions that overlap with `host_port` and `host_ip`. Port 0 overlaps
/// with every port, and an empty IP with every IP.
fn overlapping_ports<'a>(earlier: &HostPorts<'a>, host_port: i64, host_ip: &'a str) -> Vec<usize> {
    let with = |port: i64, ip: Option<&'a str>| {
        let from = earlier.range((port, ip.unwrap_or(""), 0)..);
        from.take_while(move |other| other.0 == port && ip.is_none_or(|ip| other.1 == ip))
    };
    let overlaps: Vec<_> = match (host_port, host_ip) {
        (0, _) => earlier.iter().collect(),
        (_, "") => with(0, None).chain(with(host_port, None)).collect(),
        _ => with(0, None).chain(with(host_port, Some(""))).chain(with(host_port, Some(host_ip))).collect(),
    };
    let mut positions: Vec<usize> = overlaps.into_iter().map(|other| other.2).collect();
    positions.sort_unstable();
    positions
}

/// Warns about a non-canonical IP address. Upstream: `GetWarningsForIP`.
pub fn ip_warning(value: &str, path: &Path) -> Option<String> {
    Some(format!("{path}: {}", names::ip_warning(value)?))
}

#[cfg(test)]
mod tests;
