//! Replays the patches recorded from kube-apiserver against the objects that it had returned before.
//!
//! Server-populated fields (defaults, versions) are not compared. Every field of our result must be in the recorded
//! response, lists must match in length and order, and fields that the patch removed must be absent.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use crate::Value;

use super::{JsonPatch, MergePatch, PatchError, StrategicPatch, strategic};
use crate::codec;
use crate::model::Schema;

/// The value that replaces the recordings' time placeholders.
const TIME: &str = "2020-01-02T03:04:05.000000Z";

#[derive(Default)]
struct Results {
    applied: usize,
    rejected: usize,
    failures: Vec<String>,
}

#[test]
fn recorded_patches_match_upstream() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/oracle/scenarios");
    let mut files: Vec<PathBuf> = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    files.sort();
    let mut results = Results::default();

    // The other scenarios patch fields that the server changes afterwards: certificates, Secrets' stringData, Services.
    let about_patches = |name: &str| name.starts_with("machinery-") || name.starts_with("kind-");
    for file in files
        .iter()
        .filter(|file| file.extension().is_some_and(|extension| extension == "yaml"))
    {
        if about_patches(&file.file_stem().unwrap().to_string_lossy()) {
            replay(file, &mut results);
        }
    }

    assert!(
        results.failures.is_empty(),
        "{} of {}:\n{}",
        results.failures.len(),
        results.applied,
        results.failures.join("\n")
    );
    assert!(
        results.applied > 230 && results.rejected > 20,
        "{} applied, {} rejected",
        results.applied,
        results.rejected
    );
}

fn replay(file: &Path, results: &mut Results) {
    let text = quote_y_and_n(&std::fs::read_to_string(file).unwrap());
    let scenario = crate::yaml::to_json(text.as_bytes())
        .unwrap_or_else(|error| panic!("{}: {error}", file.display()))
        .value;
    let responses = responses_of_1_36(file);

    // The stored object at each path, as far as the responses reveal it.
    let mut objects: HashMap<String, Value> = HashMap::new();
    for (step, response) in scenario["steps"].as_array().unwrap().iter().zip(&responses) {
        let Some((method, url)) = step["do"].as_str().and_then(|line| line.split_once(' ')) else {
            continue;
        };

        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        let body = &response["body"];
        let name = format!("{}: {} {}", file.file_stem().unwrap().display(), step["do"], step["body"]);
        if method == "PATCH" && step["pad"].is_null() {
            check(&name, step, response, objects.get(path), results);
        }
        if !matches!(response["status"].as_i64(), Some(200 | 201)) || query.contains("dryRun") {
            continue;
        }

        let stored = body["metadata"]["name"].as_str().unwrap_or_default();
        let is_built_in = schema_of(body).is_some();
        match method {
            "POST" if is_built_in => _ = objects.insert(format!("{path}/{stored}"), body.clone()),
            "PUT" | "PATCH" | "GET" if is_built_in && path.ends_with(&format!("/{stored}")) => {
                objects.insert(path.to_owned(), body.clone());
            }
            "GET" => {}
            // The response does not show everything that changed.
            _ => objects
                .retain(|stored_path, _| !path.starts_with(stored_path.as_str()) && !stored_path.starts_with(path)),
        }
    }
}

/// Later releases reject bad syntax before the patch is decoded, so their responses lack the decoder's messages.
fn responses_of_1_36(scenario: &Path) -> Vec<Value> {
    let read =
        |file| std::fs::read_to_string(file).map(|text| text.replace("<time>", TIME).replace("<ip>", "10.0.0.1"));
    let latest = read(scenario.with_extension("answers.json")).unwrap();
    let mut responses: Vec<Value> = serde_json::from_str(&latest).unwrap();

    let overlay = scenario.with_file_name("../1.36").join(scenario.file_name().unwrap());
    if let Ok(earlier) = read(overlay.with_extension("json")) {
        let earlier: HashMap<usize, Value> = serde_json::from_str(&earlier).unwrap();
        earlier.into_iter().for_each(|(step, response)| responses[step - 1] = response);
    }
    responses
}

/// Quotes lone `y` and `n`, which the library that wrote the scenarios treats as strings and go-yaml does not.
fn quote_y_and_n(text: &str) -> String {
    let bytes = text.as_bytes();
    let mut quoted = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        let lone = matches!(c, 'y' | 'n')
            && at > 0
            && matches!(bytes[at - 1], b' ' | b'[' | b'{')
            && matches!(bytes.get(at + 1), Some(b',' | b'}' | b']' | b':' | b'\n'));
        if lone {
            quoted.extend(['\'', c, '\'']);
        } else {
            quoted.push(c);
        }
    }
    quoted
}

fn check(name: &str, step: &Value, response: &Value, before: Option<&Value>, results: &mut Results) {
    let body = match &step["body"] {
        Value::String(text) => text.to_string(),
        other => other.to_string(),
    };
    let content_type = step["headers"]["Content-Type"].as_str().unwrap_or_default();
    let Some(before) = before else { return };
    if body.contains("{ns}") || body.contains("{r") {
        return;
    }

    // Skip objects that the server changes after the patch: a CSR's signer is fixed, stringData becomes data, and
    // admission adds tolerations.
    let changed_afterwards = ["certificatesigningrequests", "stringData", "\"tolerations\":[{\"key\":\"lab\""];
    if changed_afterwards.iter().any(|fragment| name.contains(fragment)) {
        return;
    }
    if response["status"] == 200 && response["body"]["kind"] != before["kind"] {
        return;
    }

    let schema = schema_of(before);
    let patched = match (content_type, &schema) {
        ("application/json-patch+json", _) => JsonPatch::decode(body.as_bytes()).and_then(|p| p.apply(before.clone())),
        ("application/merge-patch+json", _) => {
            MergePatch::decode(body.as_bytes()).and_then(|p| p.apply(before.clone()))
        }
        ("application/strategic-merge-patch+json", Some(schema)) => {
            StrategicPatch::decode(body.as_bytes()).and_then(|p| p.apply(before.clone(), schema))
        }
        _ => return,
    };

    let status = response["status"].as_i64().unwrap_or_default();
    let message = response["body"]["message"].as_str().unwrap_or_default();
    let failure = match patched {
        Ok(patched) if status == 200 => {
            results.applied += 1;
            let after = &response["body"];
            let kept = schema.as_deref().map_or(Some(patched.clone()), |schema| {
                codec::decode_value(&patched, schema).ok().map(|decoded| decoded.value)
            });
            match kept {
                Some(kept) => {
                    difference(&kept, after, &mut String::new()).or_else(|| check_removals(before, &patched, after))
                }
                None => Some("does not decode".to_owned()),
            }
        }
        Ok(patched) => {
            let our_message = schema
                .as_deref()
                .and_then(|schema| strategic::convert(&mut patched.clone(), schema, &Value::Null).err());
            let converter = content_type.contains("strategic")
                && (message.contains("cannot restore") || message.contains("cannot convert"));
            (converter && !our_message.as_deref().is_some_and(|our_message| message.ends_with(our_message)))
                .then(|| format!("converter error: expected {message}, got {our_message:?}"))
        }
        Err(error) => {
            results.rejected += 1;
            let expected = match error {
                PatchError::BadRequest(_) => 400,
                PatchError::TooLarge(_) => 413,
                PatchError::Unprocessable(_) | PatchError::TestFailed(_) => 422,
                PatchError::Internal(_) => 500,
            };
            let same_message = expected == 422 || error.to_string() == message
                // The recordings do not preserve the exact object for every message.
                || message.contains("list element types");
            (status != expected || !same_message)
                .then(|| format!("got {expected} {error}, upstream returned {status} {message}"))
        }
    };

    if let Some(failure) = failure {
        results.failures.push(format!("{name}\n    {failure}"));
    }
}

fn schema_of(object: &Value) -> Option<std::sync::Arc<Schema>> {
    let api_version = object["apiVersion"].as_str()?;
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    crate::catalog::catalog().kind(group, version, object["kind"].as_str()?)
}

/// Describes the first value in `ours` that is missing or different in `theirs`.
fn difference(ours: &Value, theirs: &Value, path: &mut String) -> Option<String> {
    const SERVER_POPULATED: [&str; 8] =
        ["managedFields", "resourceVersion", "generation", "creationTimestamp", "uid", "status", "count", "eventTime"];

    match (ours, theirs) {
        (Value::Object(ours), Value::Object(theirs)) => ours.iter().find_map(|(name, ours)| {
            if SERVER_POPULATED.contains(&name.as_str()) || is_empty(ours) {
                return None;
            }

            let length = path.len();
            path.push_str(&format!(".{name}"));
            let mismatch = match theirs.get(name) {
                Some(theirs) => difference(ours, theirs, path),
                None => Some(format!("{path}: {ours} is missing upstream")),
            };
            path.truncate(length);
            mismatch
        }),
        (Value::Array(ours), Value::Array(theirs)) if ours.len() == theirs.len() => {
            ours.iter().zip(theirs).enumerate().find_map(|(index, (ours, theirs))| {
                let length = path.len();
                path.push_str(&format!("[{index}]"));
                let mismatch = difference(ours, theirs, path);
                path.truncate(length);
                mismatch
            })
        }
        _ if ours == theirs || theirs == TIME => None,
        _ => Some(format!("{path}: ours {ours}, theirs {theirs}")),
    }
}

/// Checks that top-level entries which the patch removed are absent from the response. Defaulting may restore deeper
/// ones.
fn check_removals(before: &Value, patched: &Value, after: &Value) -> Option<String> {
    ["/metadata/labels", "/metadata/annotations", "/metadata/finalizers", "/data", "/spec/template/spec/nodeSelector"]
        .into_iter()
        .filter_map(|pointer| Some((pointer, before.pointer(pointer)?.as_object()?)))
        .find_map(|(pointer, fields)| {
            fields.keys().find_map(|name| {
                let in_value = |value: &Value| value.pointer(pointer).and_then(|fields| fields.get(name)).is_some();
                (!in_value(patched) && in_value(after))
                    .then(|| format!("{pointer}: {name} was removed, but upstream kept it"))
            })
        })
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Object(fields) => fields.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::String(text) => text.is_empty() || text.starts_with('<') || text.starts_with("2020-01-02T"),
        _ => false,
    }
}
