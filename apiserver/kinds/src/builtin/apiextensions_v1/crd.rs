//! Defaulting, strategy hooks and table printer for CustomResourceDefinition.

use std::collections::BTreeSet;

use kuorum_schema::api::apiextensions_v1::{
    CustomResourceConversion, CustomResourceDefinition as Crd, JSONSchemaProps as Props,
};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::{Value, object};

use super::validate;
use crate::crd_schema::openapi::is_known_format;
use crate::crd_schema::{defaults, structural};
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
    validates_create_metadata: false,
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

/// Earlier releases warn only about the formats of strings.
const EARLIER_HOOKS: Hooks<Crd> = Hooks {
    warnings: Some(|new, old| new_warnings(new, old, string_format_warning)),
    ..Hooks::NONE
};

/// The earliest ones do not recognize the formats of Kubernetes names either.
const EARLIEST_HOOKS: Hooks<Crd> = Hooks {
    warnings: Some(|new, old| new_warnings(new, old, earliest_format_warning)),
    ..Hooks::NONE
};

fn string_format_warning(schema: &Props) -> Option<String> {
    if schema.r#type() != "string" {
        return None;
    }
    format_warning(schema)
}

fn earliest_format_warning(schema: &Props) -> Option<String> {
    if schema.r#type() == "string" && schema.format().starts_with("k8s") {
        return Some(format!("unrecognized format {:?}", schema.format()));
    }
    string_format_warning(schema)
}

pub fn adapt(descriptor: &mut ResourceDescriptor, features: Features) {
    if !features.has(Change::CRD_NAME_FORMATS) {
        descriptor.hooks.warnings = untyped!(EARLIEST_HOOKS).warnings;
    } else if !features.has(Change::CRD_NUMERIC_FORMATS) {
        descriptor.hooks.warnings = untyped!(EARLIER_HOOKS).warnings;
    }

    if features.has(Change::CRD_COLUMNS) {
        descriptor.hooks.table = untyped!(LATER_HOOKS).table;
    }
    if features.has(Change::NON_SCALAR_SET_WARNING) {
        descriptor.hooks.warnings = untyped!(LATER_HOOKS).warnings;
    }
}

fn cells(crd: &Crd) -> Vec<Value> {
    let spec = crd.spec();
    let names = crd.spec().names();
    let served = spec.versions().iter().filter(|version| version.served());
    let mut versions: Vec<String> = served
        .map(|version| format!("{}{}", version.name(), if version.storage() { "(storage)" } else { "" }))
        .collect();
    versions.sort_unstable();

    let established = crd
        .status()
        .conditions()
        .iter()
        .any(|c| c.r#type() == "Established" && c.status() == "True");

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
        add_stored_version(crd);
    }

    let spec = crd.spec_mut().or_insert();
    let names = spec.names_mut().or_insert();
    let kind = names.kind().to_owned();
    if !kind.is_empty() {
        names.singular_mut().set_default(kind.to_lowercase());
        names.list_kind_mut().set_default(format!("{kind}List"));
    }

    // Only an absent `conversion` is defaulted. An empty one keeps its missing strategy.
    spec.conversion_mut()
        .set_default(object!(CustomResourceConversion { STRATEGY: "None" }));
    let conversion = spec.conversion_mut().or_insert();
    // The internal type has only the fields of `webhook`, so an empty one gets lost.
    if !conversion.webhook().is_set() {
        conversion.webhook_mut().remove();
    }

    let client = conversion
        .webhook_mut()
        .existing()
        .and_then(|webhook| webhook.client_config_mut().existing());
    if let Some(service) = client.and_then(|client| client.service_mut().existing()) {
        service.port_mut().set_default(443);
    }
}

fn prepare_create(crd: &mut Crd, _: &Context) {
    add_stored_version(crd);
    prune_defaults(crd);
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
    warnings(new)
        .difference(&old.map(warnings).unwrap_or_default())
        .cloned()
        .collect()
}

fn collect_warnings(schema: &Props, check: SchemaCheck, found: &mut BTreeSet<String>) {
    found.extend(check(schema));
    structural::subschemas(schema).for_each(|inner| collect_warnings(inner, check, found));
}

/// Unrecognized formats are allowed but not enforced.
fn format_warning(schema: &Props) -> Option<String> {
    let format = schema.format();
    let is_unknown = !format.is_empty() && !is_known_format(schema.r#type(), format);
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
    add_stored_version(new);
    prune_defaults(new);
}

fn add_stored_version(crd: &mut Crd) {
    let Some(storage) = crd.spec().versions().iter().find(|version| version.storage()) else {
        return;
    };

    let name = Value::from(storage.name());
    let mut stored = crd.status().stored_versions().as_slice().to_vec();
    if !stored.contains(&name) {
        stored.push(name);
        crd.status_mut().or_insert().stored_versions_mut().set(stored);
    }
}

fn prune_defaults(crd: &mut Crd) {
    for version in crd.spec_mut().or_insert().versions_mut().items() {
        if let Some(schema) = version
            .schema_mut()
            .existing()
            .and_then(|schema| schema.open_apiv3_schema_mut().existing())
        {
            defaults::prune_metadata(schema);
        }
    }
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

    fn defaulted(versions: Value) -> Value {
        let mut crd = json!({"metadata": {"name": "things.example.com"}, "spec": {"group": "example.com",
            "scope": "Cluster", "names": {"plural": "things", "kind": "Thing"}, "versions": versions}});
        default(Crd::of_mut(&mut crd));
        crd
    }

    #[test]
    fn one_mistake_can_have_several_causes() {
        let schema = json!({"type": "object", "properties": {"a": {"type": "boolean", "default": false}}});
        let version = json!({"name": "v1", "storage": true, "schema": {"openAPIV3Schema": schema}});
        let mut preserving = defaulted(json!([version]));
        preserving["spec"]["preserveUnknownFields"] = true.into();

        let selectable = json!({"name": "v2", "selectableFields": [{"jsonPath": ".a"}]});
        for (crd, expected) in [
            (defaulted(json!([version, version])), "spec.versions spec.versions status.storedVersions"),
            (preserving, "spec.preserveUnknownFields spec.preserveUnknownFields"),
            (
                defaulted(json!([version, selectable])),
                "spec.versions[1].schema.openAPIV3Schema spec.versions[1].selectableFields",
            ),
        ] {
            let errors = validate::create(Crd::of(&crd), &Context::default());
            assert_eq!(errors.into_iter().map(|error| error.field).collect::<Vec<_>>().join(" "), expected);
        }
    }

    #[test]
    fn a_format_is_recognized_only_on_its_type() {
        for (kind, format, warns) in [("integer", "float", true), ("", "int32", true), ("number", "float", false)] {
            assert_eq!(format_warning(Props::of(&json!({"type": kind, "format": format}))).is_some(), warns);
        }
    }
}
