//! Loads the oracle's scenarios and compares values with recorded responses, in which variable parts are placeholders.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use kuorum_kinds::registry::Registry;
use kuorum_schema::Value;
use kuorum_schema::features::{Features, Release};

/// One request of a scenario and the real server's response.
pub struct RecordedStep {
    pub method: String,
    /// The URL path without the query.
    pub path: String,
    pub query: String,
    pub headers: Value,
    /// The request body with `{ns}` substituted, or `Null` if it is absent or not JSON.
    pub body: Value,
    pub status: u64,
    pub response: Value,
    pub warnings: Vec<String>,
}

/// The kinds that the recorded server served: the GA versions of its release, under the default gates.
pub fn registry() -> Registry {
    let is_stable = |version: &str| !version.contains("alpha") && !version.contains("beta");
    Registry::serving(Features::defaults(Release::new(36)), &|descriptor| is_stable(descriptor.version))
        .expect("every descriptor has a schema")
}

/// The directory of the scenarios, in the repository.
pub fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/oracle/scenarios")
}

/// The names of all scenarios that begin with one of `prefixes`, sorted.
pub fn names(prefixes: &[&str]) -> Vec<String> {
    let mut names: Vec<String> = std::fs::read_dir(directory())
        .expect("tests/oracle/scenarios is part of the repository")
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
        .filter_map(|name| name.strip_suffix(".answers.json").map(str::to_owned))
        .filter(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)))
        .collect();
    names.sort();
    names
}

/// The steps of one scenario, with the responses of 1.36. The end-to-end tests replay those of the latest release.
pub fn read(name: &str) -> Vec<RecordedStep> {
    let yaml = std::fs::read(directory().join(format!("{name}.yaml"))).expect("scenario");
    let scenario = kuorum_schema::yaml::to_json(&yaml).expect("scenario is YAML").value;
    let responses =
        std::fs::read(directory().join(format!("{name}.answers.json"))).expect("the scenario has recorded responses");
    let mut responses: Vec<Value> = serde_json::from_slice(&responses).expect("answers are JSON");
    if let Ok(earlier) = std::fs::read(directory().join(format!("../1.36/{name}.json"))) {
        let earlier: BTreeMap<usize, Value> = serde_json::from_slice(&earlier).expect("answers by step");
        earlier.into_iter().for_each(|(step, response)| responses[step - 1] = response);
    }

    let steps = scenario["steps"].as_array().expect("steps");
    steps
        .iter()
        .zip(&responses)
        .map(|(step, response)| build_step(name, step, response))
        .collect()
}

fn build_step(name: &str, step: &Value, response: &Value) -> RecordedStep {
    let namespace = format!("o-{name}");
    let (method, url) = step["do"].as_str().and_then(|text| text.split_once(' ')).expect("do");
    let url = url.replace("{ns}", &namespace);
    let (path, query) = url.split_once('?').unwrap_or((&url, ""));
    let body = match &step["body"] {
        Value::String(text) => serde_json::from_str(&text.replace("{ns}", &namespace)).unwrap_or(Value::Null),
        Value::Null => Value::Null,
        other => serde_json::from_str(&pad(other.to_string().replace("{ns}", &namespace), &step["pad"])).expect("body"),
    };

    RecordedStep {
        method: method.to_owned(),
        path: path.to_owned(),
        query: query.to_owned(),
        headers: step["headers"].clone(),
        body,
        status: response["status"].as_u64().unwrap_or(0),
        response: response["body"].clone(),
        warnings: response["headers"]["warning"]
            .as_str()
            .map_or(Vec::new(), |text| text.lines().map(|line| line.trim_start_matches("299 - ").to_owned()).collect()),
    }
}

fn pad(mut text: String, pads: &Value) -> String {
    for (name, filler) in pads.as_object().into_iter().flatten() {
        let repeated = filler[0]
            .as_str()
            .unwrap_or("")
            .repeat(filler[1].as_u64().unwrap_or(0) as usize);
        text = text.replace(&format!("{{{name}}}"), &repeated);
    }
    text
}

/// Replaces the placeholders in a recorded object with concrete values, so that it can serve as an old object.
pub fn with_concrete_values(value: &Value) -> Value {
    match value {
        Value::String(text) => match text.as_str() {
            "<port>" => 30001.into(),
            _ => fill_placeholders(text).into(),
        },
        Value::Array(items) => items.iter().map(with_concrete_values).collect(),
        Value::Object(map) => map.iter().map(|(k, v)| (k.clone(), with_concrete_values(v))).collect(),
        other => other.clone(),
    }
}

/// Replaces the placeholders in a request or response text.
pub fn fill_placeholders(text: &str) -> String {
    text.replace("<time>", "2024-05-01T10:00:00Z")
        .replace("<uid>", "01234567-89ab-cdef-0123-456789abcdef")
        .replace("<ip>", "10.0.0.10")
        .replace("<resourceVersion>", "7")
}

/// Collects the differences between `actual` and `response`. Placeholders match anything, and `Null` differs from
/// absent.
pub fn collect_differences(actual: &Value, response: &Value, path: &str, out: &mut Vec<String>) {
    match (actual, response) {
        (Value::Object(actual), Value::Object(response)) => {
            for (key, expected) in response {
                match actual.get(key) {
                    Some(value) => collect_differences(value, expected, &format!("{path}.{key}"), out),
                    None => out.push(format!("{path}.{key}: missing, want {expected}")),
                }
            }

            for (key, value) in actual.iter().filter(|(key, _)| !response.contains_key(*key)) {
                out.push(format!("{path}.{key}: unexpected {value}"));
            }
        }
        (Value::Array(actual), Value::Array(response)) if actual.len() == response.len() => {
            for (i, (actual, response)) in actual.iter().zip(response).enumerate() {
                collect_differences(actual, response, &format!("{path}[{i}]"), out);
            }
        }
        (Value::Number(_), Value::String(placeholder)) if placeholder == "<port>" => {}
        (Value::String(actual), Value::String(pattern)) if matches(actual, pattern) => {}
        _ if actual == response => {}
        _ => out.push(format!("{path}: {actual}, want {response}")),
    }
}

const PLACEHOLDERS: [&str; 8] = ["<time>", "<uid>", "<ip>", "<rand>", "<resourceVersion>", "<age>", "<jwt>", "<n>"];

/// Returns whether `text` matches `pattern`, whose placeholders match anything.
pub fn matches(text: &str, pattern: &str) -> bool {
    let Some((offset, placeholder)) = PLACEHOLDERS
        .iter()
        .filter_map(|p| pattern.find(p).map(|offset| (offset, *p)))
        .min()
    else {
        return text == pattern;
    };

    let head = &pattern[..offset];
    let rest = &pattern[offset + placeholder.len()..];
    let Some(tail) = text.strip_prefix(head) else { return false };
    (0..=tail.len())
        .filter(|&n| tail.is_char_boundary(n))
        .any(|n| matches(&tail[n..], rest))
}
