//! Runs the cases of `writes.yaml`. Only `kind` is required.
//!
//! | key | meaning |
//! |---|---|
//! | `kind`, `subresource`, `release` | the target; the release is 1.36 by default |
//! | `enabled`, `disabled` | a feature gate to turn on or off |
//! | `stored` | the object to update, which need not be valid |
//! | `write` | the new object, or a merge patch for `stored` |
//! | `errors`, `warnings` | a part of each message, in order |
//! | `result` | fields of the written object, with `null` for absent ones |

use kuorum_schema::api::Items;
use kuorum_schema::features::{Features, Release};
use kuorum_schema::{Value, codec, json, yaml};

use super::{kind_of, prepare_and_validate};
use crate::descriptor::Scope;
use crate::field::FieldError;
use crate::hooks::Context;

#[test]
fn writes_have_the_outcome_of_upstream() {
    let cases = yaml::to_json(include_bytes!("writes.yaml")).unwrap().value;
    let failure = |(name, case)| Some(format!("{name:?}: {}", run(case).err()?));
    let failures: Vec<String> = cases.as_object().unwrap().iter().filter_map(failure).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn run(case: &Value) -> Result<(), String> {
    let release = case["release"]
        .as_i64()
        .map_or(Release::BASELINE, |minor| Release::new(minor as u8));
    let mut features = Features::defaults(release);
    for (key, is_on) in [("enabled", true), ("disabled", false)] {
        if let Some(gate) = case[key].as_str() {
            features = features.with(gate.parse().unwrap(), is_on);
        }
    }

    let subresource = case["subresource"].as_str().unwrap_or_default();
    let (api_version, kind) = case["kind"].as_str().unwrap().split_once(' ').unwrap();
    let mut document = json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "a", "generation": 1}});
    let kind = kind_of(&document, features);
    if kind.descriptor.scope == Scope::Namespaced {
        document["metadata"]["namespace"] = "default".into();
    }

    let [old, mut new] = ["stored", "write"].map(|key| {
        merge(&mut document, &case[key]);
        let mut object = codec::decode_json(document.to_string().as_bytes(), &kind.schema).unwrap().value;
        kind.default(&mut object);
        object
    });
    let old = case.get("stored").map(|_| &old);
    let context = Context { subresource, features, ..Context::default() };
    let errors = prepare_and_validate(&kind, &mut new, old, &context);
    check_messages(&errors.iter().map(FieldError::full_message).collect::<Vec<_>>(), &case["errors"])?;
    check_messages(&kind.warnings(&new, old, subresource, &errors), &case["warnings"])?;

    if case.get("result").is_none_or(|fields| has_fields(&new, fields)) {
        Ok(())
    } else {
        Err(new.to_string())
    }
}

fn merge(document: &mut Value, patch: &Value) {
    for (key, value) in patch.as_object().into_iter().flatten() {
        match &mut document[key.as_str()] {
            member if member.is_object() && value.is_object() => merge(member, value),
            member => *member = value.clone(),
        }
    }
}

fn check_messages(messages: &[String], parts: &Value) -> Result<(), String> {
    let parts = Items::<&str>::of(parts);
    let matches =
        messages.len() == parts.len() && messages.iter().zip(parts).all(|(message, part)| message.contains(part));
    if matches { Ok(()) } else { Err(format!("{messages:#?}")) }
}

fn has_fields(actual: &Value, expected: &Value) -> bool {
    match expected {
        Value::Object(fields) => fields.iter().all(|(key, value)| has_fields(&actual[key], value)),
        Value::Array(items) => items.iter().enumerate().all(|(i, item)| has_fields(&actual[i], item)),
        _ => actual == expected,
    }
}
