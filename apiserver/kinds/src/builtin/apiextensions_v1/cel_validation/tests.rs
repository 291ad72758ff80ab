//! Rules modeled on widely installed CRDs, plus invalid ones, checked against the responses of kube-apiserver 1.36.
//! Among rules of equal cost upstream reports any four (Go map order), whereas we report the first four.

use kuorum_schema::{Value, json};

use super::*;

fn error_messages(part: &Value) -> Vec<String> {
    let spec = json!({"type": "object", "properties": {"part": part}});
    let mut errors = Errors::new();
    validate(Props::of(&spec), Features::default(), &Path::new("schema"), &[], &mut errors);
    let mut rendered: Vec<String> = errors.iter().map(FieldError::full_message).collect();
    rendered.sort_unstable();
    rendered
}

#[test]
fn rules_are_accepted_or_rejected_like_upstream() {
    let cases: Vec<Value> = serde_json::from_str(include_str!("shapes.json")).unwrap();
    assert!(cases.len() > 15);
    for case in cases {
        let mut expected: Vec<&str> = case["errors"].as_array().unwrap().iter().filter_map(Value::as_str).collect();
        expected.sort_unstable();
        assert_eq!(error_messages(&case["schema"]), expected, "{}", case["name"]);
    }
}

#[test]
fn cost_factor_precision_depends_on_its_size() {
    for (cost, factor) in
        [(10_000_001, "1.000000x"), (14_999_999, "1.500000x"), (15_000_000, "1.5x"), (2_000_000_000, "more than 100x")]
    {
        let text = cost_error_message("cost", cost, RULE_COST_MAX);
        assert!(text.contains(&format!("by factor of {factor} (")), "{text}");
    }
}
