//! Tests the fields of gates that are off by default, in both positions.

use kuorum_schema::features::{Features, Gate, Release};
use kuorum_schema::{Value, catalog, json};

use super::*;
use crate::descriptor::Scope;
use crate::field::FieldError;
use crate::hooks::Context;
use crate::kind::Kind;

fn features(minor: u8, gate: Gate, is_on: bool) -> Features {
    let required = gate
        .requires()
        .iter()
        .fold(Features::defaults(Release::new(minor)), |all, gate| all.with(*gate, true));
    required.with(gate, is_on)
}

fn kind(descriptor: ResourceDescriptor, features: Features) -> Kind {
    Kind::new(descriptor.under(features), catalog().kind(descriptor.group, "v1", descriptor.kind).unwrap())
}

fn create(descriptor: ResourceDescriptor, spec: &Value, features: Features) -> Vec<String> {
    let kind = kind(descriptor, features);
    let context = Context { features, ..Context::default() };
    let mut object = json!({"metadata": {"name": "a"}, "spec": spec});
    if descriptor.scope == Scope::Namespaced {
        object["metadata"]["namespace"] = "default".into();
    }

    kind.default(&mut object);
    kind.prepare_create(&mut object, &context);
    kind.validate_create(&object, &context)
        .iter()
        .map(FieldError::full_message)
        .collect()
}

#[track_caller]
fn assert_errors(actual: &[String], expected: &[&str], case: &Value) {
    let matches = actual.iter().zip(expected).all(|(actual, expected)| actual.contains(expected));
    assert!(actual.len() == expected.len() && matches, "{case}: {actual:?}");
}

/// Without its gate, a field is dropped, and so causes no errors.
#[track_caller]
fn check(descriptor: ResourceDescriptor, minor: u8, gate: Gate, spec: Value, expected: &[&str]) {
    assert_errors(&create(descriptor, &spec, features(minor, gate, true)), expected, &spec);
    assert_errors(&create(descriptor, &spec, features(minor, gate, false)), &[], &spec);
}

fn slice(mut device: Value) -> Value {
    device["name"] = "d".into();
    device["capacity"] = json!({"cores": {"value": "8"}});
    json!({"driver": "d.io", "pool": {"name": "p", "resourceSliceCount": 1}, "nodeName": "n", "devices": [device]})
}

fn consumption(groups: Value) -> Value {
    json!([{"counterSet": "s", "counters": {"c": {"value": "1"}}, "compatibilityGroups": groups}])
}

#[test]
fn list_attributes_are_validated_item_by_item() {
    for (attribute, expected) in [
        (json!({"ints": vec![1; 48]}), &[][..]),
        (json!({"ints": vec![1; 49]}), &["49: the total number of attribute values must not exceed 48"]),
        (json!({"strings": ["a", "a".repeat(65)]}), &["strings[1]: Too long"]),
        (json!({"versions": ["1.0.0", "1"]}), &["versions[1]: Invalid value"]),
        (json!({"int": 1, "bools": [true]}), &["exactly one value must be specified"]),
    ] {
        let spec = slice(json!({"attributes": {"a": attribute}}));
        assert_errors(&create(SLICE, &spec, features(36, Gate::DRAListTypeAttributes, true)), expected, &spec);
    }

    let spec = slice(json!({"attributes": {"a": {"ints": [1]}}}));
    let actual = create(SLICE, &spec, features(36, Gate::DRAListTypeAttributes, false));
    assert_errors(&actual, &["exactly one value must be specified"], &spec);
}

#[test]
fn node_allocatable_resources_follow_the_release() {
    for (minor, resources, expected) in [
        (36, json!({"cpu": {"capacityKey": "cores"}}), &[][..]),
        (36, json!({"a.io/b": {}}), &["must be a node allocatable resource name", "at least one of"]),
        (36, json!({"cpu": {"allocationMultiplier": "0", "capacityKey": "x"}}), &["must be positive", "Not found"]),
        (37, json!({"cpu": {"mapping": {"capacityKey": "cores", "capacityMultiplier": "2"}}}), &[]),
        (37, json!({"ephemeral-storage": {}}), &["must be a node allocatable resource name", "Required value"]),
        (37, json!({"cpu": {"mapping": {"capacityKey": "cores"}}}), &["capacityMultiplier: Required value"]),
        (37, json!({"cpu": {"mapping": {}}}), &["must specify one of: `capacityKey`, `deviceMultiplier`"]),
        (37, json!({"memory": {"overhead": {"perPod": "-1"}}}), &["must be non-negative"]),
    ] {
        let field = if minor == 36 {
            "nodeAllocatableResourceMappings"
        } else {
            "nodeAllocatableResources"
        };
        check(SLICE, minor, Gate::DRANodeAllocatableResources, slice(json!({field: resources})), expected);
    }
}

#[test]
fn skipped_node_operations_are_validated_in_slices_and_allocations() {
    for (skipped, expected) in [
        (json!(["NodePrepareResources", "*"]), &[][..]),
        (json!(["NodePrepareResources"]), &["cannot be skipped unless"]),
        (json!(["*", "*"]), &["skipNodeOperations[1]: Duplicate value"]),
        (json!(["Other"]), &["skipNodeOperations[0]: Unsupported value"]),
    ] {
        let mut spec = slice(json!({}));
        spec["skipNodeOperations"] = skipped.clone();
        check(SLICE, 37, Gate::DRAOptionalNodeOperations, spec, expected);

        let old =
            json!({"metadata": {"name": "a", "namespace": "n"}, "spec": {"devices": {"requests": [{"name": "r"}]}}});
        let result =
            json!({"request": "r", "driver": "d.io", "pool": "p", "device": "d", "skipNodeOperations": skipped});
        let mut new = old.clone();
        new["status"] = json!({"allocation": {"devices": {"results": [result]}}});

        let features = features(37, Gate::DRAOptionalNodeOperations, true);
        let context = Context { subresource: "status", features, ..Context::default() };
        let errors = kind(CLAIM, features).validate_update(&new, &old, &context);
        assert_errors(&errors.iter().map(FieldError::full_message).collect::<Vec<_>>(), expected, &new);
    }
}

#[test]
fn every_partition_has_a_type() {
    let partition = |attributes: Value| json!({"attributes": attributes, "consumesCounters": consumption(Value::Null)});
    for (name, device, expected) in [
        ("d.io/type", partition(json!({"type": {"string": "half"}})), &[][..]),
        ("e.io/type", partition(json!({"type": {"string": "half"}})), &["attributes[e.io/type]: Required value"]),
        ("d.io/type", partition(json!({"d.io/type": {"int": 1}})), &["must be a string value"]),
        ("type", partition(Value::Null), &["must be a domain and a name"]),
        ("d.io/type", json!({}), &["may only be set on a slice which declares devices that consume counters"]),
    ] {
        let mut spec = slice(device);
        spec["partitionTypeAttribute"] = name.into();
        check(SLICE, 37, Gate::DRAPartitionableDevicesType, spec, expected);
    }
}

#[test]
fn compatibility_groups_are_a_small_set_of_labels() {
    for (groups, expected) in [
        (json!(["a", "b"]), &[][..]),
        (json!(["a", "b", "c"]), &["compatibilityGroups: Too many"]),
        (json!(["a", "a"]), &["compatibilityGroups[1]: Duplicate value"]),
        (json!(["A"]), &["compatibilityGroups[0]: Invalid value"]),
    ] {
        let spec = slice(json!({"consumesCounters": consumption(groups)}));
        check(SLICE, 37, Gate::DRADeviceCompatibilityGroups, spec, expected);
    }
}

#[test]
fn a_derived_attribute_compiles_and_is_used_by_a_constraint() {
    let derived = |name: &str, expression: &str| json!({"name": name, "expression": expression});
    let numa = derived("d.io/numa", "1");
    let costly = "lists.range(600000).size()";

    for (attributes, targets, expected) in [
        (json!([numa]), Value::Null, &[][..]),
        (json!([numa]), json!(["r"]), &[]),
        (json!([numa]), json!(["r/a"]), &[]),
        (json!([numa]), json!(["r/b"]), &["derivedAttributes[0].name: Invalid value"]),
        (json!([numa, numa]), Value::Null, &["derivedAttributes[1]: Duplicate value"]),
        (json!([derived("d.io/numa", "1.5")]), Value::Null, &["must evaluate to a primitive scalar"]),
        (json!([derived("", "")]), Value::Null, &["name: Required value", "expression: Required value"]),
        (json!(vec![numa.clone(); 33]), Value::Null, &["derivedAttributes: Too many"]),
        (json!([derived("d.io/numa", costly), derived("d.io/bus", costly)]), Value::Null, &["total cost"]),
    ] {
        let alternatives = json!([
            {"name": "a", "deviceClassName": "c", "derivedAttributes": attributes},
            {"name": "b", "deviceClassName": "c"},
        ]);
        let constraints = json!([{"matchAttribute": "d.io/numa", "requests": targets}, {"matchAttribute": "d.io/bus"}]);
        let devices = json!({"requests": [{"name": "r", "firstAvailable": alternatives}], "constraints": constraints});
        check(CLAIM, 37, Gate::DRADerivedAttributes, json!({"devices": devices}), expected);
    }
}
