//! Defaulting and strategy hooks for CustomResourceDefinition.

use std::collections::BTreeSet;

use kuorum_schema::formats;
use kuorum_schema::{Value, json};

use super::validate;
use crate::hooks::{Context, Hooks};
use crate::value::{child, entries, existing, flag, get, is_set, items, set, set_default, set_default_text, text};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    prepare_create: Some(prepare_create),
    prepare_update: Some(prepare_update),
    validate_create: Some(validate::create),
    validate_update: Some(validate::update),
    warnings: Some(warnings),
    allow_any_finalizer: true,
    ..Hooks::NONE
};

/// Upstream: `SetDefaults_CustomResourceDefinition`.
fn default(crd: &mut Value) {
    if !is_set(crd, "status.storedVersions") {
        let stored = storage_versions(crd);
        if let (Some(status), false) = (existing(crd, "status"), stored.is_empty()) {
            set(status, "storedVersions", stored);
        }
    }
    let Some(spec) = child(crd, "spec") else { return };
    if let Some(names) = child(spec, "names") {
        let kind = text(names, "kind").to_owned();
        if !kind.is_empty() {
            set_default_text(names, "singular", &kind.to_lowercase());
            set_default_text(names, "listKind", &format!("{kind}List"));
        }
    }
    // Only an absent `conversion` is defaulted. An empty one keeps its missing strategy.
    set_default(spec, "conversion", json!({"strategy": "None"}));
    if let Some(service) = existing(spec, "conversion")
        .and_then(|conversion| existing(conversion, "webhook"))
        .and_then(|webhook| existing(webhook, "clientConfig"))
        .and_then(|client| existing(client, "service"))
    {
        set_default(service, "port", 443);
    }
}

fn prepare_create(crd: &mut Value, _: &Context) {
    set(crd, "status", json!({"storedVersions": storage_versions(crd)}));
}

/// Warns about newly added unrecognized formats, which are allowed but not enforced.
fn warnings(new: &Value, old: Option<&Value>) -> Vec<String> {
    let formats = |crd: &Value| {
        let mut unknown = BTreeSet::new();
        for version in items(crd, "spec.versions") {
            collect_unknown_formats(get(version, "schema.openAPIV3Schema"), &mut unknown);
        }
        unknown
    };
    let old_formats = old.map(formats).unwrap_or_default();
    formats(new).difference(&old_formats).map(|format| format!("unrecognized format {format:?}")).collect()
}

fn collect_unknown_formats(schema: &Value, unknown: &mut BTreeSet<String>) {
    let format = text(schema, "format");
    if !format.is_empty() && text(schema, "type") == "string" && formats::validator(format).is_none() {
        unknown.insert(format.to_owned());
    }
    for key in ["items", "additionalProperties", "not"] {
        if get(schema, key).is_object() {
            collect_unknown_formats(get(schema, key), unknown);
        }
    }
    entries(schema, "properties").for_each(|(_, property)| collect_unknown_formats(property, unknown));
    for key in ["allOf", "anyOf", "oneOf"] {
        items(schema, key).iter().for_each(|part| collect_unknown_formats(part, unknown));
    }
}

/// Adds the current storage version to `status.storedVersions`. Upstream: `PrepareForUpdate`.
fn prepare_update(new: &mut Value, _: &Value, context: &Context) {
    // A status update may also change metadata, which is how the cleanup finalizer is removed.
    if context.subresource == "status" {
        return;
    }
    let mut stored = items(new, "status.storedVersions").to_vec();
    for version in storage_versions(new) {
        if !stored.contains(&version) {
            stored.push(version);
        }
    }
    if let Some(status) = child(new, "status") {
        set(status, "storedVersions", stored);
    }
}

fn storage_versions(crd: &Value) -> Vec<Value> {
    let stored = items(crd, "spec.versions").iter().filter(|v| flag(v, "storage"));
    stored.map(|v| get(v, "name").clone()).filter(|name| is_set(&json!({"n": name}), "n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crd_that_preserves_unknown_fields_may_keep_a_missing_or_unstructural_schema() {
        for schema in [json!(null), json!({"openAPIV3Schema": {"properties": {"spec": {"minimum": 1}}}})] {
            let names = json!({"plural": "things", "kind": "Thing"});
            let mut old = json!({"metadata": {"name": "things.example.com"}, "status": {"acceptedNames": names},
                "spec": {"group": "example.com", "scope": "Cluster", "names": names, "preserveUnknownFields": true,
                    "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}});
            default(&mut old);
            let errors = validate::update(&old, &old, &Context::default());
            assert!(errors.is_empty(), "{errors:?}");
            let mut pruning = old.clone();
            pruning["spec"]["preserveUnknownFields"] = false.into();
            assert!(!validate::update(&pruning, &old, &Context::default()).is_empty(), "{schema}");
        }
    }

    #[test]
    fn only_a_missing_conversion_gets_a_strategy() {
        for (conversion, expected) in [
            (json!(null), json!({"strategy": "None"})),
            (json!({}), json!({})),
            (
                json!({"strategy": "Webhook", "webhook": {"clientConfig": {"service": {"name": "s"}}}}),
                json!({"strategy": "Webhook", "webhook": {"clientConfig": {"service": {"name": "s", "port": 443}}}}),
            ),
        ] {
            let mut crd = json!({"spec": {"conversion": conversion}});
            default(&mut crd);
            assert_eq!(get(&crd, "spec.conversion"), &expected);
        }
    }
}
