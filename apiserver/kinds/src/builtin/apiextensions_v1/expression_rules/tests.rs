//! Rules in the shapes that widely installed definitions have, and mistakes, with the answers of kube-apiserver 1.36.
//! Of rules that cost the same it blames any four, in the order of a Go map; here they are the first.

use serde_json::{Value, json};

use super::*;

fn complaints(part: &Value) -> Vec<String> {
    let spec = json!({"type": "object", "properties": {"part": part}});
    let mut errors = Errors::new();
    validate(&spec, &Path::new("schema"), &[], &mut errors);
    let mut shown: Vec<String> = errors.iter().map(FieldError::full).collect();
    shown.sort_unstable();
    shown
}

#[test]
fn rules_are_taken_or_refused_as_by_kube_apiserver() {
    let shapes: Vec<Value> = serde_json::from_str(include_str!("shapes.json")).unwrap();
    assert!(shapes.len() > 15);
    for shape in shapes {
        let mut wanted: Vec<&str> = shape["complaints"].as_array().unwrap().iter().filter_map(Value::as_str).collect();
        wanted.sort_unstable();
        assert_eq!(complaints(&shape["schema"]), wanted, "{}", shape["name"]);
    }
}

#[test]
fn the_factor_is_told_as_exactly_as_it_helps() {
    for (cost, factor) in
        [(10_000_001, "1.000000x"), (14_999_999, "1.500000x"), (15_000_000, "1.5x"), (2_000_000_000, "more than 100x")]
    {
        let text = exceeds("cost", cost, RULE_COST_MAX);
        assert!(text.contains(&format!("by factor of {factor} (")), "{text}");
    }
}
