//! Round trips of objects that Go encoded: recorded kube-apiserver responses and upstream's samples.

use std::path::{Path, PathBuf};

use super::encoded;
use crate::codec::{decode_json, decode_value, pretty, type_meta};
use crate::features::Release;
use crate::model::Schema;
use crate::{Value, catalog, json};

/// Returns the directory of the recorded kube-apiserver responses.
fn recordings() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/oracle/scenarios")
}

/// Every object in the recorded responses survives decoding and encoding.
#[test]
fn recorded_responses_round_trip() {
    let mut objects = 0;
    let mut partial = 0;
    let mut failures = Vec::new();

    for entry in std::fs::read_dir(recordings()).unwrap() {
        let path = entry.unwrap().path();
        if !path.to_string_lossy().ends_with(".answers.json") {
            continue;
        }

        let responses: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        for_each_object(&responses, &mut |object| {
            objects += 1;
            if let Err(difference) = round_trip(object, &mut partial) {
                failures.push(format!("{}: {difference}", path.file_name().unwrap().to_string_lossy()));
            }
        });
    }

    // The recorder removed a field from a few objects.
    assert!(partial <= 20, "{partial} objects are incomplete");
    assert!(objects > 1000, "only {objects} objects in {}", recordings().display());
    let listed = failures.len().min(40);
    assert!(failures.is_empty(), "{} of {objects}:\n{}", failures.len(), failures[..listed].join("\n"));
}

/// Calls `run` with each outermost object that has a kind and a version.
fn for_each_object(value: &Value, run: &mut impl FnMut(&Value)) {
    match value {
        // A value with a kind but no metadata is an object reference.
        Value::Object(members)
            if ["kind", "apiVersion", "metadata"]
                .iter()
                .all(|field| members.contains_key(*field)) =>
        {
            if members["kind"].as_str().is_some_and(|kind| kind.ends_with("List")) || members["kind"] == "Table" {
                members.values().for_each(|member| for_each_object(member, run));
            } else {
                run(value);
            }
        }
        Value::Object(members) => members.values().for_each(|member| for_each_object(member, run)),
        Value::Array(items) => items.iter().for_each(|item| for_each_object(item, run)),
        _ => {}
    }
}

fn round_trip(object: &Value, partial: &mut usize) -> Result<(), String> {
    let (Some(version), Some(name)) = (object["apiVersion"].as_str(), object["kind"].as_str()) else {
        return Ok(());
    };
    let (group, version) = version.split_once('/').unwrap_or(("", version));
    let Some(schema) = catalog().kind_in(Release::new(38), group, version, name) else {
        return Ok(()); // A custom resource.
    };

    let object = fill_placeholders(object, &schema);
    let decoded = decode_value(&object, &schema).map_err(|error| format!("{name}: {error}"))?;
    if !decoded.strict_errors.is_empty() {
        return Err(format!("{name}: {:?}", decoded.strict_errors));
    }

    let text = encoded(&decoded.value, &schema);
    let reparsed: Value = serde_json::from_str(&text).map_err(|error| format!("{name}: {error}: {text}"))?;
    if reparsed != object && without_absent(&reparsed, &object, 2) == object {
        *partial += 1;
        return Ok(());
    }

    if reparsed == object {
        Ok(())
    } else {
        Err(format!("{name}:\n  real {object}\n  ours {reparsed}"))
    }
}

/// Returns `value` without the members that `like` lacks, down to `depth` levels.
fn without_absent(value: &Value, like: &Value, depth: usize) -> Value {
    match (value, like) {
        (Value::Object(members), Value::Object(kept)) if depth > 0 => (members.iter())
            .filter_map(|(key, value)| Some((key.clone(), without_absent(value, kept.get(key)?, depth - 1))))
            .collect(),
        _ => value.clone(),
    }
}

/// Substitutes concrete values for the recorder's placeholders, such as `<time>`.
fn fill_placeholders(value: &Value, schema: &Schema) -> Value {
    use crate::model::{Node, ScalarKind};
    match (value, &schema.node) {
        (Value::String(text), Node::Scalar(ScalarKind::Time)) if text == "<time>" => json!("2020-01-02T03:04:05Z"),
        (Value::String(text), Node::Scalar(ScalarKind::MicroTime)) if text == "<time>" => {
            json!("2020-01-02T03:04:05.000001Z")
        }
        (Value::String(text), Node::Scalar(ScalarKind::Int32 | ScalarKind::Int64)) if text.starts_with('<') => json!(7),
        (Value::String(text), Node::Scalar(ScalarKind::Bytes)) if text.starts_with('<') => json!("aGk="),
        (Value::Object(members), Node::Object(object)) => members
            .iter()
            .map(|(key, value)| {
                let field = object.field(key).map(|field| fill_placeholders(value, field.schema()));
                (key.clone(), field.unwrap_or_else(|| value.clone()))
            })
            .collect(),
        (Value::Object(members), Node::Map(map)) => members
            .iter()
            .map(|(key, value)| (key.clone(), fill_placeholders(value, map.values())))
            .collect(),
        (Value::Array(items), Node::List(list)) => {
            items.iter().map(|item| fill_placeholders(item, list.items())).collect()
        }
        _ => value.clone(),
    }
}

/// Go's own samples of every kind (k8s.io/api's `testdata`), byte by byte; see `generate/README.md`.
#[test]
fn upstream_samples_round_trip() {
    let Some(folder) = kuorum_test_support::tools::upstream_fixtures() else {
        return;
    };

    let mut same = 0;
    let mut failures = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let file = path.file_name().unwrap().to_string_lossy().into_owned();
        if !file.ends_with(".json") {
            continue;
        }

        let text = std::fs::read_to_string(&path).unwrap();
        let meta = type_meta(text.as_bytes()).unwrap();
        let (group, version) = meta.api_version.split_once('/').unwrap_or(("", &meta.api_version));
        let Some(schema) = catalog().kind(group, version, &meta.kind) else {
            continue;
        };

        let decoded = decode_json(text.as_bytes(), &schema).unwrap_or_else(|error| panic!("{file}: {error}"));
        let mut out = Vec::new();
        pretty(encoded(&decoded.value, &schema).as_bytes(), &mut out);

        let ours = String::from_utf8(out).unwrap();
        if ours.trim() == text.trim() {
            same += 1;
        } else {
            let at = ours.lines().zip(text.lines()).position(|(a, b)| a != b).unwrap_or_default();
            failures.push(format!("{file}:{at}: {:?} not {:?}", ours.lines().nth(at), text.lines().nth(at)));
        }
    }

    println!("{same} samples match");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
