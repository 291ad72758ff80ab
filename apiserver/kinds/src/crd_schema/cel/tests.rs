//! Tests of the evaluation of rules.

use super::*;
use kuorum_schema::json;

fn rules(a_schema: Value) -> (CelValidator, SchemaNode) {
    let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": {
        "a": a_schema, "b": {"type": "integer"}}}}});
    (CelValidator::compile(JSONSchemaProps::of(&schema)).unwrap(), SchemaNode::compile(JSONSchemaProps::of(&schema)))
}

fn check(a_schema: &Value, new: Value, old: Option<Value>) -> Vec<String> {
    let object = |a: Value| json!({"spec": {"a": a}});
    let (rules, node) = rules(a_schema.clone());
    let mut errors = Errors::new();
    rules.validate(&node, &object(new), old.map(object).as_ref(), Features::default(), &mut errors);
    errors.iter().map(FieldError::full_message).collect()
}

#[test]
fn failed_rules_use_their_message_and_reason() {
    let with = |rule: Value| json!({"type": "integer", "x-kubernetes-validations": [rule]});
    for (rule, msg) in [
        (json!({"rule": "self < 5"}), "spec.a: Invalid value: 7: failed rule: self < 5"),
        (json!({"rule": "self < 5", "message": " too much "}), "spec.a: Invalid value: 7: too much"),
        (json!({"rule": "self < 5", "messageExpression": "'got ' + string(self)"}), "spec.a: Invalid value: 7: got 7"),
        (json!({"rule": "self < 5", "message": "m", "messageExpression": "' '"}), "spec.a: Invalid value: 7: m"),
        (json!({"rule": "self < 5", "reason": "FieldValueForbidden"}), "spec.a: Forbidden: failed rule: self < 5"),
        (
            json!({"rule": "self / 0 == 1"}),
            r#"spec.a: Invalid value: "integer": division by zero evaluating rule: self / 0 == 1"#,
        ),
    ] {
        assert_eq!(check(&with(rule.clone()), json!(7), None), [msg], "{rule}");
    }
}

#[test]
fn transition_rules_compare_with_old_self() {
    let none: [&str; 0] = [];
    let frozen = json!({"type": "string", "x-kubernetes-validations": [{"rule": "self == oldSelf"}]});
    assert_eq!(check(&frozen, json!("x"), None), none);
    assert_eq!(check(&frozen, json!("x"), Some(json!("x"))), none);
    assert_eq!(check(&frozen, json!("y"), Some(json!("x"))).len(), 1);

    let once = json!({"type": "string", "x-kubernetes-validations": [
        {"rule": "oldSelf.hasValue() || self == 'first'", "optionalOldSelf": true}]});
    assert_eq!(check(&once, json!("x"), None).len(), 1);

    let keyed = json!({"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"],
        "items": {"type": "object", "properties": {"k": {"type": "string"}, "v": {"type": "integer"}},
            "x-kubernetes-validations": [{"rule": "self.v >= oldSelf.v", "message": "less", "fieldPath": ".v"}]}});
    let errors = check(&keyed, json!([{"k": "n", "v": 0}, {"k": "a", "v": 1}]), Some(json!([{"k": "a", "v": 2}])));
    assert_eq!(errors, ["spec.a[1].v: Invalid value: less"]);
}

#[test]
fn ratcheted_failures_become_warnings() {
    let schema = json!({"type": "integer", "x-kubernetes-validations": [{"rule": "self < 5", "message": "much"}]});
    let (rules, node) = rules(schema);
    let old = json!({"spec": {"a": 7, "b": 1}});
    let new = json!({"spec": {"a": 7, "b": 2}});
    let mut errors = Errors::new();
    rules.validate(&node, &new, Some(&old), Features::default(), &mut errors);
    assert!(errors.is_empty());
    assert_eq!(errors.ratcheted.unwrap()[0].full_message(), "spec.a: Invalid value: 7: much");
}

#[test]
fn message_expressions_count_toward_the_object_budget() {
    // Each message costs 900,000 or 1,100,000. The limits are 1,000,000 per call and 10,000,000 per object.
    let errors = |length: usize| {
        let rule =
            json!({"rule": "false", "messageExpression": format!("string(self.contains('{}'))", "b".repeat(length))});
        let list = json!({"type": "array", "items": {"type": "string", "x-kubernetes-validations": [rule]}});
        check(&list, json!(vec!["a".repeat(10_000); 20]), None)
    };
    let within = errors(9_000);
    let above = errors(11_000);
    assert_eq!((within.len(), above.len()), (12, 1));
    assert!(within[11].ends_with(&format!("messageExpression evaluation {OUT_OF_BUDGET}")), "{}", within[11]);
    assert!(above[0].contains("call cost exceeds limit for messageExpression: \"string("));
}

#[test]
fn rules_without_a_result_are_not_ratcheted() {
    let items = json!({"type": "integer", "x-kubernetes-validations": [{"rule": "1 / self > 0"}]});
    for (kind, expected) in [("array", "division by zero"), ("object", NO_TYPE)] {
        let errors = check(&json!({"type": kind, "items": items}), json!([0]), Some(json!([0])));
        assert!(errors.concat().contains(expected), "{errors:?}");
    }
}
