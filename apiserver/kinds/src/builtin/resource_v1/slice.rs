//! Validation, strategy hooks and table printer for ResourceSlice.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::NodeSelector;
use kuorum_schema::api::resource_v1::{CounterRequirement, DeviceCounterConsumption};
use kuorum_schema::api::resource_v1::{ResourcePool, ResourceSlice, ResourceSliceSpec};
use kuorum_schema::changes::Change;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::names::validate_dns1123_subdomain;
use kuorum_schema::value::Name;

use super::{attributes, devices, local_counters, names, node_operations};
use crate::descriptor::SelectableField;
use crate::equality::equal_field;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::{invalid_each, validate_immutable};

pub const HOOKS: Hooks<ResourceSlice> = Hooks {
    prepare_create: Some(prepare),
    prepare_update: Some(|new, _, context| prepare(new, context)),
    validate_create: Some(|slice, context| validate(slice, None, context.features)),
    validate_update: Some(|new, old, context| validate(new, Some(old), context.features)),
    warnings: Some(|slice, _| warnings(slice)),
    table: Some(TABLE),
    dropped_fields_bump_generation: true,
    ..Hooks::NONE
};

pub const NODE_NAME: SelectableField = SelectableField {
    name: "spec.nodeName",
    value: |slice| ResourceSlice::of(slice).spec().node_name().unwrap_or_default().to_owned(),
};
pub const DRIVER: SelectableField = SelectableField {
    name: "spec.driver",
    value: |slice| ResourceSlice::of(slice).spec().driver().to_owned(),
};
pub const POOL_NAME: SelectableField = SelectableField {
    name: "spec.pool.name",
    value: |slice| ResourceSlice::of(slice).spec().pool().name().to_owned(),
};

const SPEC: &str = "io.k8s.api.resource.v1.ResourceSliceSpec";

const TABLE: TablePrinter<ResourceSlice> = TablePrinter::new(
    &[
        NAME,
        table::field("Node", "string", SPEC, "nodeName"),
        table::field("Driver", "string", SPEC, "driver"),
        table::field("Pool", "string", "io.k8s.api.resource.v1.ResourcePool", "name"),
        AGE,
    ],
    |slice, now| {
        let spec = slice.spec();
        vec![
            table::name(slice),
            spec.node_name().unwrap_or_default().into(),
            spec.driver().into(),
            spec.pool().name().into(),
            table::age(slice, now),
        ]
    },
);

/// Warns about uppercase driver names, because they are compared case-sensitively.
fn warnings(slice: &ResourceSlice) -> Vec<String> {
    let driver = slice.spec().driver();
    let mixed = driver.to_lowercase() != driver;
    let warning = || format!("spec.driver: driver names should be lowercase; {driver:?} contains uppercase characters");
    mixed.then(warning).into_iter().collect()
}

/// Sets `timeAdded` on taints.
fn prepare(slice: &mut ResourceSlice, context: &Context) {
    let Some(spec) = slice.spec_mut().existing() else { return };
    for device in spec.devices_mut().items() {
        for taint in device.taints_mut().items() {
            taint.time_added_mut().set_default(context.now);
        }
        if !context.features.has(Change::COUNTER_REQUIREMENTS) {
            device.consumes_counters_mut().items().for_each(default_amounts);
        }
    }
}

fn default_amounts(consumption: &mut DeviceCounterConsumption) {
    let counters = consumption.counters_mut().raw().and_then(Value::as_object_mut);
    for counter in counters.into_iter().flat_map(|counters| counters.values_mut()) {
        CounterRequirement::of_mut(counter).value_mut().set_default("0");
    }
}

const ONE_OF: &str = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";

/// Validates a new slice, or an update of `old`. Upstream: `validateResourceSliceSpec`.
fn validate(slice: &ResourceSlice, old: Option<&ResourceSlice>, features: Features) -> Errors {
    let mut errors = Errors::new();
    let spec = slice.spec();
    let path = Path::SPEC;
    names::validate_driver_name(spec.driver(), &path.child(ResourceSliceSpec::DRIVER), &mut errors);

    let pool = spec.pool();
    let field_path = path.child(ResourceSliceSpec::POOL);
    names::validate_pool_name(pool.name(), &field_path.child(ResourcePool::NAME), &mut errors);
    if pool.resource_slice_count() <= 0 {
        let rendered = pool.resource_slice_count().into();
        errors.push(FieldError::invalid(
            field_path.child(ResourcePool::RESOURCE_SLICE_COUNT),
            &rendered,
            "must be greater than zero",
        ));
    }

    if pool.generation() < 0 {
        let detail = "must be greater than or equal to zero";
        errors.push(FieldError::invalid(field_path.child(ResourcePool::GENERATION), &pool.generation().into(), detail));
    }

    if let Some(old) = old.map(ResourceSlice::spec) {
        for (field, after, before) in [
            ("pool.name", Some(pool.name()), Some(old.pool().name())),
            ("driver", Some(spec.driver()), Some(old.driver())),
            ("nodeName", spec.node_name(), old.node_name()),
        ] {
            validate_immutable(&after.into(), &before.into(), path.child(field), &mut errors);
        }
    }

    validate_node_selection(spec, &path, &mut errors);
    let is_sent = |key: Name| !spec.as_sent(key).is_null();
    // A gate that is off drops an empty list too.
    let has_counters = if features.enabled(Gate::DRAPartitionableDevices) {
        is_sent(ResourceSliceSpec::SHARED_COUNTERS)
    } else {
        !spec.shared_counters().is_empty()
    };
    if has_counters && is_sent(ResourceSliceSpec::DEVICES) && features.has(Change::SEPARATE_COUNTER_SLICES) {
        let detail = "only one of `sharedCounters` or `devices` is allowed";
        errors.push(FieldError::invalid(path, &"".into(), detail));
    }

    devices::validate(
        spec,
        old.map(ResourceSlice::spec),
        features,
        &path.child(ResourceSliceSpec::DEVICES),
        &mut errors,
    );
    if !features.has(Change::SEPARATE_COUNTER_SLICES) {
        local_counters::validate_totals(spec, &path, &mut errors);
    }

    let counters = ResourceSliceSpec::SHARED_COUNTERS;
    if !features.has(Change::SLICE_LIST_RATCHET) || old.is_none_or(|old| !equal_field(old.spec(), spec, counters)) {
        devices::validate_shared_counters(spec.shared_counters(), features, &path.child(counters), &mut errors);
    }
    attributes::validate_partition_type(spec, features, &path, &mut errors);
    node_operations::validate_skipped(spec.skip_node_operations(), &path, &mut errors);
    errors
}

/// Requires exactly one of the four node selection fields.
fn validate_node_selection(spec: &ResourceSliceSpec, path: &Path, errors: &mut Errors) {
    let mut set_fields = Vec::new();
    if let Some(node) = spec.node_name() {
        if node.is_empty() {
            let detail = "must be either unset or set to a non-empty string";
            errors.push(FieldError::invalid(path.child(ResourceSliceSpec::NODE_NAME), &"".into(), detail));
        } else {
            set_fields.push("`nodeName`");
            invalid_each(path.child(ResourceSliceSpec::NODE_NAME), node, validate_dns1123_subdomain(node), errors);
        }
    }

    if spec.node_selector().is_object() {
        set_fields.push("`nodeSelector`");
        validate_single_term_selector(spec.node_selector(), &path.child(ResourceSliceSpec::NODE_SELECTOR), errors);
    }

    for (key, value, rendered) in [
        ("allNodes", spec.all_nodes(), "`allNodes`"),
        ("perDeviceNodeSelection", spec.per_device_node_selection(), "`perDeviceNodeSelection`"),
    ] {
        match value {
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

/// Requires exactly one term, so that the selectors of several devices can be merged.
pub fn validate_single_term_selector(selector: &NodeSelector, path: &Path, errors: &mut Errors) {
    crate::pod_template::validate::validate_node_selector(selector, path, errors);
    if selector.node_selector_terms().len() != 1 {
        let rendered = crate::internal::render_list("NodeSelectorTerm", selector.node_selector_terms().raw());
        let detail = "must have exactly one node selector term";
        errors.push(FieldError::invalid_rendered(path.child(NodeSelector::NODE_SELECTOR_TERMS), &rendered, detail));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::features::Release;
    use kuorum_schema::{Value, json};

    #[test]
    fn uppercase_driver_name_produces_a_warning() {
        let warnings_for = |driver: &str| warnings(ResourceSlice::of(&json!({"spec": {"driver": driver}})));
        assert!(warnings_for("gpu.example.com").is_empty());
        assert_eq!(
            warnings_for("GPU.io"),
            ["spec.driver: driver names should be lowercase; \"GPU.io\" contains uppercase characters"]
        );
    }

    #[test]
    fn an_update_is_not_rejected_for_what_another_release_stored() {
        let policy = json!({"default": "1", "validRange": {"min": "-1", "step": "1"}});
        let stored = json!({
            "name": "a", "allNodes": true, "allowMultipleAllocations": true, "attributes": {"ports": {"ints": [1, 2]}},
            "capacity": {"c": {"value": "2", "requestPolicy": policy}}, "taints": [{"key": "k", "effect": "Future"}],
        });

        let slice = |devices: Value| {
            let pool = json!({"name": "p", "resourceSliceCount": 1});
            json!({"spec": {"driver": "d.io", "pool": pool, "perDeviceNodeSelection": true, "devices": devices}})
        };

        let old = slice(json!([stored]));
        // From 1.38, any change of the list has all devices checked.
        let features = Features::defaults(Release::new(37));
        let rejected = |new: &Value| -> Vec<String> {
            let errors = validate(ResourceSlice::of(new), Some(ResourceSlice::of(&old)), features);
            errors
                .iter()
                .map(|error| error.field.as_str().replace("spec.devices", ""))
                .collect()
        };
        let mut new = slice(json!([{"name": "b", "allNodes": true}, stored]));
        assert_eq!(rejected(&new), [""; 0]);

        new["spec"]["devices"][1]["name"] = "renamed".into();
        assert_eq!(rejected(&new), ["[1].capacity[c].requestPolicy.validRange.min", "[1].taints[0].effect"]);

        let mut for_all_nodes = old.clone();
        for_all_nodes["spec"].as_object_mut().unwrap().remove("perDeviceNodeSelection");
        for_all_nodes["spec"]["allNodes"] = true.into();
        assert_eq!(rejected(&for_all_nodes), ["[0]"]);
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
            let actual: Vec<String> = validate(ResourceSlice::of(&slice), None, Features::default())
                .iter()
                .map(FieldError::full_message)
                .collect();
            assert_eq!(actual.len(), messages.len(), "{more}: {actual:?}");
            assert!(
                actual.iter().zip(messages).all(|(actual, expected)| actual.contains(expected)),
                "{more}: {actual:?}"
            );
        }
    }
}
