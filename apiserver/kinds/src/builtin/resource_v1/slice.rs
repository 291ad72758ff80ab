//! Validation, strategy hooks and table printer for ResourceSlice.

use kuorum_schema::Value;
use kuorum_schema::names::validate_dns1123_subdomain;

use super::{devices, names};
use crate::descriptor::SelectableField;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks, TablePrinter};
use crate::path::Path;
use crate::table::{self, AGE, NAME};
use crate::validators::{invalid_each, validate_immutable};
use crate::value::{equal, existing, get, int, items, items_mut, remove, set_default_text, text};

pub const HOOKS: Hooks = Hooks {
    prepare_create: Some(prepare),
    prepare_update: Some(|new, _, context| prepare(new, context)),
    validate_create: Some(|slice, _| validate(slice, None)),
    validate_update: Some(|new, old, _| validate(new, Some(old))),
    warnings: Some(|slice, _| warnings(slice)),
    table: Some(TABLE),
    ..Hooks::NONE
};

pub const FIELDS: &[SelectableField] = &[
    SelectableField { name: "spec.nodeName", value: |slice| text(slice, "spec.nodeName").to_owned() },
    SelectableField { name: "spec.driver", value: |slice| text(slice, "spec.driver").to_owned() },
];

const SPEC: &str = "io.k8s.api.resource.v1.ResourceSliceSpec";

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::field("Node", "string", SPEC, "nodeName"),
        table::field("Driver", "string", SPEC, "driver"),
        table::field("Pool", "string", "io.k8s.api.resource.v1.ResourcePool", "name"),
        AGE,
    ],
    |slice, now| {
        vec![
            table::name(slice),
            text(slice, "spec.nodeName").into(),
            text(slice, "spec.driver").into(),
            text(slice, "spec.pool.name").into(),
            table::age(slice, now),
        ]
    },
);

/// Warns about uppercase driver names, because they are compared case-sensitively.
fn warnings(slice: &Value) -> Vec<String> {
    let driver = text(slice, "spec.driver");
    let mixed = driver.to_lowercase() != driver;
    let warning = || format!("spec.driver: driver names should be lowercase; {driver:?} contains uppercase characters");
    mixed.then(warning).into_iter().collect()
}

/// Sets `timeAdded` on taints and drops fields whose feature gates are off.
fn prepare(slice: &mut Value, context: &Context) {
    let Some(spec) = existing(slice, "spec") else { return };
    for device in items_mut(spec, "devices") {
        for taint in items_mut(device, "taints") {
            set_default_text(taint, "timeAdded", context.now);
        }
        remove(device, "nodeAllocatableResourceMappings");
        let attributes = existing(device, "attributes").and_then(Value::as_object_mut);
        for attribute in attributes.into_iter().flat_map(|map| map.values_mut()) {
            for list in ["ints", "bools", "strings", "versions"] {
                remove(attribute, list);
            }
        }
    }
}

const ONE_OF: &str = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";

/// Validates a new slice, or an update of `old`. Upstream: `validateResourceSliceSpec`.
fn validate(slice: &Value, old: Option<&Value>) -> Errors {
    let mut errors = Errors::new();
    let (spec, path) = (get(slice, "spec"), Path::new("spec"));
    names::validate_driver_name(text(spec, "driver"), &path.child("driver"), &mut errors);
    let (pool, field_path) = (get(spec, "pool"), path.child("pool"));
    names::validate_pool_name(text(pool, "name"), &field_path.child("name"), &mut errors);
    let count = |key: &str| int(pool, key).unwrap_or(0);
    if count("resourceSliceCount") <= 0 {
        let rendered = count("resourceSliceCount").into();
        errors.push(FieldError::invalid(
            field_path.child("resourceSliceCount"),
            &rendered,
            "must be greater than zero",
        ));
    }
    if count("generation") < 0 {
        let detail = "must be greater than or equal to zero";
        errors.push(FieldError::invalid(field_path.child("generation"), &count("generation").into(), detail));
    }
    if let Some(old) = old {
        for key in ["pool.name", "driver", "nodeName"] {
            validate_immutable(get(spec, key), get(get(old, "spec"), key), path.child(key), &mut errors);
        }
    }
    validate_node_selection(spec, &path, &mut errors);
    let (listed, counters) = (items(spec, "devices"), items(spec, "sharedCounters"));
    if !listed.is_empty() && !counters.is_empty() {
        let detail = "only one of `sharedCounters` or `devices` is allowed";
        errors.push(FieldError::invalid(path, &"".into(), detail));
    }
    if !old.is_some_and(|old| equal(get(old, "spec.devices"), get(spec, "devices"))) {
        let per_device_nodes = get(spec, "perDeviceNodeSelection") == &Value::Bool(true);
        devices::validate(listed, per_device_nodes, &path.child("devices"), &mut errors);
    }
    devices::validate_shared_counters(counters, &path.child("sharedCounters"), &mut errors);
    errors
}

/// Requires exactly one of the four node selection fields.
fn validate_node_selection(spec: &Value, path: &Path, errors: &mut Errors) {
    let mut set_fields = Vec::new();
    if let Some(node) = get(spec, "nodeName").as_str() {
        if node.is_empty() {
            let detail = "must be either unset or set to a non-empty string";
            errors.push(FieldError::invalid(path.child("nodeName"), &"".into(), detail));
        } else {
            set_fields.push("`nodeName`");
            invalid_each(path.child("nodeName"), node, validate_dns1123_subdomain(node), errors);
        }
    }
    if get(spec, "nodeSelector").is_object() {
        set_fields.push("`nodeSelector`");
        devices::validate_single_term_selector(get(spec, "nodeSelector"), &path.child("nodeSelector"), errors);
    }
    for (key, rendered) in [("allNodes", "`allNodes`"), ("perDeviceNodeSelection", "`perDeviceNodeSelection`")] {
        match get(spec, key).as_bool() {
            Some(true) => set_fields.push(rendered),
            Some(false) => {
                let detail = "must be either unset or set to true";
                errors.push(FieldError::invalid(path.child(key), &false.into(), detail));
            }
            None => {}
        }
    }
    match set_fields[..] {
        [] => errors.push(FieldError::required(path, ONE_OF)),
        [_] => {}
        _ => {
            let rendered = format!("{{{}}}", set_fields.join(", ")).into();
            errors.push(FieldError::invalid(path, &rendered, &format!("{ONE_OF}, but multiple fields are set")));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn uppercase_driver_name_produces_a_warning() {
        let warnings_for = |driver: &str| warnings(&json!({"spec": {"driver": driver}}));
        assert!(warnings_for("gpu.example.com").is_empty());
        assert_eq!(
            warnings_for("GPU.io"),
            ["spec.driver: driver names should be lowercase; \"GPU.io\" contains uppercase characters"]
        );
    }

    #[test]
    fn invalid_slices_are_rejected() {
        let device = |more: Value| {
            let mut device = json!({"name": "d"});
            device.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            json!({"nodeName": "n", "devices": [device]})
        };
        for (more, messages) in [
            (json!({"nodeName": "n"}), &[][..]),
            (json!({}), &["spec: Required value: exactly one of"][..]),
            (
                json!({"nodeName": "n", "allNodes": true}),
                &["spec: Invalid value: \"{`nodeName`, `allNodes`}\": exactly one of"],
            ),
            (device(json!({"attributes": {"x": {"int": 1}}})), &[]),
            (device(json!({"attributes": {"x": {}}})), &["devices[0].attributes[x]: Invalid value: \"\": exactly one"]),
            (device(json!({"attributes": {"x": {"version": "1"}}})), &["must be a string compatible with semver.org"]),
            (device(json!({"taints": [{"key": "k"}]})), &["taints[0].effect: Required value"]),
            (device(json!({"nodeName": "n"})), &["can only be set if `perDeviceNodeSelection` is set to true"]),
            (device(json!({"bindingConditions": ["a"]})), &["bindingFailureConditions are required to use"]),
            (device(json!({"consumesCounters": [{"counterSet": "c"}]})), &["consumesCounters[0].counters: Required"]),
        ] {
            let mut slice = json!({"spec": {"driver": "d.io", "pool": {"name": "p", "resourceSliceCount": 1}}});
            slice["spec"].as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            let actual: Vec<String> = validate(&slice, None).iter().map(FieldError::full_message).collect();
            assert_eq!(actual.len(), messages.len(), "{more}: {actual:?}");
            assert!(
                actual.iter().zip(messages).all(|(actual, expected)| actual.contains(expected)),
                "{more}: {actual:?}"
            );
        }
    }
}
