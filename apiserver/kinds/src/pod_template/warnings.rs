//! Warnings about pod specs, in Pods and in templates: what is legal and does nothing, or not what it seems to.

mod volumes;

use std::collections::{BTreeSet, HashMap, HashSet};

use kuorum_schema::names;
use serde_json::Value;

use super::APP_ARMOR_ANNOTATION;
use super::defaults::CONTAINER_LISTS;
use super::resources::quantity;
use crate::builtin::core_v1::node_labels;
use crate::path::Path;
use crate::value::{get, int, is_set, items, text};

/// Annotations of old that nobody reads any more, and what to use instead.
const GONE_ANNOTATIONS: [(&str, &str); 3] = [
    (
        "scheduler.alpha.kubernetes.io/critical-pod",
        "non-functional in v1.16+; use the \"priorityClassName\" field instead",
    ),
    ("security.alpha.kubernetes.io/sysctls", "non-functional in v1.11+; use the \"sysctls\" field instead"),
    ("security.alpha.kubernetes.io/unsafe-sysctls", "non-functional in v1.11+; use the \"sysctls\" field instead"),
];
const SECCOMP_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
const SECCOMP_CONTAINER: &str = "container.seccomp.security.alpha.kubernetes.io/";
/// Where each thing can get into the way of all others, no more is said than this: headers have no room for it.
const WARNINGS_MAX: usize = 1000;
const NO_SELECTOR: &str = "a null labelSelector results in matching no pod";

/// Where a spec and its metadata stand in the object.
struct Place<'a> {
    spec: Path<'a>,
    annotations: Path<'a>,
    in_template: bool,
}

/// Warnings about a Pod.
pub fn pod(pod: &Value) -> Vec<String> {
    let place = Place { spec: Path::new("spec"), annotations: Path::new("metadata.annotations"), in_template: false };
    all(get(pod, "metadata"), get(pod, "spec"), &place)
}

/// Warnings about the pod template at `path`.
pub fn template(template: &Value, path: &Path) -> Vec<String> {
    let place = Place { spec: path.child("spec"), annotations: path.child("metadata.annotations"), in_template: true };
    all(get(template, "metadata"), get(template, "spec"), &place)
}

/// The warning about an object whose pods are named after it, in which `use_of_name` tells where its name shows up.
pub fn name(object: &Value, use_of_name: &str) -> Option<String> {
    let complaints = names::dns1123_label(text(object, "metadata.name"));
    if complaints.is_empty() {
        return None;
    }
    Some(format!(
        "metadata.name: this is used in {use_of_name}, which can result in surprising behavior; a DNS label is recommended: [{}]",
        complaints.join(" ")
    ))
}

fn all(meta: &Value, spec: &Value, place: &Place) -> Vec<String> {
    let mut warnings = Vec::new();
    let path = &place.spec;
    renamed_labels(spec, path, &mut warnings);
    spread(spec, path, &mut warnings);
    let annotation = |key: &str| get(meta, "annotations").get(key);
    for (key, message) in GONE_ANNOTATIONS {
        if annotation(key).is_some() {
            warnings.push(format!("{}: {message}", place.annotations.key(key)));
        }
    }
    volumes::warnings(items(spec, "volumes"), &path.child("volumes"), &mut warnings);
    repeated(items(spec, "hostAliases"), "ip", &path.child("hostAliases"), &mut warnings);
    let secrets = path.child("imagePullSecrets");
    repeated(items(spec, "imagePullSecrets"), "name", &secrets, &mut warnings);
    for (i, _) in items(spec, "imagePullSecrets").iter().enumerate().filter(|(_, s)| text(s, "name").is_empty()) {
        warnings.push(format!("{}.name: invalid empty name \"\"", secrets.index(i)));
    }
    fractional(get(spec, "overhead"), "memory", &path.child("overhead"), &mut warnings);
    fractional(get(spec, "overhead"), "ephemeral-storage", &path.child("overhead"), &mut warnings);
    let old_seccomp = |key: &str, warnings: &mut Vec<String>| {
        if annotation(key).is_some() {
            let at = place.annotations.key(key);
            warnings.push(format!("{at}: non-functional in v1.27+; use the \"seccompProfile\" field instead"));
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
            if place.in_template {
                app_armor(container, meta, spec, &place.annotations, &mut warnings);
            }
            self::container(container, &containers.index(i), &mut warnings);
        }
    }
    ports(spec, path, &mut warnings);
    if int(spec, "terminationGracePeriodSeconds").is_some_and(|seconds| seconds < 0) {
        let at = path.child("terminationGracePeriodSeconds");
        warnings.push(format!("{at}: must be >= 0; negative values are invalid and will be treated as 1"));
    }
    affinity(get(spec, "affinity"), &path.child("affinity"), &mut warnings);
    for (i, server) in items(spec, "dnsConfig.nameservers").iter().enumerate() {
        let servers = path.child("dnsConfig.nameservers");
        warnings.extend(address(server.as_str().unwrap_or(""), &servers.index(i)));
    }
    for (i, alias) in items(spec, "hostAliases").iter().enumerate() {
        let aliases = path.child("hostAliases");
        warnings.extend(address(text(alias, "ip"), &aliases.index(i).child("ip")));
    }
    warnings
}

/// Old names of nodes' labels, in what selects nodes.
fn renamed_labels(spec: &Value, path: &Path, warnings: &mut Vec<String>) {
    let selector = path.child("nodeSelector");
    for (key, _) in crate::value::entries(spec, "nodeSelector") {
        if let Some(message) = node_labels::deprecation(key) {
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
        let at = preferred.index(i);
        node_labels::term_warnings(get(term, "preference"), true, &at.child("preference"), warnings);
    }
}

fn spread(spec: &Value, path: &Path, warnings: &mut Vec<String>) {
    let list = path.child("topologySpreadConstraints");
    for (i, constraint) in items(spec, "topologySpreadConstraints").iter().enumerate() {
        let at = list.index(i);
        let key = text(constraint, "topologyKey");
        if let Some(message) = node_labels::deprecation(key) {
            warnings.push(format!("{}: {key} is {message}", at.child("topologyKey")));
        }
        if get(constraint, "labelSelector").is_null() {
            warnings.push(format!("{}: {NO_SELECTOR}", at.child("labelSelector")));
        }
    }
}

fn affinity(affinity: &Value, path: &Path, warnings: &mut Vec<String>) {
    for kind in ["podAffinity", "podAntiAffinity"] {
        for (list, term) in [
            ("requiredDuringSchedulingIgnoredDuringExecution", ""),
            ("preferredDuringSchedulingIgnoredDuringExecution", "podAffinityTerm."),
        ] {
            for (i, found) in items(get(affinity, kind), list).iter().enumerate() {
                let selector = format!("{term}labelSelector");
                if get(found, &selector).is_null() {
                    warnings.push(format!("{path}.{kind}.{list}[{i}].{selector}: {NO_SELECTOR}"));
                }
            }
        }
    }
}

/// Items of a list that name the same thing again.
fn repeated(list: &[Value], key: &str, path: &Path, warnings: &mut Vec<String>) {
    let mut seen: HashSet<&str> = HashSet::new();
    for (i, item) in list.iter().enumerate() {
        let name = text(item, key);
        if !seen.insert(name) {
            warnings.push(format!("{}: duplicate {key} {name:?}", path.index(i).child(key)));
        }
    }
}

/// Part of a byte.
pub fn fractional(list: &Value, name: &str, path: &Path, warnings: &mut Vec<String>) {
    if let Some(amount) = list.get(name).and_then(quantity)
        && amount.milli_value() % 1000 != 0
    {
        let shown = amount.to_string();
        warnings.push(format!("{}: fractional byte value {shown:?} is invalid, must be an integer", path.key(name)));
    }
}

/// An AppArmor profile in an annotation, where no field says the same. Pods get the field from the annotation, and are
/// warned before that.
fn app_armor(container: &Value, meta: &Value, spec: &Value, annotations: &Path, warnings: &mut Vec<String>) {
    let key = format!("{APP_ARMOR_ANNOTATION}{}", text(container, "name"));
    let Some(annotation) = get(meta, "annotations").get(&key).and_then(Value::as_str) else { return };
    let has_field = get(container, "securityContext.appArmorProfile").is_object();
    let as_pod = super::app_armor_profile(annotation).as_ref() == Some(get(spec, "securityContext.appArmorProfile"));
    if !has_field && !as_pod {
        warnings.push(app_armor_annotation(annotations, &key));
    }
}

/// The warning about an AppArmor profile in annotation `key`.
pub fn app_armor_annotation(annotations: &Path, key: &str) -> String {
    format!("{}: deprecated since v1.30; use the \"appArmorProfile\" field instead", annotations.key(key))
}

fn container(container: &Value, path: &Path, warnings: &mut Vec<String>) {
    for name in ["memory", "ephemeral-storage"] {
        for list in ["limits", "requests"] {
            let at = path.child("resources");
            fractional(get(get(container, "resources"), list), name, &at.child(list), warnings);
        }
    }
    let mut seen: HashSet<&str> = HashSet::new();
    for (i, variable) in items(container, "env").iter().enumerate() {
        let name = text(variable, "name");
        let reference = format!("$({name})");
        // `A=$(A) more` refers to the earlier one on purpose.
        let extends = text(variable, "value").contains(&reference)
            && text(variable, "value") != reference
            && get(variable, "valueFrom").is_null();
        if !seen.insert(name) && !extends {
            let at = path.child("env");
            warnings.push(format!(
                "{}: hides previous definition of {name:?}, which may be dropped when using apply",
                at.index(i)
            ));
        }
    }
}

/// Ports that are given twice, or that get into each other's way.
fn ports(spec: &Value, path: &Path, warnings: &mut Vec<String>) {
    let all: Vec<(String, &Value)> = CONTAINER_LISTS
        .into_iter()
        .flat_map(|list| items(spec, list).iter().enumerate().map(move |(i, container)| (list, i, container)))
        .flat_map(|(list, i, container)| {
            let ports = items(container, "ports").iter().enumerate();
            ports.map(move |(j, port)| (format!("{path}.{list}[{i}].ports[{j}]"), port))
        })
        .collect();
    let number = |port: &Value, key: &str| int(port, key).unwrap_or(0);
    // Those before, by port and protocol.
    let mut alike: HashMap<(i64, &str), HostPorts> = HashMap::new();
    for (i, (at, port)) in all.iter().enumerate() {
        let (host_port, host_ip) = (number(port, "hostPort"), text(port, "hostIP"));
        if !host_ip.is_empty() && host_port == 0 {
            warnings.push(format!(
                "{at}: hostIP set without hostPort: {{Name:{} HostPort:0 ContainerPort:{} Protocol:{} HostIP:{host_ip}}}",
                text(port, "name"),
                number(port, "containerPort"),
                text(port, "protocol"),
            ));
        }
        let others = alike.entry((number(port, "containerPort"), text(port, "protocol"))).or_default();
        for (earlier, other) in overlapping(others, host_port, host_ip).into_iter().map(|at| &all[at]) {
            let (other_port, other_ip) = (number(other, "hostPort"), text(other, "hostIP"));
            if warnings.len() >= WARNINGS_MAX {
                return;
            }
            let what = if host_ip == other_ip && host_port == other_port {
                "duplicate"
            } else if host_port == 0 || other_port == 0 {
                "overlapping"
            } else {
                "dangerously ambiguous"
            };
            warnings.push(format!("{at}: {what} port definition with {earlier}"));
        }
        others.insert((host_port, host_ip, i));
    }
    let mut named: HashMap<&str, &str> = HashMap::new();
    for (at, port) in all.iter().filter(|(_, port)| is_set(port, "name")) {
        let name = text(port, "name");
        match named.get(name) {
            Some(first) => warnings.push(format!(
                "{at}: duplicate port name {name:?} with {first}, services and probes that select ports by name will use {first}"
            )),
            None => {
                named.insert(name, at);
            }
        }
    }
}

/// Port definitions as their host port, host IP and position in the pod.
type HostPorts<'a> = BTreeSet<(i64, &'a str, usize)>;

/// The positions of the definitions that overlap with one of `host_port` and `host_ip`, in order. A port of 0 overlaps
/// with every port, and an empty IP with every IP.
fn overlapping<'a>(earlier: &HostPorts<'a>, host_port: i64, host_ip: &'a str) -> Vec<usize> {
    let with = |port: i64, ip: Option<&'a str>| {
        let from = earlier.range((port, ip.unwrap_or(""), 0)..);
        from.take_while(move |other| other.0 == port && ip.is_none_or(|ip| other.1 == ip))
    };
    let found: Vec<_> = match (host_port, host_ip) {
        (0, _) => earlier.iter().collect(),
        (_, "") => with(0, None).chain(with(host_port, None)).collect(),
        _ => with(0, None).chain(with(host_port, Some(""))).chain(with(host_port, Some(host_ip))).collect(),
    };
    let mut positions: Vec<usize> = found.into_iter().map(|other| other.2).collect();
    positions.sort_unstable();
    positions
}

/// An address in another form than everybody writes it.
pub fn address(value: &str, path: &Path) -> Option<String> {
    Some(format!("{path}: {}", names::ip_warning(value)?))
}

#[cfg(test)]
mod tests;
