//! Defaulting, strategy hooks and table printer for CustomResourceDefinition.

use std::collections::BTreeSet;

use kuorum_schema::api::apiextensions_v1::{
    CustomResourceConversion, CustomResourceDefinition as Crd, CustomResourceDefinitionStatus, JSONSchemaProps as Props,
};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::{Value, formats, object};

use super::validate;
use crate::crd_schema::structural;
use crate::descriptor::ResourceDescriptor;
use crate::hooks::{Context, Hooks, untyped};
use crate::table::{self, CREATED_AT, NAME, TablePrinter};

pub const HOOKS: Hooks<Crd> = Hooks {
    default: Some(default),
    prepare_create: Some(prepare_create),
    prepare_update: Some(prepare_update),
    validate_create: Some(validate::create),
    validate_update: Some(validate::update),
    warnings: Some(|new, old| new_warnings(new, old, format_warning)),
    allow_any_finalizer: true,
    ..Hooks::NONE
};

const TABLE: TablePrinter<Crd> = TablePrinter::new(
    &[
        NAME,
        table::column("Scope", "string", "Cluster/Namespaced"),
        table::column("Versions", "string", "Served versions"),
        CREATED_AT,
        table::column("Group", "string", "API group").wide(),
        table::column("Kind", "string", "CustomResource kind").wide(),
        table::column("ShortNames", "string", "Short names").wide(),
        table::column("Established", "boolean", "Established status").wide(),
    ],
    |crd, _| cells(crd),
);

/// The hooks that [`adapt`] installs for the releases that have them.
const LATER_HOOKS: Hooks<Crd> = Hooks {
    table: Some(TABLE),
    warnings: Some(|new, old| [new_warnings(new, old, format_warning), new_warnings(new, old, set_warning)].concat()),
    ..Hooks::NONE
};

pub fn adapt(descriptor: &mut ResourceDescriptor, features: Features) {
    if features.has(Change::CRD_COLUMNS) {
        descriptor.hooks.table = untyped!(LATER_HOOKS).table;
    }
    if features.has(Change::NON_SCALAR_SET_WARNING) {
        descriptor.hooks.warnings = untyped!(LATER_HOOKS).warnings;
    }
}

fn cells(crd: &Crd) -> Vec<Value> {
    let (spec, names) = (crd.spec(), crd.spec().names());
    let served = spec.versions().iter().filter(|version| version.served());
    let mut versions: Vec<String> = served
        .map(|version| format!("{}{}", version.name(), if version.storage() { "(storage)" } else { "" }))
        .collect();
    versions.sort_unstable();
    let established = crd.status().conditions().iter().any(|c| c.r#type() == "Established" && c.status() == "True");
    vec![
        crd.metadata().name().into(),
        spec.scope().into(),
        versions.join(",").into(),
        crd.metadata().creation_timestamp().into(),
        spec.group().into(),
        names.kind().into(),
        names.short_names().iter().collect::<Vec<_>>().join(",").into(),
        established.into(),
    ]
}

/// Upstream: `SetDefaults_CustomResourceDefinition`.
fn default(crd: &mut Crd) {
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
    spec.conversion_mut().set_default(object!(CustomResourceConversion { STRATEGY: "None" }));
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

fn prepare_create(crd: &mut Crd, _: &Context) {
    let status = object!(CustomResourceDefinitionStatus { STORED_VERSIONS: storage_versions(crd) });
    crd.status_mut().set(status);
}

/// Returns a warning about one subschema, if it deserves one.
type SchemaCheck = fn(&Props) -> Option<String>;

/// Returns the warnings of `check` that the old CRD did not get, sorted.
fn new_warnings(new: &Crd, old: Option<&Crd>, check: SchemaCheck) -> Vec<String> {
    let warnings = |crd: &Crd| {
        let mut found = BTreeSet::new();
        for version in crd.spec().versions() {
            collect_warnings(version.schema().open_apiv3_schema(), check, &mut found);
        }
        found
    };
    warnings(new).difference(&old.map(warnings).unwrap_or_default()).cloned().collect()
}

fn collect_warnings(schema: &Props, check: SchemaCheck, found: &mut BTreeSet<String>) {
    found.extend(check(schema));
    structural::subschemas(schema).for_each(|inner| collect_warnings(inner, check, found));
}

/// Unrecognized formats are allowed but not enforced.
fn format_warning(schema: &Props) -> Option<String> {
    let format = schema.format();
    let is_unknown = !format.is_empty() && schema.r#type() == "string" && formats::validator(format).is_none();
    is_unknown.then(|| format!("unrecognized format {format:?}"))
}

/// Upstream: `getNonScalarListTypeSetWarnings`.
fn set_warning(schema: &Props) -> Option<String> {
    let item = structural::subschema(schema.items())?.r#type();
    (schema.x_kubernetes_list_type() == Some("set") && matches!(item, "object" | "array")).then(|| {
        format!(
            "x-kubernetes-list-type: set for items of type {item:?} is not supported by server-side apply or CEL \
             validation rules"
        )
    })
}

/// Adds the current storage version to `status.storedVersions`. Upstream: `PrepareForUpdate`.
fn prepare_update(new: &mut Crd, _: &Crd, context: &Context) {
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
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn a_crd_that_preserves_unknown_fields_may_keep_a_missing_or_unstructural_schema() {
        for schema in [json!(null), json!({"openAPIV3Schema": {"properties": {"spec": {"minimum": 1}}}})] {
            let names = json!({"plural": "things", "kind": "Thing"});
            let mut old = json!({"metadata": {"name": "things.example.com"}, "status": {"acceptedNames": names},
                "spec": {"group": "example.com", "scope": "Cluster", "names": names, "preserveUnknownFields": true,
                    "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}});
            default(Crd::of_mut(&mut old));
            let errors = validate::update(Crd::of(&old), Crd::of(&old), &Context::default());
            assert!(errors.is_empty(), "{errors:?}");
            let mut pruning = old.clone();
            pruning["spec"]["preserveUnknownFields"] = false.into();
            assert!(!validate::update(Crd::of(&pruning), Crd::of(&old), &Context::default()).is_empty(), "{schema}");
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
            default(Crd::of_mut(&mut crd));
            assert_eq!(crd["spec"]["conversion"], expected);
        }
    }
}
