//! Server-side apply: sharing, conflicts, pruning and merging.

use super::*;

#[test]
fn apply_shares_forces_and_releases_ownership() {
    let one = web(json!({"replicas": 2, "template": {"spec": {"containers": [{"name": "a", "image": "i:1"}]}}}));
    let live = applied(None, &one, "one", false).unwrap();
    assert_eq!(
        owners(&live),
        [
            r#"one Apply {"f:spec":{"f:replicas":{},"f:template":{"f:spec":{"f:containers":{"k:{\"name\":\"a\"}":{".":{},"f:image":{},"f:name":{}}}}}}}"#
        ]
    );

    // Reapplying the same configuration changes nothing, including timestamps.
    let schema = deployment();
    let result = tracker(&schema, "apps/v1", "Deployment", LATER)
        .apply(Some(&live), &one, "one", false)
        .unwrap();
    assert_eq!(result, live);

    // Applying the same value shares ownership. A different value conflicts unless forced.
    let shared = applied(Some(&live), &web(json!({"replicas": 2})), "two", false).unwrap();
    assert_eq!(owners(&shared)[0], r#"two Apply {"f:spec":{"f:replicas":{}}}"#);
    assert!(shared["metadata"]["managedFields"][0].get("time").is_none());
    assert_eq!(
        conflict(applied(Some(&shared), &web(json!({"replicas": 3})), "two", false)),
        r#"Apply failed with 1 conflict: conflict with "one": .spec.replicas"#
    );

    let forced = applied(Some(&shared), &web(json!({"replicas": 3})), "two", true).unwrap();
    assert_eq!(forced["spec"]["replicas"], 3);
    assert!(!owners(&forced)[0].contains("replicas"));

    // A field that the applier omits is removed, unless another manager also owns it.
    let released = applied(Some(&shared), &web(json!({})), "two", false).unwrap();
    assert_eq!(released["spec"]["replicas"], 2);
    let pruned = applied(Some(&forced), &web(json!({})), "two", false).unwrap();
    assert!(pruned["spec"].get("replicas").is_none());
    assert_eq!(owners(&pruned)[1], r#"two Apply {"f:spec":{}}"#);
}

/// Applies `first`, adds the `unowned` fields, and applies `second` as the same manager.
fn reapplied(schema: &Arc<Schema>, first: &Value, second: &Value, unowned: &Value) -> Value {
    let text = |key: &str| first[key].as_str().unwrap();
    let tracker = tracker(schema, text("apiVersion"), text("kind"), NOW);
    let mut live = tracker.apply(None, first, "one", false).unwrap();
    merge_into(&mut live, unowned);
    let mut result = tracker.apply(Some(&live), second, "one", false).unwrap();
    take_managed_fields(&mut result);
    result
}

fn merge_into(object: &mut Value, more: &Value) {
    match (object, more) {
        (Value::Object(into), Value::Object(more)) => {
            more.iter()
                .for_each(|(key, value)| merge_into(into.entry(key.clone()).or_insert(Value::Null), value));
        }
        (object, more) => *object = more.clone(),
    }
}

#[test]
fn metadata_survives_pruning_of_its_last_applied_field() {
    let schema = config_map();
    let config = |metadata: Value| {
        let mut config = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}});
        merge_into(&mut config["metadata"], &metadata);
        config
    };

    let kept = json!({"metadata": {"uid": "u", "creationTimestamp": "2026-01-01T00:00:00Z"}});
    let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "o", "uid": "p"});
    for metadata in [
        json!({"labels": {"x": "z"}}),
        json!({"annotations": {"x": "z"}}),
        json!({"finalizers": ["example.com/x"]}),
        json!({"ownerReferences": [owner]}),
        json!({"labels": {"x": "z"}, "annotations": {"x": "z"}, "finalizers": ["example.com/x"]}),
    ] {
        let mut want = config(json!({}));
        merge_into(&mut want, &kept);
        assert_eq!(reapplied(&schema, &config(metadata.clone()), &config(json!({})), &kept), want, "{metadata}");
    }

    // Fields that others have set are kept.
    let labels = json!({"metadata": {"labels": {"other": "1"}}});
    let result = reapplied(&schema, &config(json!({"annotations": {"a": "b"}})), &config(json!({})), &labels);
    assert_eq!(result["metadata"], json!({"name": "a", "labels": {"other": "1"}}));
}

#[test]
fn struct_is_pruned_with_its_last_owned_field() {
    let schema = deployment();
    let without_spec = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}});
    // Defaults have no owner. They are pruned with the struct and restored by defaulting.
    let defaults = json!({"spec": {"progressDeadlineSeconds": 600}});
    assert_eq!(reapplied(&schema, &web(json!({"replicas": 2})), &without_spec, &defaults), without_spec);

    // A struct that is still applied, even if empty, keeps its defaults.
    let result = reapplied(&schema, &web(json!({"replicas": 2})), &web(json!({})), &defaults);
    assert_eq!(result["spec"], json!({"progressDeadlineSeconds": 600}));
    let volume =
        |empty_dir: Value| web(json!({"template": {"spec": {"volumes": [{"name": "v", "emptyDir": empty_dir}]}}}));
    let result = reapplied(&schema, &volume(json!({"sizeLimit": "1Gi"})), &volume(json!({})), &json!({}));
    assert_eq!(result["spec"]["template"]["spec"]["volumes"], json!([{"name": "v", "emptyDir": {}}]));
}

#[test]
fn an_entry_of_a_custom_map_stays_when_it_is_emptied() {
    let object = |properties: Value| json!({"type": "object", "properties": properties});
    let entry = object(json!({"x": {"type": "integer"}}));
    let spec = object(json!({"map": {"type": "object", "additionalProperties": entry}}));
    let schema = crate::custom::compile("x.io", "v1", "Thing", &object(json!({"spec": spec})));
    let thing =
        |spec: Value| json!({"apiVersion": "x.io/v1", "kind": "Thing", "metadata": {"name": "t"}, "spec": spec});
    let full = thing(json!({"map": {"a": {"x": 1}}}));

    for (second, want) in [
        (json!({"map": {"a": {}}}), json!({"map": {"a": {}}})),
        (json!({"map": {}}), json!({"map": {}})),
        (json!({}), json!({})),
    ] {
        assert_eq!(reapplied(&schema, &full, &thing(second), &json!({}))["spec"], want);
    }
}

#[test]
fn conflicts_name_their_owners() {
    let mut live = applied(None, &web(json!({"replicas": 2, "paused": true})), "one", false).unwrap();
    let schema = deployment();
    let mut patched = live.clone();
    patched["spec"]["minReadySeconds"] = 4.into();
    tracker(&schema, "apps/v1", "Deployment", NOW).update(Some(&live), &mut patched, "hand");
    live = patched;

    let other = web(json!({"replicas": 3, "paused": false, "minReadySeconds": 5,
        "template": {"spec": {"nodeSelector": {"a": "b"}}}}));
    assert_eq!(
        conflict(applied(Some(&live), &other, "two", false)),
        "Apply failed with 3 conflicts: conflicts with \"hand\" using apps/v1:\n- .spec.minReadySeconds\n\
         conflicts with \"one\":\n- .spec.paused\n- .spec.replicas"
    );

    let scaled = ManagedFieldsEntry {
        manager: "s".to_owned(),
        operation: Operation::Update,
        api_version: "apps/v1".to_owned(),
        subresource: "scale".to_owned(),
        time: None,
        set: FieldSet::default(),
    };
    assert_eq!(scaled.describe(), r#""s" with subresource "scale" using apps/v1"#);
}

#[test]
fn untracked_fields_belong_to_before_first_apply() {
    let live = web(json!({"replicas": 1}));
    assert_eq!(
        conflict(applied(Some(&live), &web(json!({"replicas": 2})), "one", false)),
        r#"Apply failed with 1 conflict: conflict with "before-first-apply" using apps/v1: .spec.replicas"#
    );
    let merged = applied(Some(&live), &web(json!({"replicas": 2})), "one", true).unwrap();
    assert_eq!(owners(&merged), [r#"one Apply {"f:spec":{"f:replicas":{}}}"#]);
}

#[test]
fn invalid_configurations_are_rejected() {
    let containers = |containers: Value| web(json!({"template": {"spec": {"containers": containers}}}));
    let prefix = "failed to create typed patch object (/web; apps/v1, Kind=Deployment): ";
    for (config, want) in [
        (web(json!({"nothing": 1})), ".spec.nothing: field not declared in schema"),
        (web(json!({"replicas": "two"})), ".spec.replicas: expected numeric (int or float), got string"),
        (web(json!({"paused": 1})), ".spec.paused: expected boolean, got &{1}"),
        (containers(json!("a")), ".spec.template.spec.containers: expected list, got &{a}"),
        (
            containers(json!([1])),
            ".spec.template.spec.containers: element 0: associative list with keys may not have non-map elements",
        ),
        (
            containers(json!([{"name": "a", "image": {"b": [1, "c"]}}])),
            r#".spec.template.spec.containers[name="a"].image: expected string, got &value.valueUnstructured{Value:map[string]interface {}{"b":[]interface {}{1, "c"}}}"#,
        ),
        (
            containers(json!([{"name": "a"}, {"name": "a"}])),
            r#".spec.template.spec.containers: duplicate entries for key [name="a"]"#,
        ),
        (
            web(json!({"template": {"spec": {"tolerations": [{"key": 5}]}}})),
            ".spec.template.spec.tolerations[0].key: expected string, got &value.valueUnstructured{Value:5}",
        ),
        (
            web(json!({"paused": 1, "replicas": []})),
            "errors:\n  .spec.paused: expected boolean, got &{1}\n  .spec.replicas: expected numeric (int or float), got []interface {}",
        ),
    ] {
        let ApplyError::Internal(reason) = applied(None, &config, "one", false).unwrap_err() else {
            panic!("{config}")
        };
        assert_eq!(reason.strip_prefix(prefix), Some(want));
    }

    for (config, want) in [
        (json!({"apiVersion": "apps/v1", "metadata": {}}), "invalid object type: apps/v1, Kind="),
        (json!({"kind": "Deployment"}), "invalid object type: /, Kind=Deployment"),
        (json!({"apiVersion": "v1", "kind": "Secret"}), "invalid object type: /v1, Kind=Secret"),
        (json!({"apiVersion": "a/b/c", "kind": "Deployment"}), "invalid object type: /, Kind="),
        (
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"managedFields": []}}),
            "metadata.managedFields must be nil",
        ),
    ] {
        assert_eq!(applied(None, &config, "one", false).unwrap_err(), ApplyError::BadRequest(want.to_owned()));
    }
}

#[test]
fn keyed_lists_keep_live_order_unless_reordered() {
    let live = web(json!({"template": {"spec": {"containers": [{"name": "a"}, {"name": "b"}, {"name": "c"}]}}}));
    let schema = deployment();
    for (config, want) in [
        (json!(["c"]), ["a", "b", "c"].as_slice()),
        (json!(["c", "a"]), &["b", "c", "a"]),
        (json!(["x", "a"]), &["x", "a", "b", "c"]),
        (json!(["a", "x"]), &["a", "b", "c", "x"]),
    ] {
        let items: Vec<Value> = config.as_array().unwrap().iter().map(|name| json!({"name": name})).collect();
        let merged = merge(&schema, &live, &web(json!({"template": {"spec": {"containers": items}}})));
        let names = merged["spec"]["template"]["spec"]["containers"].as_array().unwrap().clone();
        let names: Vec<&str> = names.iter().map(|item| item["name"].as_str().unwrap()).collect();
        assert_eq!(names, want);
    }
}

#[test]
fn kubectl_upgrades_from_client_side_apply() {
    let schema = deployment();
    let by_client = |replicas: i64, last_applied: i64| {
        let mut object = web(json!({"replicas": replicas}));
        let last = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {"replicas": last_applied}});
        object["metadata"]["annotations"] =
            json!({"kubectl.kubernetes.io/last-applied-configuration": last.to_string()});
        tracker(&schema, "apps/v1", "Deployment", NOW).update(None, &mut object, "kubectl-client-side-apply");
        object
    };

    let config = web(json!({"replicas": 5}));
    let merged = applied(Some(&by_client(2, 2)), &config, "kubectl", false).unwrap();
    assert_eq!(merged["spec"]["replicas"], 5);

    let annotation = &merged["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"];
    let last: Value = serde_json::from_str(annotation.as_str().unwrap()).unwrap();
    assert_eq!(last, config);
    assert!(annotation.as_str().unwrap().ends_with('\n'));
    // Conflicts remain for other managers and for values that have changed since the last apply.
    conflict(applied(Some(&by_client(2, 2)), &config, "other", false));
    conflict(applied(Some(&by_client(3, 2)), &config, "kubectl", false));
}

#[test]
fn an_atomic_list_is_compared_as_a_client_reads_it() {
    let schema = catalog().kind("discovery.k8s.io", "v1", "EndpointSlice").unwrap();
    let tracker = tracker(&schema, "discovery.k8s.io/v1", "EndpointSlice", NOW);
    let slice =
        |endpoint: Value| json!({"apiVersion": tracker.api_version, "kind": tracker.kind, "endpoints": [endpoint]});
    let written = slice(json!({"addresses": ["a"]}));
    let read = slice(json!({"addresses": ["a"], "conditions": {}}));
    let live = tracker.apply(None, &written, "one", false).unwrap();
    assert_eq!(owners(&tracker.apply(Some(&live), &read, "two", false).unwrap()).len(), 2);
    assert!(conflict(tracker.apply(Some(&live), &written, "two", false)).ends_with(".endpoints"));
}

#[test]
fn a_zero_value_is_a_change_unless_go_serializes_it() {
    let live = applied(None, &web(json!({"replicas": 1})), "one", false).unwrap();
    for (spec, has_time) in [(json!({"paused": false}), true), (json!({"strategy": {}}), false)] {
        let object = applied(Some(&live), &web(spec), "another", false).unwrap();
        assert_eq!(managed_fields_of(&object)[0]["time"].is_string(), has_time, "{object}");
    }
}

#[test]
fn fields_that_a_new_struct_omits_do_not_conflict() {
    let with_os = |os: Value| web(json!({"template": {"spec": {"os": os}}}));
    let mut live = applied(None, &with_os(json!({"name": "linux"})), "one", false).unwrap();
    // The server drops the field, but its owner stays.
    live["spec"] = json!({});
    assert!(applied(Some(&live), &with_os(json!({})), "two", false).is_ok());
}

#[test]
fn numbers_of_a_custom_resource_are_left_to_validation() {
    let properties = json!({"type": "object", "properties": {"size": {"type": "integer"}}});
    let schema = crate::custom::compile("x.io", "v1", "Thing", &properties);
    for size in [json!(1.5), json!(1e21)] {
        let config = json!({"apiVersion": "x.io/v1", "kind": "Thing", "size": size});
        assert_eq!(
            tracker(&schema, "x.io/v1", "Thing", NOW)
                .apply(None, &config, "one", false)
                .unwrap()["size"],
            size
        );
    }
}

#[test]
fn a_crd_is_checked_against_its_published_schema() {
    let schema = catalog()
        .kind("apiextensions.k8s.io", "v1", "CustomResourceDefinition")
        .unwrap();
    let check = |version: Value| validate(&schema, &json!({"spec": {"versions": [version]}}));
    assert_eq!(check(json!({"subresources": {"status": {"anything": 1}}})), Ok(()));

    let rules = json!({"x-kubernetes-validations": [{"rule": "true"}, {"rule": "true"}]});
    let error = check(json!({"schema": {"openAPIV3Schema": rules}})).unwrap_err();
    assert!(error.has_duplicates && error.to_string().contains("duplicate entries"), "{error}");
}
