//! Tests of value validation against kube-openapi's messages.

use std::sync::Arc;

use kuorum_schema::api::apiextensions_v1::JSONSchemaProps;
use kuorum_schema::features::Features;
use kuorum_schema::{Value, json};

use super::{SchemaNode, SchemaValidator};
use crate::field::{ErrorKind, FieldError};

fn compile(schema: &Value) -> SchemaNode {
    SchemaNode::compile(JSONSchemaProps::of(schema))
}

fn check(schema: Value, value: Value) -> Vec<String> {
    let schema = json!({"type": "object", "properties": {"a": schema}});
    SchemaValidator::new("", Features::default())
        .validate(&compile(&schema), &json!({"a": value}), None)
        .iter()
        .map(FieldError::full_message)
        .collect()
}

#[test]
fn values_are_validated_with_upstream_messages() {
    let none: [&str; 0] = [];
    for (schema, value, messages) in [
        (json!({"type": "string"}), json!("x"), &none[..]),
        (
            json!({"type": "string"}),
            json!(1),
            &[r#"a: Invalid value: "integer": a in body must be of type string: "integer""#],
        ),
        (
            json!({"type": "string"}),
            json!(null),
            &[r#"a: Invalid value: "null": a in body must be of type string: "null""#],
        ),
        (json!({"type": "string", "nullable": true}), json!(null), &none),
        (json!({"type": "string", "maxLength": 2}), json!("äöü"), &["a: Too long: may not be more than 2 bytes"]),
        (json!({"type": "string", "maxLength": 3}), json!("äöü"), &none),
        (
            json!({"type": "string", "pattern": "^x"}),
            json!("y"),
            &["a: Invalid value: \"y\": a in body should match '^x'"],
        ),
        (
            json!({"type": "string", "format": "ipv4"}),
            json!("x"),
            &[r#"a: Invalid value: "x": a in body must be of type ipv4: "x""#],
        ),
        (json!({"type": "string", "format": "unheard-of"}), json!("x"), &none),
        (json!({"maxLength": 1}), json!("ab"), &["a: Too long: may not be more than 1 byte"]),
        (json!({"type": "number"}), json!(1), &none),
        (
            json!({"type": "number", "minimum": 0.5}),
            json!(0.25),
            &["a: Invalid value: 0.25: a in body should be greater than or equal to 0.5"],
        ),
        (
            json!({"type": "number", "maximum": 1, "exclusiveMaximum": true}),
            json!(1),
            &["a: Invalid value: 1: a in body should be less than 1"],
        ),
        (json!({"type": "number", "multipleOf": 0.1}), json!(0.3), &none),
        (json!({"type": "number", "multipleOf": 0.01}), json!(0.29), &none),
        (
            json!({"type": "number", "multipleOf": 0.5}),
            json!(2),
            &["a: Invalid value: 0: factor MultipleOf declared for a must be positive: 0"],
        ),
        (
            json!({"type": "integer", "maximum": 3_000_000}),
            json!(3_000_001),
            &["a: Invalid value: 3000001: a in body should be less than or equal to 3000000"],
        ),
        (json!({"type": "number", "format": "float"}), json!(3.402_823_5e38), &none),
        (json!({"type": "integer", "format": "uint32"}), json!(-1), &none),
        (
            json!({"type": "object", "additionalProperties": false}),
            json!({"k": 1}),
            &["a: Invalid value: \"k\": a.k in body is a forbidden property"],
        ),
        (json!({"type": "integer"}), json!(2.0), &none),
        (
            json!({"type": "integer", "format": "int32"}),
            json!(1i64 << 40),
            &["<nil>: Invalid value: \"\": Checked value must be of type integer with format int32 in a"],
        ),
        (
            json!({"type": "integer", "format": "int32"}),
            json!(true),
            &[r#"a: Invalid value: "": a in body must be of type int32: """#],
        ),
        (json!({"x-kubernetes-int-or-string": true}), json!("5%"), &none),
        (
            json!({"x-kubernetes-int-or-string": true}),
            json!([]),
            &[r#"a: Invalid value: "array": a in body must be of type integer,string: "array""#],
        ),
        (
            json!({"type": "integer", "enum": [1, 2]}),
            json!(3),
            &[r#"a: Unsupported value: 3: supported values: "1", "2""#],
        ),
        (
            json!({"type": "array", "maxItems": 1, "items": {"type": "string"}}),
            json!(["x", 1]),
            &[
                r#"a[1]: Invalid value: "integer": a[1] in body must be of type string: "integer""#,
                "a: Too many: 2: must have at most 1 item",
            ],
        ),
        (
            json!({"type": "object", "additionalProperties": {"type": "integer"}}),
            json!({"k": "v"}),
            &[r#"a.k: Invalid value: "string": a.k in body must be of type integer: "string""#],
        ),
        (
            json!({"type": "object", "required": ["x", "y"], "properties": {"y": {"type": "string"}}}),
            json!({"y": ""}),
            &["a.x: Required value"],
        ),
        (json!({"anyOf": [{"required": ["x"]}, {"required": ["y"]}]}), json!({"y": 1}), &none),
        (
            json!({"oneOf": [{"required": ["x"]}, {"required": ["y"]}]}),
            json!({}),
            &[
                "<nil>: Invalid value: \"\": \"a\" must validate one and only one schema (oneOf). Found none valid",
                "a.x: Required value",
            ],
        ),
        (
            json!({"allOf": [{"minimum": 5}, {"minimum": 6}]}),
            json!(1),
            &[
                "a: Invalid value: 1: a in body should be greater than or equal to 5",
                "a: Invalid value: 1: a in body should be greater than or equal to 6",
                "<nil>: Invalid value: \"\": \"a\" must validate all the schemas (allOf). None validated",
            ],
        ),
        (
            json!({"not": {"enum": ["x"]}}),
            json!("x"),
            &["<nil>: Invalid value: \"\": \"a\" must not validate the schema (not)"],
        ),
    ] {
        assert_eq!(check(schema.clone(), value.clone()), messages, "{schema} {value}");
    }
}

#[test]
fn errors_in_unchanged_values_are_ratcheted() {
    let schema = compile(&json!({"type": "object", "properties": {
        "a": {"type": "integer", "maximum": 1}, "b": {"type": "integer", "maximum": 1},
        "map": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"],
                "items": {"type": "object", "properties": {"k": {"type": "string"}, "v": {"maximum": 1}}}},
        "list": {"type": "array", "items": {"maximum": 1}}}}));

    let old = json!({"a": 5, "b": 1, "map": [{"k": "x", "v": 5}], "list": [5]});
    let fields = |new: Value| {
        let errors = SchemaValidator::new("", Features::default()).validate(&schema, &new, Some(&old));
        errors.into_iter().map(|error| error.field).collect::<Vec<String>>()
    };
    let none: [&str; 0] = [];
    assert_eq!(fields(json!({"a": 5, "b": 0, "map": [{"k": "y", "v": 1}, {"k": "x", "v": 5}], "list": [5]})), none);
    assert_eq!(fields(json!({"a": 6, "b": 2})), ["a", "b"]);
    assert_eq!(fields(json!({"map": [{"k": "x", "v": 6}], "list": [5, 1]})), ["list[0]", "map[0].v"]);
}

#[test]
fn error_paths_include_the_base() {
    let schema = compile(&json!({"type": "object", "properties": {"n": {"type": "integer"}}}));
    let errors = SchemaValidator::new("status", Features::default()).validate(&schema, &json!({"n": "x"}), None);
    assert_eq!(
        errors[0].full_message(),
        r#"status.n: Invalid value: "string": n in body must be of type integer: "string""#
    );
    assert_eq!(errors[0].kind, ErrorKind::TypeInvalid);
}

#[test]
fn duplicates_in_set_and_map_lists_are_rejected() {
    let schema = compile(&json!({"type": "object", "properties": {
        "set": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}},
        "map": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["a", "b"],
                "items": {"type": "object"}}}}));
    let errors = schema.validate_lists(&json!({
        "set": ["x", "x", "y", "x"], "map": [{"a": 1}, {"a": 1, "b": 2}, {"a": 1, "c": 3}]}));
    let texts: Vec<String> = errors.iter().map(FieldError::full_message).collect();
    assert_eq!(texts, [r#"map[2]: Duplicate value: {"a":1}"#, r#"set[1]: Duplicate value: "x""#]);
}

#[test]
fn embedded_resources_need_a_type_and_valid_metadata() {
    let schema = compile(&json!({"type": "object", "properties": {
        "template": {"type": "object", "x-kubernetes-embedded-resource": true}}}));
    let fields = |template: Value| {
        let errors = schema.validate_embedded(&json!({"template": template}), None, Features::default());
        errors.into_iter().map(|error| error.field).collect::<Vec<String>>()
    };

    let none: [&str; 0] = [];
    assert_eq!(fields(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"labels": {"a": "b"}}})), none);
    assert_eq!(
        fields(json!({"kind": "", "metadata": {"labels": {"a b": "c"}}})),
        ["template.apiVersion", "template.kind", "template.metadata.labels",]
    );
}

#[test]
fn ratcheting_ignores_order_only_in_map_lists() {
    let list = |kind: &str| {
        json!({"type": "array", "maxItems": 1, "x-kubernetes-list-type": kind, "x-kubernetes-list-map-keys": ["k"],
            "items": {"type": "object", "properties": {"k": {}, "v": {}}}})
    };

    let a = json!({"k": "a"});
    let b = json!({"k": "b"});
    let changed = json!({"k": "b", "v": 1});

    for (kind, new, valid) in [
        ("map", json!([b, a]), true),
        ("map", json!([changed, a]), false),
        ("map", json!([b, {"k": "c"}]), false),
        ("map", json!([b, a, {"k": "c"}]), false),
        ("set", json!([a, b]), true),
        ("set", json!([b, a]), false),
        ("atomic", json!([b, a]), false),
    ] {
        // The error of the enclosing object is ratcheted with that of the list.
        let schema = compile(&json!({"type": "object", "required": ["x"], "properties": {"l": list(kind)}}));
        let errors = SchemaValidator::new("", Features::default()).validate(
            &schema,
            &json!({"l": new}),
            Some(&json!({"l": [a, b]})),
        );
        assert_eq!(errors.len(), if valid { 0 } else { 2 }, "{kind} {new}");
    }
}

#[test]
fn property_count_errors_do_not_hide_other_errors() {
    assert_eq!(
        check(json!({"type": "object", "minProperties": 1, "required": ["x"]}), json!({})),
        ["a: Invalid value: 0: a in body should have at least 1 properties", "a.x: Required value"]
    );

    let schema = json!({"type": "object", "maxProperties": 1, "additionalProperties": {"maxLength": 2}});
    assert_eq!(
        check(schema, json!({"x": "long", "y": ""})),
        ["a: Too many: 2: must have at most 1 item", "a.x: Too long: may not be more than 2 bytes"]
    );
}

#[test]
fn each_error_of_a_long_list_is_reported_once() {
    let schema = json!({"type": "array", "items": {"minimum": 1, "allOf": [{"minimum": 1}]}});
    assert_eq!(check(schema.clone(), json!(vec![0; 300])).len(), 600);
    let truncated = check(schema, json!(vec![0; 20_000]));
    assert!(truncated.len() <= 1001 && truncated.iter().any(|error| error.contains("further errors are omitted")));
}

#[test]
fn the_type_undeclared_members_and_combinators_are_not_ratcheted() {
    let object = |count: i64| json!({"apiVersion": "b/v2", "free": {"x": 1}, "count": count});
    for schema in [
        json!({"properties": {"apiVersion": {"enum": ["b/v1"]}}}),
        json!({"properties": {"free": {"required": ["y"]}}}),
        json!({"allOf": [{"properties": {"free": {"properties": {"x": {"minimum": 2}}}}}]}),
    ] {
        let errors =
            SchemaValidator::new("", Features::default()).validate(&compile(&schema), &object(2), Some(&object(1)));
        assert!(!errors.is_empty(), "{schema}");
    }
}

#[test]
fn equal_patterns_are_compiled_once() {
    let pattern = |source: &str| compile(&json!({"type": "string", "pattern": source})).pattern.unwrap();
    assert!(Arc::ptr_eq(&pattern("^a+$"), &pattern("^a+$")));
    assert!(!Arc::ptr_eq(&pattern("^a+$"), &pattern("^b+$")));
}
