//! Defaulting and strategy hooks for CustomResourceDefinition.

use std::collections::BTreeSet;

use kuorum_schema::api::apiextensions_v1::{CustomResourceDefinition as Crd, JSONSchemaProps as Props};
use kuorum_schema::formats;
use kuorum_schema::{Value, json};

use super::{structural, validate};
use crate::hooks::{Context, Hooks};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    prepare_create: Some(prepare_create),
    prepare_update: Some(prepare_update),
    validate_create: Some(validate::create),
    validate_update: Some(validate::update),
    warnings: Some(|new, old| warnings(Crd::of(new), old.map(Crd::of))),
    allow_any_finalizer: true,
    ..Hooks::NONE
};

/// Upstream: `SetDefaults_CustomResourceDefinition`.
fn default(crd: &mut Value) {
    let crd = Crd::of_mut(crd);
    if crd.status().stored_versions().is_empty() {
        let stored = storage_versions(crd);
        if let (Some(status), false) = (crd.status_mut().existing(), stored.is_empty()) {
            status.stored_versions_mut().set(stored);
        }
    }
    let spec = crd.spec_mut().or_insert();
    let names = spec.names_mut().or_insert();
    let kind = names.kind().to_owned();
    if !kind.is_empty() {
        names.singular_mut().set_default(kind.to_lowercase());
        names.list_kind_mut().set_default(format!("{kind}List"));
    }
    // Only an absent `conversion` is defaulted. An empty one keeps its missing strategy.
    spec.conversion_mut().set_default(json!({"strategy": "None"}));
    if let Some(service) = spec
        .conversion_mut()
        .existing()
        .and_then(|conversion| conversion.webhook_mut().existing())
        .and_then(|webhook| webhook.client_config_mut().existing())
        .and_then(|client| client.service_mut().existing())
    {
        service.port_mut().set_default(443);
    }
}

fn prepare_create(crd: &mut Value, _: &Context) {
    let crd = Crd::of_mut(crd);
    let status = json!({"storedVersions": storage_versions(crd)});
    crd.status_mut().set(status);
}

/// Warns about newly added unrecognized formats, which are allowed but not enforced.
fn warnings(new: &Crd, old: Option<&Crd>) -> Vec<String> {
    let formats = |crd: &Crd| {
        let mut unknown = BTreeSet::new();
        for version in crd.spec().versions() {
            collect_unknown_formats(version.schema().open_apiv3_schema(), &mut unknown);
        }
        unknown
    };
    let old_formats = old.map(formats).unwrap_or_default();
    formats(new).difference(&old_formats).map(|format| format!("unrecognized format {format:?}")).collect()
}

fn collect_unknown_formats(schema: &Props, unknown: &mut BTreeSet<String>) {
    let format = schema.format();
    if !format.is_empty() && schema.r#type() == "string" && formats::validator(format).is_none() {
        unknown.insert(format.to_owned());
    }
    structural::subschemas(schema).for_each(|inner| collect_unknown_formats(inner, unknown));
}

/// Adds the current storage version to `status.storedVersions`. Upstream: `PrepareForUpdate`.
fn prepare_update(new: &mut Value, _: &Value, context: &Context) {
    let new = Crd::of_mut(new);
    // A status update may also change metadata, which is how the cleanup finalizer is removed.
    if context.subresource == "status" {
        return;
    }
    let mut stored = new.status().stored_versions().as_slice().to_vec();
    for version in storage_versions(new) {
        if !stored.contains(&version) {
            stored.push(version);
        }
    }
    new.status_mut().or_insert().stored_versions_mut().set(stored);
}

fn storage_versions(crd: &Crd) -> Vec<Value> {
    let stored = crd.spec().versions().iter().filter(|version| version.storage() && !version.name().is_empty());
    stored.map(|version| version.name().into()).collect()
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
            assert_eq!(crd["spec"]["conversion"], expected);
        }
    }
}
