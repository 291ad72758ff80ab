//! Fixtures for the tests of managed fields and server-side apply.

mod apply;
mod sets;
mod updates;
mod versions;

use std::sync::Arc;

use crate::{Value, json};

use super::*;
use crate::catalog;
use crate::model::Schema;

const NOW: &str = "2026-01-02T03:04:05Z";
const LATER: &str = "2026-01-02T03:04:06Z";

fn tracker<'a>(schema: &'a Schema, api_version: &'a str, kind: &'a str, now: &'a str) -> FieldTracker<'a> {
    FieldTracker {
        schema,
        api_version,
        kind,
        subresource: "",
        reset: ResetFields::NONE,
        versions: &SingleVersion,
        now,
    }
}

fn deployment() -> Arc<Schema> {
    catalog().kind("apps", "v1", "Deployment").unwrap()
}

fn config_map() -> Arc<Schema> {
    catalog().kind("", "v1", "ConfigMap").unwrap()
}

fn printed(set: &FieldSet) -> String {
    let mut out = Vec::new();
    set.print(&mut out);
    String::from_utf8(out).unwrap()
}

/// Returns one line per manager: `manager operation[/subresource] fields`.
fn owners(object: &Value) -> Vec<String> {
    let entries = managed_fields_of(object).as_array().cloned().unwrap_or_default();
    let owner = |entry: &Value| {
        let text = |key: &str| entry[key].as_str().unwrap_or_default().to_owned();
        let subresource = text("subresource");
        let slash = if subresource.is_empty() { "" } else { "/" };
        let set = FieldSet::parse(&entry["fieldsV1"]).unwrap();
        format!("{} {}{slash}{subresource} {}", text("manager"), text("operation"), printed(&set))
    };
    entries.iter().map(owner).collect()
}

fn cm(data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a", "uid": "u"}, "data": data})
}

fn applied(live: Option<&Value>, config: &Value, manager: &str, force: bool) -> Result<Value, ApplyError> {
    let schema = deployment();
    tracker(&schema, "apps/v1", "Deployment", NOW).apply(live, config, manager, force)
}

fn web(spec: Value) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec})
}

fn conflict(result: Result<Value, ApplyError>) -> String {
    match result {
        Err(error @ ApplyError::Conflicts(_)) => error.to_string(),
        other => panic!("{other:?}"),
    }
}
