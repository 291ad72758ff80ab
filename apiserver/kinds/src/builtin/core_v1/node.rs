//! Defaulting, validation, strategy hooks and table printer for Node.

mod config;

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{Node, Taint};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::names;
use kuorum_schema::patch::gofmt::quote;

use super::node_annotations;
use crate::descriptor::{ResourceDescriptor, SelectableField};
use crate::field::Origin;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::internal;
use crate::metadata::Pass;
use crate::path::Path;
use crate::pod_template::resources;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::{required_one_of, validate_legacy_cidr};

pub const HOOKS: Hooks<Node> = Hooks {
    default: Some(default),
    default_status: Some(default_status),
    prepare_update: Some(prepare_update),
    keeps_status: true,
    prepare_create: Some(|node, _| drop_config_source(node, None)),
    validate_create: Some(|node, context| validate(node, context.features)),
    revalidate: Some(|node, _, context| validate(node, context.features)),
    validate_update: Some(validate_update),
    warnings: Some(warnings),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataUpdate],
    ..Hooks::NONE
};

pub const FIELDS: &[SelectableField] = &[SelectableField {
    name: "spec.unschedulable",
    value: |node| Node::of(node).spec().unschedulable().to_string(),
}];

const INFO: &str = "io.k8s.api.core.v1.NodeSystemInfo";
const STATUS: &str = "io.k8s.api.core.v1.NodeStatus";

const TABLE: TablePrinter<Node> = TablePrinter::new(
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
    |node, now| cells(node, "", now),
);

/// Adds the architecture to the kernel version in tables, in the releases that do.
pub fn adapt(descriptor: &mut ResourceDescriptor, features: Features) {
    if features.has(Change::NODE_ARCHITECTURE_COLUMN) {
        descriptor.hooks.table = Some(TablePrinter::new(TABLE.columns, |node, now| {
            let node = Node::of(node);
            cells(node, node.status().node_info().architecture(), now)
        }));
    }
}

/// Upstream: `printNode`.
fn cells(node: &Node, architecture: &str, now: i64) -> Vec<Value> {
    let info = node.status().node_info();
    let or_unknown = |value: &str| {
        if value.is_empty() {
            "<unknown>".to_owned()
        } else {
            value.to_owned()
        }
    };
    let mut kernel = or_unknown(info.kernel_version());
    if !architecture.is_empty() {
        kernel = format!("{kernel} ({architecture})");
    }

    vec![
        table::name(node),
        format_status(node).into(),
        format_roles(node).into(),
        table::age(node, now),
        info.kubelet_version().into(),
        format_address(node, "InternalIP"),
        format_address(node, "ExternalIP"),
        or_unknown(info.os_image()).into(),
        kernel.into(),
        or_unknown(info.container_runtime_version()).into(),
    ]
}

fn format_status(node: &Node) -> String {
    let ready = node.status().conditions().iter().rfind(|c| c.r#type() == "Ready");
    let mut rendered = match ready.map(|c| c.status()) {
        Some("True") => "Ready",
        Some(_) => "NotReady",
        None => "Unknown",
    }
    .to_owned();
    if node.spec().unschedulable() {
        rendered.push_str(",SchedulingDisabled");
    }
    rendered
}

/// Upstream: `findNodeRoles`.
fn format_roles(node: &Node) -> String {
    let mut roles: Vec<&str> = node
        .metadata()
        .labels()
        .iter()
        .filter_map(|(key, value)| match key.strip_prefix("node-role.kubernetes.io/") {
            Some(role) => Some(role),
            None if key == "kubernetes.io/role" => Some(value),
            None => None,
        })
        .filter(|role| !role.is_empty())
        .collect();

    roles.sort_unstable();
    roles.dedup();
    if roles.is_empty() { "<none>".to_owned() } else { roles.join(",") }
}

fn format_address(node: &Node, kind: &str) -> Value {
    let address = node.status().addresses().iter().find(|a| a.r#type() == kind);
    address.map_or("<none>", |a| a.address()).into()
}

fn default(node: &mut Node) {
    // `podCIDR` mirrors the first of `podCIDRs`. If they differ, `podCIDR` wins, because old clients set only that
    // field.
    match (node.spec().pod_cidr(), node.spec().pod_cidrs().first()) {
        ("", None) => {}
        ("", Some(first)) => {
            let first = Value::from(first);
            node.spec_mut().or_insert().pod_cidr_mut().set(first);
        }
        (single, first) if first != Some(single) => {
            let all = Value::from(vec![single]);
            node.spec_mut().or_insert().pod_cidrs_mut().set(all);
        }
        _ => {}
    }
}

fn default_status(node: &mut Node) {
    if let Some(status) = node.status_mut().existing() {
        resources::round_up(status.capacity_mut().raw());
        resources::round_up(status.allocatable_mut().raw());
        if status.allocatable().is_empty() && !status.capacity().is_empty() {
            let capacity = status.capacity().raw().clone();
            status.allocatable_mut().set(capacity);
        }
    }
}

fn prepare_update(new: &mut Node, old: &Node, context: &Context) {
    if matches!(context.subresource, "" | "status") {
        drop_config_source(new, Some(old));
    }
}

/// Dynamic kubelet configuration can only be removed, not set. Upstream: `dropDisabledFields`.
fn drop_config_source(node: &mut Node, old: Option<&Node>) {
    if !node.spec().config_source().is_null() && old.is_none_or(|old| old.spec().config_source().is_null()) {
        node.spec_mut().or_insert().config_source_mut().remove();
    }
    if !node.status().config().is_null() && old.is_none_or(|old| old.status().config().is_null()) {
        node.status_mut().or_insert().config_mut().remove();
    }
}

/// Warns about removed fields and non-canonical CIDRs.
fn warnings(node: &Node, _: Option<&Node>) -> Vec<String> {
    let mut warnings = Vec::new();
    if !node.spec().config_source().is_null() {
        warnings.push("spec.configSource: the feature is removed".to_owned());
    }
    if !node.spec().external_id().is_empty() {
        warnings.push("spec.externalID: this field is deprecated, and is unused by Kubernetes".to_owned());
    }

    for (i, cidr) in node.spec().pod_cidrs().iter().enumerate() {
        warnings.extend(
            names::cidr_warnings(cidr)
                .into_iter()
                .map(|warning| format!("spec.podCIDRs[{i}]: {warning}")),
        );
    }
    warnings
}

/// Upstream: `ValidateNode`.
fn validate(node: &Node, features: Features) -> Errors {
    let mut errors = Errors::new();
    node_annotations::validate(node, validate_taints, &mut errors);
    validate_spec_taints(node, &mut errors);
    validate_resources(node, &mut errors);
    if let Some(capacity @ ..=0) = node.status().node_info().swap().capacity() {
        errors.push(FieldError::invalid(
            "metadata.nodeSwapStatus.capacity",
            &capacity.into(),
            "must be greater than zero",
        ));
    }

    validate_declared_features(node, &mut errors);
    validate_pod_cidrs(node, features, &mut errors);
    errors
}

/// Requires the kubelet's declared features (`MyFeature`, `MyFeature/part`) to be well-formed, unique and sorted.
fn validate_declared_features(node: &Node, errors: &mut Errors) {
    const NAME_BYTES_MAX: usize = 253;
    const FORMAT: &str = "must start with an UpperCamelCase segment, with subsequent segments separated by '/' (e.g., \
                          MyFeature or MyFeature/mySubFeature), and contain only alphanumeric characters and slashes";

    let list = Path::new("status.declaredFeatures");
    let features = node.status().declared_features();
    let word = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric());

    for (i, name) in features.iter().enumerate() {
        let problem = if name.len() > NAME_BYTES_MAX {
            Some(format!("must be no more than {NAME_BYTES_MAX} characters"))
        } else {
            let is_valid = name.starts_with(|c: char| c.is_ascii_uppercase()) && name.split('/').all(word);
            (!is_valid).then(|| FORMAT.to_owned())
        };
        let detail = problem.map(|problem| format!("invalid feature name {}: {problem}", quote(name)));
        errors.extend(detail.map(|detail| FieldError::invalid(list.index(i), &name.into(), &detail)));

        let Some(next) = features.get(i + 1) else { continue };
        if name == next {
            errors.push(FieldError::duplicate(list.index(i + 1), &next.into()));
        } else if name > next {
            errors.push(FieldError::invalid(list.index(i + 1), &next.into(), "list must be sorted alphabetically"));
        }
    }
}

/// Upstream: `ValidateNodeUpdate`.
fn validate_update(new: &Node, old: &Node, context: &Context) -> Errors {
    let mut errors = Errors::new();
    node_annotations::validate(new, validate_taints, &mut errors);
    validate_resources(new, &mut errors);
    validate_declared_features(new, &mut errors);

    let list = Path::new("status.addresses");
    let mut seen: HashSet<&Value> = HashSet::new();
    for (i, address) in new
        .status()
        .addresses()
        .iter()
        .enumerate()
        .filter(|(_, address)| !seen.insert(address))
    {
        errors.push(FieldError::duplicate_rendered(list.index(i), &internal::render("NodeAddress", address)));
    }

    validate_set_once_fields(new, old, context.features, &mut errors);
    config::validate(new, &mut errors);
    validate_spec_taints(new, &mut errors);
    if new.spec().external_id() != old.spec().external_id() {
        errors.push(FieldError::forbidden("spec.externalID", "may not be updated"));
    }
    errors
}

fn validate_set_once_fields(new: &Node, old: &Node, features: Features, errors: &mut Errors) {
    let after = new.spec().pod_cidrs();
    let before = old.spec().pod_cidrs();
    let cidr_changed =
        || FieldError::forbidden("spec.podCIDRs", "node updates may not change podCIDR except from \"\" to valid");

    let has_one_error = features.has(Change::SINGLE_POD_CIDR_ERROR);
    if has_one_error && !before.is_empty() && after.is_empty() {
        errors.push(FieldError::invalid("spec.podCIDRs", &Value::Null, "field cannot be cleared once set"));
    } else if !before.is_empty() && (after.len() != before.len() || (has_one_error && !after.iter().eq(before))) {
        errors.push(cidr_changed());
    } else {
        errors.extend(
            before
                .iter()
                .zip(after)
                .filter(|(before, after)| before != after)
                .map(|_| cidr_changed()),
        );
    }

    let provider = old.spec().provider_id();
    if !provider.is_empty() && provider != new.spec().provider_id() {
        errors.push(provider_changed(new.spec().provider_id(), features).with_origin(Origin::Change));
    }
}

fn provider_changed(provider: &str, features: Features) -> FieldError {
    const FIELD: &str = "spec.providerID";
    if !features.has(Change::ERRORS_WORDED_AS_TAGS) {
        FieldError::forbidden(FIELD, "node updates may not change providerID except from \"\" to valid")
    } else if provider.is_empty() {
        FieldError::invalid(FIELD, &Value::Null, "field cannot be cleared once set")
    } else {
        FieldError::invalid(FIELD, &Value::Null, "field cannot be modified once set")
    }
}

/// Upstream: `ValidateNodeResources`.
fn validate_resources(node: &Node, errors: &mut Errors) {
    let status = node.status();
    for (path, list) in [("status.capacity", status.capacity()), ("status.allocatable", status.allocatable())] {
        let path = Path::new(path);
        for (name, value) in list.raw().as_object().into_iter().flatten() {
            crate::pod_template::validate::validate_quantity(name, value, &path.child(name), errors);
        }
    }
}

fn validate_spec_taints(node: &Node, errors: &mut Errors) {
    // kube-apiserver reports these errors under `metadata`.
    validate_taints(node.spec().taints(), &Path::new("metadata.taints"), errors);
}

/// Upstream: `validateNodeTaints`.
fn validate_taints(taints: Items<&Taint>, list: &Path, errors: &mut Errors) {
    let mut seen: HashSet<(&str, &str)> = HashSet::new();
    for (i, taint) in taints.iter().enumerate() {
        let path = list.index(i);
        crate::metadata::validate_label_name(taint.key(), &path.child(Taint::KEY), errors);
        let value = taint.value();
        let messages = names::validate_label_value(value);
        if !messages.is_empty() {
            errors.push(FieldError::invalid(path.child(Taint::VALUE), &value.into(), &messages.join(";")));
        }

        required_one_of(taint, Taint::EFFECT, &["NoSchedule", "PreferNoSchedule", "NoExecute"], &path, errors);
        if !seen.insert((taint.key(), taint.effect())) {
            let rendered = internal::render("Taint", taint);
            let detail = "taints must be unique by key and effect pair";
            errors.push(FieldError::duplicate_with_detail(path, &rendered, detail));
        }
    }
}

fn validate_pod_cidrs(node: &Node, features: Features, errors: &mut Errors) {
    let list = Path::new("spec.podCIDRs");
    let cidrs = node.spec().pod_cidrs();
    for (i, text) in cidrs.iter().enumerate() {
        validate_legacy_cidr(list.index(i), text, features, errors);
    }
    if cidrs.len() < 2 {
        return;
    }

    let malformed = cidrs
        .iter()
        .enumerate()
        .find(|(_, cidr)| names::ip::parse_cidr_sloppy(cidr).is_none());
    if let Some((i, text)) = malformed {
        let detail = format!(
            "invalid PodCIDRs. failed to check with dual stack with error:invalid CIDR[{i}]: <nil> (invalid CIDR address: {text})"
        );
        errors.push(FieldError::internal(list, &detail));
    }

    let is_v6 = |i| cidrs.get(i).and_then(names::ip::is_ipv6_cidr);
    if malformed.is_some() || cidrs.len() > 2 || is_v6(0) == is_v6(1) {
        let detail = "may specify no more than one CIDR for each IP family";
        errors.push(FieldError::invalid(list, cidrs.raw(), detail));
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
            crate::hooks::untyped!(HOOKS).apply_defaults(&mut node);
            assert_eq!(
                (node["spec"]["podCIDR"].as_str().unwrap_or_default(), &node["spec"]["podCIDRs"]),
                (single, &all),
                "{spec}"
            );
        }
    }

    #[test]
    fn removed_fields_produce_warnings() {
        let node = json!({"spec": {"externalID": "x", "podCIDRs": ["10.0.0.0/24", "fd00:0::/64"]}});
        let warnings = warnings(Node::of(&node), None);
        assert_eq!(warnings[0], "spec.externalID: this field is deprecated, and is unused by Kubernetes");
        assert!(warnings[1].starts_with("spec.podCIDRs[1]: IPv6 CIDR value"), "{warnings:?}");
        assert_eq!(warnings.len(), 2);
    }

    #[test]
    fn external_id_is_immutable() {
        let node = |id: &str| json!({"spec": {"externalID": id}});
        let errors = validate_update(
            Node::of(&node("a")),
            Node::of(&node("b")),
            &Context { subresource: "status", ..Context::default() },
        );
        assert_eq!(errors.iter().map(|error| error.field.as_str()).collect::<Vec<_>>(), ["spec.externalID"]);
        assert!(validate_update(Node::of(&node("a")), Node::of(&node("a")), &Context::default()).is_empty());
    }

    #[test]
    fn cidrs_are_one_of_each_family() {
        for (cidrs, fields) in [
            (json!(["10.0.0.0/24", "fd00::/64"]), vec![]),
            (json!(["10.0.0.0/24", "10.1.0.0/24"]), vec!["spec.podCIDRs"]),
            (json!(["10.0.0.0/24", "x"]), vec!["spec.podCIDRs[1]", "spec.podCIDRs", "spec.podCIDRs"]),
        ] {
            let mut errors = Errors::new();
            validate_pod_cidrs(Node::of(&json!({"spec": {"podCIDRs": cidrs}})), Features::default(), &mut errors);
            assert_eq!(errors.iter().map(|error| error.field.as_str()).collect::<Vec<_>>(), fields, "{cidrs}");
        }
    }
}
