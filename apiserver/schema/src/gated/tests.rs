use std::sync::Arc;

use super::*;
use crate::codec::stored::{self, Document};
use crate::features::Gate;
use crate::{catalog, json};

const V1_36: Release = Release::new(36);
const V1_37: Release = Release::new(37);

fn pod_schema() -> Arc<Schema> {
    catalog().kind("", "v1", "Pod").unwrap()
}

fn dropped(mut pod: Value, old: &Value, features: Features) -> Value {
    drop_disabled(&mut pod, &pod_schema(), old, features);
    pod
}

fn projecting(sources: Value) -> Value {
    json!({"spec": {"volumes": [{"name": "v", "projected": {"sources": sources}}]}})
}

#[test]
fn a_field_is_dropped_while_its_gate_is_off() {
    let pod = projecting(json!([{"clusterTrustBundle": {"name": "b"}}, {"secret": {"name": "s"}}]));
    let without = projecting(json!([{}, {"secret": {"name": "s"}}]));
    let gate = Gate::ClusterTrustBundleProjection;
    for (features, expected) in [
        (Features::defaults(V1_36), &without),
        (Features::defaults(V1_36).with(gate, true), &pod),
        (Features::defaults(V1_37), &pod),
        (Features::defaults(V1_37).with(gate, false), &without),
    ] {
        assert_eq!(&dropped(pod.clone(), &Value::Null, features), expected, "{features:?}");
    }
}

#[test]
fn a_gate_that_the_old_object_uses_anywhere_keeps_all_of_its_fields_and_no_others() {
    let bundle = |name: &str| json!({"clusterTrustBundle": {"name": name}});
    let old = projecting(json!([bundle("a")]));
    let new = projecting(json!([{"podCertificate": {"keyType": "ED25519"}}, bundle("b"), bundle("c")]));
    assert_eq!(dropped(new, &old, Features::defaults(V1_36)), projecting(json!([{}, bundle("b"), bundle("c")])));
}

#[test]
fn an_emptied_struct_stays_only_if_it_is_optional() {
    let container = |lifecycle: Value| json!({"spec": {"containers": [{"name": "c", "lifecycle": lifecycle}]}});
    for (given, expected) in [
        (json!({"spec": {"schedulingGroup": {"podGroupName": "g"}}}), json!({})),
        (container(json!({"stopSignal": "SIGTERM", "preStop": {}})), container(json!({"preStop": {}}))),
        (container(json!({})), container(json!({}))),
        (container(json!({"stopSignal": "SIGTERM"})), json!({"spec": {"containers": [{"name": "c"}]}})),
        (json!({"spec": {"volumes": [{"emptyDir": {"mode": 1}}]}}), json!({"spec": {"volumes": [{"emptyDir": {}}]}})),
    ] {
        assert_eq!(dropped(given.clone(), &Value::Null, Features::defaults(V1_37)), expected, "{given}");
    }
}

#[test]
fn fields_in_the_values_of_a_map_are_dropped() {
    let slice = |attribute: Value| json!({"spec": {"devices": [{"name": "d", "attributes": {"a": attribute}}]}});
    let schema = catalog().kind("resource.k8s.io", "v1", "ResourceSlice").unwrap();
    let mut object = slice(json!({"int": 1, "ints": [1]}));
    drop_disabled(&mut object, &schema, &Value::Null, Features::default());
    assert_eq!(object, slice(json!({"int": 1})));
}

#[test]
fn parts_without_a_dropped_field_stay_unparsed_parts_of_the_stored_object() {
    let text = r#"{"spec":{"containers":[{"name":"c","volumeMounts":[{"name":"v"}]}]},"status":{"phase":"Running"}}"#;
    let old = stored::decode(&Document::new(text), &pod_schema()).unwrap();
    let mut new = old.clone();
    new["spec"]["schedulingGroup"] = json!({"podGroupName": "g"});
    let new = dropped(new, &old, Features::default());
    assert_eq!(new, old);
    assert!(new["spec"]["containers"].is_stored() && new["status"].is_stored());
}

#[test]
fn a_field_is_unknown_to_a_release_that_lacks_it_unless_it_is_stored() {
    let mount = json!({"name": "v", "bindMountOptions": ["noexec"]});
    let pod = |mount: Value| json!({"spec": {"containers": [{"name": "a"}, {"volumeMounts": [mount]}], "schedulingGroup": {}}});
    let given = pod(mount);
    let schema = pod_schema();
    let error = r#"unknown field "spec.containers[1].volumeMounts[0].bindMountOptions""#;

    for (release, old, errors, expected) in [
        (V1_36, &Value::Null, &[error][..], &pod(json!({"name": "v"}))),
        (V1_36, &given, &[][..], &given),
        (V1_37, &Value::Null, &[][..], &given),
    ] {
        // A copy that shares nothing with the old object, like a decoded request.
        let mut object = crate::codec::parse(given.to_string().as_bytes()).unwrap();
        assert_eq!(unknown_fields(&object, &schema, old, release), errors);
        drop_unknown(&mut object, &schema, old, release);
        assert_eq!(&object, expected);
    }
}

#[test]
fn a_removed_field_is_unknown_to_later_releases() {
    let schema = catalog().kind("resource.k8s.io", "v1", "ResourceSlice").unwrap();
    let slice = json!({"spec": {"devices": [{"nodeAllocatableResourceMappings": {"cpu": {}}}]}});
    assert!(unknown_fields(&slice, &schema, &Value::Null, V1_36).is_empty());
    let errors = unknown_fields(&slice, &schema, &Value::Null, V1_37);
    assert_eq!(errors, [r#"unknown field "spec.devices[0].nodeAllocatableResourceMappings""#]);
}

#[test]
fn the_number_of_errors_is_limited() {
    let volumes: Value = (0..2 * STRICT_ERRORS_MAX).map(|_| json!({"emptyDir": {"mode": 1}})).collect();
    let errors = unknown_fields(&json!({"spec": {"volumes": volumes}}), &pod_schema(), &Value::Null, V1_36);
    assert_eq!(errors.len(), STRICT_ERRORS_MAX);
}

#[test]
fn the_conditions_of_every_kind_fit_in_a_set() {
    for name in catalog().kind_names() {
        let [group, version, kind] = name.split('/').collect::<Vec<_>>()[..] else {
            panic!("{name}")
        };
        let schema = catalog().kind(group, version, kind).unwrap();
        let count = Plan::of(&schema).map_or(0, |plan| plan.conditions.len());
        assert!(count <= Conditions::BITS as usize, "{name} has {count}");
    }
}
