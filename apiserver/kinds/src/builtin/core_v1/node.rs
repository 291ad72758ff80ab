//! Defaulting, validation, strategy hooks and table printer for Node.

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::names;

use super::node_annotations;
use crate::descriptor::SelectableField;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks, TablePrinter};
use crate::internal;
use crate::metadata::Pass;
use crate::path::Path;
use crate::pod_template::resources;
use crate::table::{self, AGE, NAME};
use crate::validators::{invalid_each, non_negative, required_one_of};
use crate::value::{entries, flag, get, is_set, items, set, text};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    prepare_update: Some(prepare_update),
    keeps_status: true,
    prepare_create: Some(|node, _| drop_config_source(node, None)),
    validate_create: Some(|node, _| validate(node)),
    validate_update: Some(validate_update),
    warnings: Some(warnings),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataUpdate],
    ..Hooks::NONE
};

pub const FIELDS: &[SelectableField] =
    &[SelectableField { name: "spec.unschedulable", value: |node| flag(node, "spec.unschedulable").to_string() }];

const INFO: &str = "io.k8s.api.core.v1.NodeSystemInfo";
const STATUS: &str = "io.k8s.api.core.v1.NodeStatus";

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::column("Status", "string", "The status of the node"),
        table::column("Roles", "string", "The roles of the node"),
        AGE,
        table::field("Version", "string", INFO, "kubeletVersion"),
        table::field("Internal-IP", "string", STATUS, "addresses").wide(),
        table::field("External-IP", "string", STATUS, "addresses").wide(),
        table::field("OS-Image", "string", INFO, "osImage").wide(),
        table::field("Kernel-Version", "string", INFO, "kernelVersion").wide(),
        table::field("Container-Runtime", "string", INFO, "containerRuntimeVersion").wide(),
    ],
    cells,
);

/// Upstream: `printNode`.
fn cells(node: &Value, now: i64) -> Vec<Value> {
    let or_unknown = |value: &str| if value.is_empty() { "<unknown>".to_owned() } else { value.to_owned() };
    let mut kernel = or_unknown(text(node, "status.nodeInfo.kernelVersion"));
    let architecture = text(node, "status.nodeInfo.architecture");
    if is_set(node, "status.nodeInfo.kernelVersion") && !architecture.is_empty() {
        kernel = format!("{kernel} ({architecture})");
    }
    vec![
        table::name(node),
        format_status(node).into(),
        format_roles(node).into(),
        table::age(node, now),
        text(node, "status.nodeInfo.kubeletVersion").into(),
        format_address(node, "InternalIP"),
        format_address(node, "ExternalIP"),
        or_unknown(text(node, "status.nodeInfo.osImage")).into(),
        kernel.into(),
        or_unknown(text(node, "status.nodeInfo.containerRuntimeVersion")).into(),
    ]
}

fn format_status(node: &Value) -> String {
    let ready = items(node, "status.conditions").iter().rfind(|c| text(c, "type") == "Ready");
    let mut rendered = match ready.map(|c| text(c, "status")) {
        Some("True") => "Ready",
        Some(_) => "NotReady",
        None => "Unknown",
    }
    .to_owned();
    if flag(node, "spec.unschedulable") {
        rendered.push_str(",SchedulingDisabled");
    }
    rendered
}

/// Upstream: `findNodeRoles`.
fn format_roles(node: &Value) -> String {
    let mut roles: Vec<&str> = entries(node, "metadata.labels")
        .filter_map(|(key, value)| match key.strip_prefix("node-role.kubernetes.io/") {
            Some(role) => Some(role),
            None if key == "kubernetes.io/role" => value.as_str(),
            None => None,
        })
        .filter(|role| !role.is_empty())
        .collect();
    roles.sort_unstable();
    roles.dedup();
    if roles.is_empty() { "<none>".to_owned() } else { roles.join(",") }
}

fn format_address(node: &Value, kind: &str) -> Value {
    let address = items(node, "status.addresses").iter().find(|a| text(a, "type") == kind);
    table::or_none(address.map_or("", |a| text(a, "address")))
}

fn default(node: &mut Value) {
    // `podCIDR` mirrors the first of `podCIDRs`. If they differ, `podCIDR` wins, because old clients set only that
    // field.
    if let Some(spec) = crate::value::existing(node, "spec") {
        let single = text(spec, "podCIDR").to_owned();
        match items(spec, "podCIDRs").first().cloned() {
            Some(first) if single.is_empty() => set(spec, "podCIDR", first),
            first if !single.is_empty() && first.as_ref() != Some(&Value::from(single.as_str())) => {
                set(spec, "podCIDRs", vec![Value::from(single)]);
            }
            _ => {}
        }
    }
    if let Some(status) = crate::value::existing(node, "status") {
        resources::round_up(crate::value::existing(status, "capacity"));
        resources::round_up(crate::value::existing(status, "allocatable"));
        if !is_set(status, "allocatable") && is_set(status, "capacity") {
            let capacity = get(status, "capacity").clone();
            set(status, "allocatable", capacity);
        }
    }
}

fn prepare_update(new: &mut Value, old: &Value, context: &Context) {
    if matches!(context.subresource, "" | "status") {
        drop_config_source(new, Some(old));
    }
}

/// Dynamic kubelet configuration can only be removed, not set. Upstream: `dropDisabledFields`.
fn drop_config_source(node: &mut Value, old: Option<&Value>) {
    for (part, key) in [("spec", "configSource"), ("status", "config")] {
        if old.is_none_or(|old| !is_set(get(old, part), key))
            && let Some(parent) = crate::value::existing(node, part)
        {
            crate::value::remove(parent, key);
        }
    }
}

/// Warns about removed fields and non-canonical CIDRs.
fn warnings(node: &Value, _: Option<&Value>) -> Vec<String> {
    let mut warnings = Vec::new();
    if !get(node, "spec.configSource").is_null() {
        warnings.push("spec.configSource: the feature is removed".to_owned());
    }
    if is_set(node, "spec.externalID") {
        warnings.push("spec.externalID: this field is deprecated, and is unused by Kubernetes".to_owned());
    }
    for (i, cidr) in items(node, "spec.podCIDRs").iter().filter_map(Value::as_str).enumerate() {
        warnings.extend(names::cidr_warnings(cidr).into_iter().map(|warning| format!("spec.podCIDRs[{i}]: {warning}")));
    }
    warnings
}

/// Upstream: `ValidateNode`.
fn validate(node: &Value) -> Errors {
    let mut errors = Errors::new();
    node_annotations::validate(node, validate_taints, &mut errors);
    validate_spec_taints(node, &mut errors);
    validate_resources(node, &mut errors);
    non_negative(get(node, "status.nodeInfo.swap"), "capacity", &Path::new("metadata.nodeSwapStatus"), &mut errors);
    validate_declared_features(node, &mut errors);
    validate_pod_cidrs(node, &mut errors);
    errors
}

/// Requires the kubelet's declared features (`MyFeature`, `MyFeature/part`) to be well-formed, unique and sorted.
fn validate_declared_features(node: &Value, errors: &mut Errors) {
    const NAME_BYTES_MAX: usize = 253;
    let list = Path::new("status.declaredFeatures");
    let features = items(node, "status.declaredFeatures");
    let word = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric());
    for (i, feature) in features.iter().enumerate() {
        let name = feature.as_str().unwrap_or("");
        let detail = if name.len() > NAME_BYTES_MAX {
            Some(format!("invalid feature name {name:?}: must be no more than {NAME_BYTES_MAX} characters"))
        } else if !name.starts_with(|c: char| c.is_ascii_uppercase()) || !name.split('/').all(word) {
            Some(format!(
                "invalid feature name {name:?}: must start with an UpperCamelCase segment, with subsequent segments separated by '/' (e.g., MyFeature or MyFeature/mySubFeature), and contain only alphanumeric characters and slashes"
            ))
        } else {
            None
        };
        errors.extend(detail.map(|detail| FieldError::invalid(list.index(i), feature, &detail)));
        let Some(next) = features.get(i + 1) else { continue };
        if feature == next {
            errors.push(FieldError::duplicate(list.index(i + 1), next));
        } else if Some(name) > next.as_str() {
            errors.push(FieldError::invalid(list.index(i + 1), next, "list must be sorted alphabetically"));
        }
    }
}

/// Upstream: `ValidateNodeUpdate`.
fn validate_update(new: &Value, old: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    node_annotations::validate(new, validate_taints, &mut errors);
    validate_resources(new, &mut errors);
    validate_declared_features(new, &mut errors);
    let list = Path::new("status.addresses");
    let mut seen: HashSet<&Value> = HashSet::new();
    for (i, address) in items(new, "status.addresses").iter().enumerate().filter(|(_, address)| !seen.insert(*address))
    {
        errors.push(FieldError::duplicate_rendered(list.index(i), &internal::render("NodeAddress", address)));
    }
    validate_set_once_fields(new, old, &mut errors);
    validate_spec_taints(new, &mut errors);
    if text(new, "spec.externalID") != text(old, "spec.externalID") {
        errors.push(FieldError::forbidden("spec.externalID", "may not be updated"));
    }
    errors
}

fn validate_set_once_fields(new: &Value, old: &Value, errors: &mut Errors) {
    let (after, before) = (items(new, "spec.podCIDRs"), items(old, "spec.podCIDRs"));
    let cidr_changed =
        || FieldError::forbidden("spec.podCIDRs", "node updates may not change podCIDR except from \"\" to valid");
    if !before.is_empty() && after.len() != before.len() {
        errors.push(cidr_changed());
    } else {
        errors.extend(before.iter().zip(after).filter(|(before, after)| before != after).map(|_| cidr_changed()));
    }
    let provider = text(old, "spec.providerID");
    if !provider.is_empty() && provider != text(new, "spec.providerID") {
        let detail = "node updates may not change providerID except from \"\" to valid";
        errors.push(FieldError::forbidden("spec.providerID", detail));
    }
}

/// Upstream: `ValidateNodeResources`.
fn validate_resources(node: &Value, errors: &mut Errors) {
    for list in ["capacity", "allocatable"] {
        let path = Path::new("status");
        let path = path.child(list);
        for (name, value) in entries(get(node, "status"), list) {
            crate::pod_template::validate::validate_quantity(name, value, &path.child(name), errors);
        }
    }
}

fn validate_spec_taints(node: &Value, errors: &mut Errors) {
    // kube-apiserver reports these errors under `metadata`.
    validate_taints(items(node, "spec.taints"), &Path::new("metadata.taints"), errors);
}

/// Upstream: `validateNodeTaints`.
fn validate_taints(taints: &[Value], list: &Path, errors: &mut Errors) {
    let mut seen: HashSet<(&str, &str)> = HashSet::new();
    for (i, taint) in taints.iter().enumerate() {
        let path = list.index(i);
        crate::metadata::validate_label_name(text(taint, "key"), &path.child("key"), errors);
        let value = text(taint, "value");
        let messages = names::validate_label_value(value);
        if !messages.is_empty() {
            errors.push(FieldError::invalid(path.child("value"), &value.into(), &messages.join(";")));
        }
        required_one_of(taint, "effect", &["NoSchedule", "PreferNoSchedule", "NoExecute"], &path, errors);
        if !seen.insert((text(taint, "key"), text(taint, "effect"))) {
            let rendered = internal::render("Taint", taint);
            let detail = "taints must be unique by key and effect pair";
            errors.push(FieldError::duplicate_with_detail(path, &rendered, detail));
        }
    }
}

fn validate_pod_cidrs(node: &Value, errors: &mut Errors) {
    let list = Path::new("spec.podCIDRs");
    let cidrs = items(node, "spec.podCIDRs");
    for (i, cidr) in cidrs.iter().enumerate() {
        let text = cidr.as_str().unwrap_or("");
        invalid_each(list.index(i), text, names::validate_cidr_strict(text), errors);
    }
    if cidrs.len() < 2 {
        return;
    }
    let malformed = cidrs.iter().position(|cidr| cidr.as_str().and_then(names::ip::parse_cidr_sloppy).is_none());
    if let Some(i) = malformed {
        let text = cidrs[i].as_str().unwrap_or("");
        let detail = format!(
            "invalid PodCIDRs. failed to check with dual stack with error:invalid CIDR[{i}]: <nil> (invalid CIDR address: {text})"
        );
        errors.push(FieldError::internal(list, &detail));
    }
    let is_v6 = |cidr: &Value| cidr.as_str().is_some_and(|c| c.contains(':'));
    if malformed.is_some() || cidrs.len() > 2 || is_v6(&cidrs[0]) == is_v6(&cidrs[1]) {
        let detail = "may specify no more than one CIDR for each IP family";
        errors.push(FieldError::invalid(list, get(node, "spec.podCIDRs"), detail));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn pod_cidr_mirrors_the_first_of_pod_cidrs() {
        for (spec, single, all) in [
            (json!({"podCIDR": "a"}), "a", json!(["a"])),
            (json!({"podCIDRs": ["a", "b"]}), "a", json!(["a", "b"])),
            (json!({"podCIDR": "a", "podCIDRs": ["a", "b"]}), "a", json!(["a", "b"])),
            (json!({"podCIDR": "c", "podCIDRs": ["a", "b"]}), "c", json!(["c"])),
        ] {
            let mut node = json!({"spec": spec});
            default(&mut node);
            assert_eq!((text(&node, "spec.podCIDR"), get(&node, "spec.podCIDRs")), (single, &all), "{spec}");
        }
    }

    #[test]
    fn removed_fields_produce_warnings() {
        let node = json!({"spec": {"externalID": "x", "podCIDRs": ["10.0.0.0/24", "fd00:0::/64"]}});
        let warnings = warnings(&node, None);
        assert_eq!(warnings[0], "spec.externalID: this field is deprecated, and is unused by Kubernetes");
        assert!(warnings[1].starts_with("spec.podCIDRs[1]: IPv6 CIDR value"), "{warnings:?}");
        assert_eq!(warnings.len(), 2);
    }

    #[test]
    fn external_id_is_immutable() {
        let node = |id: &str| json!({"spec": {"externalID": id}});
        let errors = validate_update(&node("a"), &node("b"), &Context { subresource: "status", ..Context::default() });
        assert_eq!(errors.iter().map(|error| error.field.as_str()).collect::<Vec<_>>(), ["spec.externalID"]);
        assert!(validate_update(&node("a"), &node("a"), &Context::default()).is_empty());
    }

    #[test]
    fn cidrs_are_one_of_each_family() {
        for (cidrs, fields) in [
            (json!(["10.0.0.0/24", "fd00::/64"]), vec![]),
            (json!(["10.0.0.0/24", "10.1.0.0/24"]), vec!["spec.podCIDRs"]),
            (json!(["10.0.0.0/24", "x"]), vec!["spec.podCIDRs[1]", "spec.podCIDRs", "spec.podCIDRs"]),
        ] {
            let mut errors = Errors::new();
            validate_pod_cidrs(&json!({"spec": {"podCIDRs": cidrs}}), &mut errors);
            assert_eq!(errors.iter().map(|error| error.field.as_str()).collect::<Vec<_>>(), fields, "{cidrs}");
        }
    }
}
