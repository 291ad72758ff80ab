//! Field sets, and the comparison of objects.

use super::*;

#[test]
fn sets_print_as_they_were_written() {
    for text in [
        "{}",
        r#"{"f:data":{".":{},"f:a":{},"f:b":{}},"f:metadata":{"f:labels":{"f:x/y":{}}}}"#,
        // Fields sort before keys and keys before values. Numbers sort numerically.
        r#"{"f:ports":{"k:{\"containerPort\":80,\"protocol\":\"TCP\"}":{".":{},"f:name":{}},"k:{\"containerPort\":443,\"protocol\":\"TCP\"}":{}}}"#,
        r#"{"f:finalizers":{".":{},"v:\"example.com/a\"":{},"v:\"example.com/b\"":{}}}"#,
        r#"{"f:x":{"v:0":{},"v:1e-07":{},"v:0.000001":{}}}"#,
        r#"{"f:x":{"i:2":{},"i:10":{}}}"#,
        r#"{"f:x":{"v:2":{},"v:10":{},"v:\"a\"":{},"v:true":{}}}"#,
    ] {
        let set = FieldSet::parse(&serde_json::from_str(text).unwrap()).unwrap();
        assert_eq!(printed(&set), text);
    }
}

#[test]
fn client_supplied_sets_are_canonicalized() {
    for (given, want) in [
        (r#"{"f:a":{".":{}}}"#, r#"{"f:a":{}}"#),
        (r#"{"f:a":null}"#, r#"{"f:a":{}}"#),
        (r#"{"x:new":{},"f:a":{}}"#, r#"{"f:a":{}}"#),
        (r#"{"f:l":{"k:{ \"b\": 1, \"a\": 2 }":{}}}"#, r#"{"f:l":{"k:{\"a\":2,\"b\":1}":{}}}"#),
        (r#"{".":{},"f:a":{}}"#, r#"{"f:a":{}}"#),
    ] {
        assert_eq!(printed(&FieldSet::parse(&serde_json::from_str(given).unwrap()).unwrap()), want);
    }

    for (wrong, message) in [
        (r#"{"nonsense":1}"#, "missing colon: nonsense"),
        (r#"{"f":{}}"#, "key must be 2 characters long:"),
        (r#"{"f:a":1}"#, "a field set must be a JSON object"),
        (r#"{"k:[]":{}}"#, "not a key: k:[]"),
        (r#"{"i:x":{}}"#, "not an index: i:x"),
        ("[]", "a field set must be a JSON object"),
    ] {
        let error = FieldSet::parse(&serde_json::from_str(wrong).unwrap()).err();
        assert_eq!(error.as_deref(), Some(message), "{wrong}");
    }
}

#[test]
fn set_operations_keep_parents_and_children_apart() {
    let set = |text: &str| FieldSet::parse(&serde_json::from_str(text).unwrap()).unwrap();
    let table = [
        // a, b, a - b, a ∩ b, a ∪ b, recursive difference
        (
            r#"{"f:d":{".":{},"f:k":{}}}"#,
            r#"{"f:d":{"f:k":{}}}"#,
            r#"{"f:d":{}}"#,
            r#"{"f:d":{"f:k":{}}}"#,
            r#"{"f:d":{".":{},"f:k":{}}}"#,
            r#"{"f:d":{}}"#,
        ),
        (
            r#"{"f:d":{".":{},"f:k":{}}}"#,
            r#"{"f:d":{}}"#,
            r#"{"f:d":{"f:k":{}}}"#,
            r#"{"f:d":{}}"#,
            r#"{"f:d":{".":{},"f:k":{}}}"#,
            "{}",
        ),
        (r#"{"f:a":{}}"#, r#"{"f:b":{}}"#, r#"{"f:a":{}}"#, "{}", r#"{"f:a":{},"f:b":{}}"#, r#"{"f:a":{}}"#),
        (
            r#"{"f:a":{"f:b":{}}}"#,
            r#"{"f:a":{"f:c":{}}}"#,
            r#"{"f:a":{"f:b":{}}}"#,
            "{}",
            r#"{"f:a":{"f:b":{},"f:c":{}}}"#,
            r#"{"f:a":{"f:b":{}}}"#,
        ),
    ];

    for (a, b, difference, both, either, deep) in table {
        let a = set(a);
        let b = set(b);
        let mut left = a.clone();
        let changed = left.subtract(&b);
        assert_eq!((printed(&left).as_str(), changed), (difference, left != a));
        assert_eq!(printed(&a.intersection(&b)), both);

        let mut all = a.clone();
        all.union_with(&b);
        assert_eq!(printed(&all), either);
        let mut kept = a.clone();
        kept.subtract_deep(&b);
        assert_eq!(printed(&kept), deep);
    }

    let mut kept = set(
        r#"{"f:metadata":{"f:labels":{}},"f:spec":{"f:containers":{"k:{\"name\":\"a\"}":{".":{},"f:image":{},"f:resources":{"f:limits":{}}}}}}"#,
    );
    kept.retain_below(&[&["spec", "containers", "*", "resources"]]);
    assert_eq!(
        printed(&kept),
        r#"{"f:spec":{"f:containers":{"k:{\"name\":\"a\"}":{".":{},"f:resources":{"f:limits":{}}}}}}"#
    );
}

#[test]
fn comparison_of_typed_objects() {
    let schema = deployment();
    let container = |extra: Value| {
        let mut container = json!({"name": "a", "image": "i:1"});
        container.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        json!({"spec": {"template": {"spec": {"containers": [container]}}}})
    };

    let nested = |set: &str| {
        format!(r#"{{"f:spec":{{"f:template":{{"f:spec":{{"f:containers":{{"k:{{\"name\":\"a\"}}":{set}}}}}}}}}}}"#)
    };

    for (old, new, changed, removed) in [
        // Fields that Go always serializes also exist in the empty object.
        (json!({}), json!({"spec": {"replicas": 1}}), r#"{"f:spec":{"f:replicas":{}}}"#.to_owned(), "{}".to_owned()),
        (
            json!({}),
            json!({"metadata": {"name": "x", "uid": "u", "labels": {"a": "1"}}}),
            r#"{"f:metadata":{"f:labels":{".":{},"f:a":{}}}}"#.to_owned(),
            "{}".to_owned(),
        ),
        // Structs that Go serializes even when empty count, and so do the maps and lists inside them.
        (
            json!({}),
            container(json!({})),
            nested(r#"{".":{},"f:image":{},"f:name":{},"f:resources":{}}"#),
            "{}".to_owned(),
        ),
        (
            container(json!({})),
            container(json!({"ports": [{"containerPort": 80}]})),
            nested(
                r#"{"f:ports":{".":{},"k:{\"containerPort\":80,\"protocol\":\"TCP\"}":{".":{},"f:containerPort":{}}}}"#,
            ),
            "{}".to_owned(),
        ),
        (
            container(json!({"args": ["a"]})),
            container(json!({"args": ["b"]})),
            nested(r#"{"f:args":{}}"#),
            "{}".to_owned(),
        ),
        (container(json!({"args": ["a"]})), container(json!({})), "{}".to_owned(), nested(r#"{"f:args":{}}"#)),
        (
            json!({"spec": {"selector": {"matchLabels": {"a": "1"}}}}),
            json!({"spec": {"selector": {"matchLabels": {"a": "2"}}}}),
            r#"{"f:spec":{"f:selector":{}}}"#.to_owned(),
            "{}".to_owned(),
        ),
        (
            json!({"metadata": {"finalizers": ["a/b", "a/c"]}}),
            json!({"metadata": {"finalizers": ["a/c", "a/d"]}}),
            r#"{"f:metadata":{"f:finalizers":{"v:\"a/d\"":{}}}}"#.to_owned(),
            r#"{"f:metadata":{"f:finalizers":{"v:\"a/b\"":{}}}}"#.to_owned(),
        ),
        // An explicit zero of a field that is always printed is no change.
        (json!({"spec": {"template": {"spec": {"containers": null}}}}), json!({}), "{}".to_owned(), "{}".to_owned()),
    ] {
        let comparison = compare(&schema, &old, &new);
        assert_eq!(printed(&comparison.changed), changed, "{old} {new}");
        assert_eq!(printed(&comparison.removed), removed, "{old} {new}");
        assert!(compare(&schema, &new, &new).is_empty());
    }
}

#[test]
fn omitted_empty_list_has_no_owner() {
    for (group, version, kind, with, without, owned) in [
        (
            "networking.k8s.io",
            "v1",
            "Ingress",
            json!({"spec": {"ingressClassName": "a", "rules": []}}),
            json!({"spec": {"ingressClassName": "a"}}),
            r#"{"f:spec":{"f:ingressClassName":{}}}"#,
        ),
        (
            "autoscaling",
            "v2",
            "HorizontalPodAutoscaler",
            json!({"spec": {"behavior": {"scaleUp": {"policies": []}}}}),
            json!({"spec": {"behavior": {"scaleUp": {}}}}),
            r#"{"f:spec":{"f:behavior":{".":{},"f:scaleUp":{}}}}"#,
        ),
    ] {
        let schema = catalog().kind(group, version, kind).unwrap();
        assert!(compare(&schema, &with, &without).is_empty() && compare(&schema, &without, &with).is_empty());
        assert_eq!(printed(&compare(&schema, &json!({}), &with).changed), owned);
    }
}

#[test]
fn duplicate_items_are_owned_as_one() {
    let schema = catalog().kind("", "v1", "Pod").unwrap();
    let pod = |env: Value| json!({"spec": {"containers": [{"name": "a", "env": env}]}});
    let one = pod(json!([{"name": "X", "value": "1"}]));
    let two = pod(json!([{"name": "X", "value": "1"}, {"name": "X", "value": "2"}]));
    let nested = |set: &str| {
        format!(
            r#"{{"f:spec":{{"f:containers":{{"k:{{\"name\":\"a\"}}":{{"f:env":{{"k:{{\"name\":\"X\"}}":{set}}}}}}}}}}}"#
        )
    };

    let diff = compare(&schema, &one, &two);
    assert_eq!(printed(&diff.changed), nested("{}"));
    assert_eq!(printed(&diff.removed), nested(r#"{".":{},"f:name":{},"f:value":{}}"#));

    let diff = compare(&schema, &two, &one);
    assert_eq!(printed(&diff.changed), nested(r#"{".":{},"f:name":{},"f:value":{}}"#));
    assert_eq!(printed(&diff.removed), nested("{}"));
    assert!(compare(&schema, &two, &two).is_empty());
}

#[test]
fn the_fields_of_a_new_object_are_printed_in_canonical_form() {
    let mut generator = crate::protobuf::tests::ValueGenerator::new(3);
    for schema in [deployment(), config_map(), catalog().kind("", "v1", "Service").unwrap()] {
        for _ in 0..200 {
            let object = crate::codec::decode_value(&generator.value(&schema, 0), &schema).unwrap().value;
            let added = compare(&schema, &json!({}), &object).changed;
            let text = printed(&added);
            let canonical = FieldSet::parse(&serde_json::from_str(&text).unwrap()).unwrap();
            assert_eq!(text, printed(&canonical));
            assert_eq!(added, canonical);
        }
    }
}

#[test]
fn new_map_keys_are_escaped() {
    let added = compare(&config_map(), &json!({}), &json!({"data": {"a\"é": "1", "name": "2"}})).changed;
    assert_eq!(printed(&added), r#"{"f:data":{".":{},"f:a\"é":{},"f:name":{}}}"#);
}

#[test]
fn a_schemaless_map_that_becomes_a_scalar_loses_only_its_entries() {
    let any = json!({"x-kubernetes-preserve-unknown-fields": true});
    let schema = crate::custom::compile("x.io", "v1", "Thing", &json!({"type": "object", "properties": {"spec": any}}));
    let map = json!({"spec": {"x": {"a": 1}}});
    let scalar = json!({"spec": {"x": 1}});
    let comparison = compare(&schema, &map, &scalar);
    assert_eq!(printed(&comparison.changed), r#"{"f:spec":{"f:x":{}}}"#);
    assert_eq!(printed(&comparison.removed), r#"{"f:spec":{"f:x":{"f:a":{}}}}"#);
    assert_eq!(printed(&compare(&schema, &scalar, &map).changed), r#"{"f:spec":{"f:x":{".":{},"f:a":{}}}}"#);
}

#[test]
fn new_list_items_are_ordered_by_value_but_by_text_in_a_custom_resource() {
    let object = json!({"spec": {"ports": [{"port": 10}, {"port": 9}]}});
    let nine_is_first = |schema: &Schema| {
        let text = printed(&compare(schema, &json!({}), &object).changed);
        text.find(r#"port\":9"#).unwrap() < text.find(r#"port\":10"#).unwrap()
    };

    let ports = json!({
        "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["port"],
        "items": {"type": "object", "properties": {"port": {"type": "integer"}}},
    });
    let spec = json!({"type": "object", "properties": {"ports": ports}});
    let custom =
        crate::custom::compile("x.io", "v1", "Thing", &json!({"type": "object", "properties": {"spec": spec}}));
    assert!(nine_is_first(&catalog().kind("", "v1", "Service").unwrap()));
    assert!(!nine_is_first(&custom));
}
