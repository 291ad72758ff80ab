//! Checks that every field of a configuration file has an effect, or is reported as ignored.

mod shape;

use kuorum_schema::{Value, json, yaml};

pub use self::shape::shape;
use crate::log::logged;

/// Stands for the index in the path of a list's item.
const ITEM: &str = "[]";

/// Asserts that each field of `shape` is in one of the YAML `examples`, and that it matters there: another value
/// changes the settings, no other value is accepted, or the log names the field as ignored.
///
/// `load` describes the settings that the server would use, or returns `None` if it rejects the document.
#[track_caller]
pub fn assert_fields_have_effects(shape: &Value, examples: &[&str], load: impl Fn(&Value) -> Option<String>) {
    let idle = fields_without_effect(shape, examples, &load);
    assert!(idle.is_empty(), "no example shows that these fields have an effect, or are reported as ignored: {idle:?}");
}

fn fields_without_effect(shape: &Value, examples: &[&str], load: &dyn Fn(&Value) -> Option<String>) -> Vec<String> {
    let examples: Vec<Value> = examples
        .iter()
        .map(|text| yaml::to_json(text.as_bytes()).expect(text).value)
        .collect();
    let has_effect = |path: &[&str]| {
        let found = examples
            .iter()
            .flat_map(|example| pointers(example, path).into_iter().map(move |at| (example, at)));
        let found: Vec<_> = found.collect();
        let values: Vec<_> = found.iter().filter_map(|(example, at)| example.pointer(at)).collect();
        let name = path.iter().rfind(|name| **name != ITEM).expect("a document is an object");
        found.iter().any(|(example, at)| matters(example, at, name, &values, load))
    };

    leaves(shape)
        .into_iter()
        .filter(|path| !has_effect(path))
        .map(|path| path.join("."))
        .collect()
}

/// Tries the field's `values` in all examples, and values that are close to its own.
fn matters(example: &Value, at: &str, name: &str, values: &[&Value], load: &dyn Fn(&Value) -> Option<String>) -> bool {
    let settings = load(example).unwrap_or_else(|| panic!("the example is rejected: {example}"));
    let own = example.pointer(at).expect("the pointer was found in the example");
    let others = values
        .iter()
        .copied()
        .cloned()
        .chain(neighbors(own))
        .filter(|value| value != own);

    let load_with = |value: Value| {
        let mut changed = example.clone();
        *changed.pointer_mut(at)? = value;
        let (settings, log) = logged(|| load(&changed));
        Some((settings?, log.lines().any(|line| line.contains(name) && line.contains("ignored"))))
    };
    let accepted: Vec<_> = others.filter_map(load_with).collect();
    accepted.is_empty() || accepted.iter().any(|(other, is_reported)| *other != settings || *is_reported)
}

fn neighbors(value: &Value) -> Vec<Value> {
    match (value.as_str(), value.as_bool(), value.as_i64()) {
        (Some(text), ..) => vec![Value::Null, json!(format!("{text}x")), json!(format!("1{text}"))],
        (_, Some(flag), _) => vec![json!(!flag)],
        (.., Some(number)) => vec![json!(number + 1)],
        _ => vec![Value::Null],
    }
}

/// Returns the path of each field that has no fields or items of its own.
fn leaves(shape: &Value) -> Vec<Vec<&str>> {
    let fields = shape
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, value)| (name.as_str(), value));
    let children: Vec<_> = fields
        .chain(shape.as_array().into_iter().flatten().map(|item| (ITEM, item)))
        .collect();
    if children.is_empty() {
        return vec![Vec::new()];
    }

    let paths = children
        .into_iter()
        .flat_map(|(name, child)| leaves(child).into_iter().map(move |rest| (name, rest)));
    paths.map(|(name, rest)| [vec![name], rest].concat()).collect()
}

/// Returns the JSON pointers of the values at `path`.
fn pointers(value: &Value, path: &[&str]) -> Vec<String> {
    let Some((name, rest)) = path.split_first() else {
        return vec![String::new()];
    };

    let children: Vec<(String, &Value)> = match *name {
        ITEM => value
            .as_array()
            .into_iter()
            .flatten()
            .enumerate()
            .map(|(at, item)| (at.to_string(), item))
            .collect(),
        name => value.get(name).map(|child| (name.to_owned(), child)).into_iter().collect(),
    };
    let below = |(key, child): (String, &Value)| pointers(child, rest).into_iter().map(move |at| format!("/{key}{at}"));
    children.into_iter().flat_map(below).collect()
}

#[cfg(test)]
mod tests {
    use kuorum_schema::configuration::File;
    use serde::Deserialize;

    use super::*;

    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Rule {
        used: Option<u32>,
        reported: bool,
        #[serde(rename = "dropped")]
        _dropped: String,
        #[serde(rename = "untested")]
        _untested: Vec<String>,
    }

    #[derive(Deserialize)]
    struct Rules {
        rules: Vec<Rule>,
    }

    #[test]
    fn a_field_that_is_dropped_or_has_no_example_is_found() {
        let load = |document: &Value| {
            let Rules { rules } = File::from(document.clone()).decode_strictly().ok()?;
            if rules[0].reported {
                tracing::warn!("reported is ignored");
            }
            Some(format!("{:?}", rules[0].used))
        };
        let mut idle =
            fields_without_effect(&shape::<Rules>(), &["rules: [{used: 1, reported: false, dropped: a}]"], &load);
        idle.sort();
        assert_eq!(idle, ["rules.[].dropped", "rules.[].untested.[]"]);
    }
}
