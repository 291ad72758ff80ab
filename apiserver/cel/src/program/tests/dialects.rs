//! What differs between the versions of cel-go in Kubernetes 1.36, 1.37 and 1.38.

use std::sync::Arc;

use kuorum_schema::features::{Features, Release};
use kuorum_schema::json;

use crate::functions::format_value;
use crate::{Budget, Dialect, Libraries, Program, Rule, Schema, SchemaLevel, Value};

fn old_and_new() -> [Features; 2] {
    [36, 37].map(|minor| Features::defaults(Release::new(minor)))
}

fn schema() -> Arc<Schema> {
    let text = json!({"type": "string", "maxLength": 100});
    let schema = json!({"type": "object", "properties": {
        "s": text.clone(), "m": {"type": "object", "additionalProperties": text}}});
    Schema::from_openapi(&schema, SchemaLevel::Value).unwrap()
}

/// Returns the result or the error, and the cost.
fn evaluate(source: &str, features: Features) -> (String, u64) {
    let object = json!({"s": "a".repeat(50), "m": {"a.b/c-d": "x"}});
    let schema = schema();
    let program = Program::parse_rule(source, &schema, false).unwrap();
    let budget = Budget::new(Budget::PER_CALL);
    let result = program.evaluate(&[("self", Value::from_json(&object, &schema))], &budget, Dialect::of(features));
    (result.map_or_else(|error| error.to_string(), |value| format_value(&value)), budget.used())
}

fn estimate(source: &str, features: Features) -> Result<u64, String> {
    Rule::check(source, &schema(), false, Libraries::for_stored_expressions(features)).map(|rule| rule.cost)
}

#[test]
fn from_1_38_nothing_is_less_or_greater_than_nan() {
    for operator in ["<", "<=", ">", ">="] {
        for source in [format!("0.0 / 0.0 {operator} 1.0"), format!("1 {operator} double('NaN')")] {
            let results = [37, 38].map(|minor| evaluate(&source, Features::defaults(Release::new(minor))).0);
            assert_eq!(results, ["NaN values cannot be ordered", "false"], "{source}");
        }
    }
}

#[test]
fn results_differ() {
    for (source, expected) in [
        ("dyn(1).orValue(2)", ["1", "no such overload"]),
        ("dyn(1).or(optional.of(2))", ["1", "no such overload"]),
        ("optional.of(1).or(optional.of(2)).orValue(3)", ["1", "1"]),
        ("['äb'.indexOf('', 9), 'äb'.lastIndexOf('', 9), 'äb'.indexOf('', 1)]", ["[9, 9, 1]", "[2, 2, 1]"]),
        ("'a'.indexOf('', -1)", ["-1", "index out of range: -1"]),
        ("lists.range(-1)", ["[]", "lists.range: size must be non-negative, got -1"]),
        (
            "duration(dyn(size(self.s)))",
            ["type conversion error from 'int' to 'google.protobuf.Duration'", "no such overload: duration(int)"],
        ),
    ] {
        assert_eq!(old_and_new().map(|features| evaluate(source, features).0), expected, "{source}");
    }
}

#[test]
fn runtime_costs_differ() {
    for (source, expected) in [("self.s.startsWith('a')", [7, 3]), ("matches(self.s, '^[a-z]+$')", [3, 14])] {
        assert_eq!(old_and_new().map(|features| evaluate(source, features).1), expected, "{source}");
    }
}

#[test]
fn the_global_matches_is_estimated_like_the_method() {
    let [old, new] = old_and_new();
    assert_eq!(estimate("matches(self.s, '^[a-z]+$')", old), Ok(3));
    assert_eq!(estimate("matches(self.s, '^[a-z]+$')", new), Ok(84));
    assert_eq!(estimate("self.s.matches('^[a-z]+$')", new), Ok(84));
}

#[test]
fn includes_is_estimated_as_if_its_target_were_a_list() {
    let [_, new] = old_and_new();
    assert_eq!(estimate("self.s.includes('a')", new), Ok(402));
}

#[test]
fn a_field_may_have_a_name_in_backticks() {
    let [old, new] = old_and_new();
    let source = "has(self.m.`a.b/c-d`) && self.m.`a.b/c-d` == self.m.?`a.b/c-d`.value()";
    assert!(estimate(source, old).unwrap_err().contains("unsupported syntax: '`'"));
    estimate(source, new).unwrap();
    assert_eq!(evaluate(source, new).0, "true");
    assert!(
        estimate("self.s.`size`() > 0", new)
            .unwrap_err()
            .contains("mismatched input '('")
    );
}

#[test]
fn a_duration_is_no_longer_declared_for_an_integer() {
    let [old, new] = old_and_new();
    let source = "duration(size(self.s)) > duration('1s')";
    estimate(source, old).unwrap();
    assert!(
        estimate(source, new)
            .unwrap_err()
            .contains("no matching overload for 'duration' applied to '(int)'")
    );
}
