//! Validation of a CRD, except for its schemas. Upstream: `apiextensions-apiserver/pkg/apis/apiextensions/validation`.

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::names;

use super::approval::{self, Approval};
use super::ca_bundle;
use super::cel_validation;
use super::schema_validation::{self, CelRules};
use crate::builtin::admissionregistration_v1::webhook_client;
use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::internal;
use crate::path::Path;
use crate::validators::{invalid_joined, required_one_of, validate_immutable};
use crate::value::{equal, flag, get, index_by, is_set, items, text, text_set};

const WARNING_MAX: usize = 256;
const COLUMN_TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
const COLUMN_FORMATS: [&str; 8] = ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
/// The required fields of `spec.names`.
const NAMES: [&str; 4] = ["plural", "singular", "kind", "listKind"];

/// Upstream: `ValidateCustomResourceDefinition`.
pub fn create(crd: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    let name = text(crd, "metadata.name");
    let expected = format!("{}.{}", text(crd, "spec.names.plural"), text(crd, "spec.group"));
    if !name.is_empty() && name != expected {
        errors.push(FieldError::invalid("metadata.name", &name.into(), "must be spec.names.plural+\".\"+spec.group"));
    }
    validate_spec(crd, None, &mut errors);
    validate_status(crd, &mut errors);
    validate_stored_versions(crd, &mut errors);
    validate_api_approval(crd, None, &mut errors);
    validate_preserve_unknown_fields(crd, None, &mut errors);
    errors
}

/// Upstream: `ValidateCustomResourceDefinitionUpdate`.
pub fn update(new: &Value, old: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        validate_status(new, &mut errors);
        return errors;
    }
    validate_spec(new, Some(old), &mut errors);
    let (new_spec, old_spec, path) = (get(new, "spec"), get(old, "spec"), Path::new("spec"));
    let established =
        items(old, "status.conditions").iter().any(|c| text(c, "type") == "Established" && text(c, "status") == "True");
    if established {
        validate_ca_bundle(new_spec, old_spec, &path, &mut errors);
        validate_immutable(get(new_spec, "scope"), get(old_spec, "scope"), path.child("scope"), &mut errors);
        let kind = path.child("names");
        validate_immutable(get(new_spec, "names.kind"), get(old_spec, "names.kind"), kind.child("kind"), &mut errors);
    }
    validate_immutable(get(new_spec, "group"), get(old_spec, "group"), path.child("group"), &mut errors);
    let plural = path.child("names");
    validate_immutable(
        get(new_spec, "names.plural"),
        get(old_spec, "names.plural"),
        plural.child("plural"),
        &mut errors,
    );
    validate_status(new, &mut errors);
    validate_stored_versions(new, &mut errors);
    validate_api_approval(new, Some(old), &mut errors);
    validate_preserve_unknown_fields(new, Some(old), &mut errors);
    errors
}

/// Upstream: `validateCustomResourceDefinitionSpec`.
fn validate_spec(crd: &Value, old: Option<&Value>, errors: &mut Errors) {
    let (spec, path) = (get(crd, "spec"), Path::new("spec"));
    validate_group(text(spec, "group"), path.child("group"), errors);
    required_one_of(spec, "scope", &["Cluster", "Namespaced"], &path, errors);

    let list = items(spec, "versions");
    let shared = |key: &str| list.first().filter(|first| list.iter().all(|v| equal(get(v, key), get(first, key))));
    let schema = shared("schema").filter(|version| get(version, "schema.openAPIV3Schema").is_object());
    let (subresources, columns) = (shared("subresources"), shared("additionalPrinterColumns"));
    let selectable = shared("selectableFields");
    let versions_path = path.child("versions");
    let previous = index_by(old.into_iter().flat_map(|old| items(old, "spec.versions")), "name");
    let before = |version: &Value| previous.get(text(version, "name")).copied();
    // A CRD from v1beta1 may keep a schema that is absent or not structural, as long as its objects are not pruned.
    let is_exempt = |version: &Value| {
        flag(spec, "preserveUnknownFields")
            && before(version).is_some_and(|before| get(before, "schema") == get(version, "schema"))
    };
    for (i, version) in list.iter().enumerate() {
        if !get(version, "schema.openAPIV3Schema").is_object() && !is_exempt(version) {
            let (field_path, key) = (versions_path.index(i), "schema");
            errors.push(FieldError::required(field_path.child(key).child("openAPIV3Schema"), ""));
        }
    }
    for (i, version) in list.iter().enumerate() {
        let (path, name) = (versions_path.index(i), text(version, "name"));
        validate_dns_label(name, path.child("name"), errors);
        validate_deprecation_warning(version, &path, errors);
        if schema.is_none() && !is_exempt(version) {
            self::validate_schema(version, has_status(version), before(version), &path.child("schema"), errors);
        }
        if subresources.is_none() {
            validate_scale(get(version, "subresources.scale"), &path.child("subresources"), errors);
        }
        if columns.is_none() {
            self::validate_columns(version, &path, errors);
        }
        if selectable.is_none() {
            let without = "may only be set when `version.schema.openAPIV3Schema` is not included";
            validate_selectable_fields(version, schema.is_some().then_some(without), &path, errors);
        }
    }
    let rendered = || match list {
        [] => get(spec, "versions").to_string(),
        list => format_versions(
            list,
            [
                ("schema", schema.is_some()),
                ("subresources", subresources.is_some()),
                ("additionalPrinterColumns", columns.is_some()),
            ],
        ),
    };
    if text_set(list, "name").len() < list.len() {
        errors.push(FieldError::invalid_rendered(versions_path, &rendered(), "must contain unique version names"));
    }
    if list.iter().filter(|version| flag(version, "storage")).count() != 1 {
        let detail = "must have exactly one version marked as storage version";
        errors.push(FieldError::invalid_rendered(versions_path, &rendered(), detail));
    }
    if let Some(first) = list.first().filter(|first| is_set(first, "name")) {
        validate_dns_label(text(first, "name"), path.child("version"), errors);
    }

    let names_path = path.child("names");
    for key in NAMES.into_iter().filter(|key| !is_set(get(spec, "names"), key)) {
        errors.push(FieldError::required(names_path.child(key), ""));
    }
    validate_names(get(spec, "names"), &names_path, errors);
    if let Some(version) = schema.filter(|version| !is_exempt(version)) {
        self::validate_schema(version, list.iter().any(has_status), before(version), &path.child("validation"), errors);
    }
    if let Some(version) = subresources {
        validate_scale(get(version, "subresources.scale"), &path.child("subresources"), errors);
    }
    if let Some(version) = columns {
        self::validate_columns(version, &path, errors);
    }
    if let Some(version) = selectable {
        let without = "may only be set when validations.schema is included";
        validate_selectable_fields(version, schema.is_none().then_some(without), &path, errors);
    }
    validate_conversion(get(spec, "conversion"), &path.child("conversion"), errors);
}

/// Formats the versions like Go's internal type, which hoists the fields that all versions share into the spec.
fn format_versions(list: &[Value], shared_keys: [(&str, bool); 3]) -> String {
    let mut list = list.to_vec();

    for version in &mut list {
        for (key, shared) in shared_keys {
            if shared && let Some(fields) = version.as_object_mut() {
                fields.remove(key);
            }
        }
    }
    internal::render_list("CustomResourceDefinitionVersion", &Value::from(list))
}

fn validate_dns_label(label: &str, path: Path, errors: &mut Errors) {
    invalid_joined(path, label, names::validate_dns1035_label(label), errors);
}

fn validate_group(group: &str, path: Path, errors: &mut Errors) {
    if group.is_empty() {
        errors.push(FieldError::required(path, ""));
        return;
    }
    let messages = names::validate_dns1123_subdomain(group);
    if !messages.is_empty() {
        errors.push(FieldError::invalid(path, &group.into(), &messages.join(",")));
    } else if !group.contains('.') {
        errors.push(FieldError::invalid(path, &group.into(), "should be a domain with at least one dot"));
    }
}

/// Upstream: `validateDeprecationWarning`.
fn validate_deprecation_warning(version: &Value, path: &Path, errors: &mut Errors) {
    let Some(warning) = get(version, "deprecationWarning").as_str() else { return };
    let mut add_error = |detail: &str| {
        errors.push(FieldError::invalid(path.child("deprecationWarning"), &warning.into(), detail));
    };
    if !flag(version, "deprecated") {
        return add_error("can only be set for deprecated versions");
    }
    let unprintable = warning.char_indices().find(|(_, c)| c.is_control() || (c.is_whitespace() && *c != ' '));
    let messages = [
        (warning.len() > WARNING_MAX).then(|| format!("must be <= {WARNING_MAX} characters long")),
        warning.is_empty().then(|| "must not be an empty string".to_owned()),
        unprintable.map(|(offset, _)| {
            format!("must only contain printable UTF-8 characters; non-printable character found at index {offset}")
        }),
    ];
    messages.into_iter().flatten().for_each(|msg| add_error(&msg));
}

fn has_status(version: &Value) -> bool {
    get(version, "subresources.status").is_object()
}

fn validate_schema(version: &Value, with_status: bool, before: Option<&Value>, path: &Path, errors: &mut Errors) {
    let schema = get(version, "schema.openAPIV3Schema");
    if schema.is_object() {
        // CEL rules that were accepted once are not recompiled, even if a later release would reject them.
        let unchanged = before.is_some_and(|before| get(before, "schema.openAPIV3Schema") == schema);
        let expressions = if unchanged { CelRules::Accepted } else { CelRules::New };
        schema_validation::validate(schema, with_status, expressions, &path.child("openAPIV3Schema"), errors);
    }
}

/// Upstream: `ValidateCustomResourceDefinitionSubresources`.
fn validate_scale(scale: &Value, path: &Path, errors: &mut Errors) {
    if !scale.is_object() {
        return;
    }
    let path = path.child("scale");
    for (key, roots, is_required, detail) in [
        ("specReplicasPath", &[".spec."] as &[&str], true, "should be a json path under .spec"),
        ("statusReplicasPath", &[".status."], true, "should be a json path under .status"),
        ("labelSelectorPath", &[".spec.", ".status."], false, "should be a json path under either .spec or .status"),
    ] {
        let (json_path, field_path) = (text(scale, key), path.child(key));
        if json_path.is_empty() {
            if is_required {
                errors.push(FieldError::required(field_path, ""));
            }
        } else if !json_path.starts_with('.') {
            errors.push(FieldError::invalid(
                field_path,
                &json_path.into(),
                "must be a simple json path starting with .",
            ));
        } else if !roots.iter().any(|root| json_path.starts_with(root)) {
            errors.push(FieldError::invalid(field_path, &json_path.into(), detail));
        }
    }
}

/// Upstream: `ValidateCustomResourceColumnDefinition`.
fn validate_columns(version: &Value, path: &Path, errors: &mut Errors) {
    let list = path.child("additionalPrinterColumns");
    for (i, column) in items(version, "additionalPrinterColumns").iter().enumerate() {
        let path = list.index(i);
        if !is_set(column, "name") {
            errors.push(FieldError::required(path.child("name"), ""));
        }
        let detail = format!("must be one of {}", COLUMN_TYPES.join(","));
        match text(column, "type") {
            "" => errors.push(FieldError::required(path.child("type"), &detail)),
            kind if !COLUMN_TYPES.contains(&kind) => {
                errors.push(FieldError::invalid(path.child("type"), &kind.into(), &detail));
            }
            _ => {}
        }
        let format = text(column, "format");
        if !format.is_empty() && !COLUMN_FORMATS.contains(&format) {
            let detail = format!("must be one of {}", COLUMN_FORMATS.join(","));
            errors.push(FieldError::invalid(path.child("format"), &format.into(), &detail));
        }
        let field_path = path.child("JSONPath");
        match text(column, "jsonPath") {
            "" => errors.push(FieldError::required(field_path, "")),
            json_path if !json_path.starts_with('.') => {
                errors.push(FieldError::invalid(
                    field_path,
                    &json_path.into(),
                    "must be a simple json path starting with .",
                ));
            }
            _ => {}
        }
    }
}

/// Maximum number of selectable fields.
const SELECTABLE_MAX: usize = 8;

/// Fields are resolved in the schema at the same level, shared or per version. `forbidden_detail` is set if that level
/// has no schema. Upstream: `ValidateCustomResourceSelectableFields`.
fn validate_selectable_fields(version: &Value, forbidden_detail: Option<&str>, path: &Path, errors: &mut Errors) {
    let list = path.child("selectableFields");
    if let (Some(detail), true) = (forbidden_detail, is_set(version, "selectableFields")) {
        errors.push(FieldError::invalid(list, &"".into(), detail));
        return;
    }
    let schema = get(version, "schema.openAPIV3Schema");
    let mut seen = HashSet::new();
    for (i, field) in items(version, "selectableFields").iter().enumerate() {
        let (json_path, item) = (text(field, "jsonPath"), list.index(i));
        let field_path = item.child("jsonPath");
        if json_path.is_empty() {
            errors.push(FieldError::required(field_path, ""));
            continue;
        }
        let field_schema = match cel_validation::resolve_field_path(schema, json_path) {
            Ok(field_schema) => field_schema,
            Err(cause) => {
                errors.push(FieldError::invalid(
                    field_path,
                    &json_path.into(),
                    &format!("is an invalid path: {cause}"),
                ));
                continue;
            }
        };
        if json_path == ".metadata" || json_path.starts_with(".metadata.") {
            errors.push(FieldError::invalid(field_path, &json_path.into(), "must not point to fields in metadata"));
        }
        if !matches!(text(field_schema, "type"), "string" | "boolean" | "integer") {
            let detail = "must point to a field of type string, boolean or integer. Enum string fields and strings with \
                          formats are allowed.";
            errors.push(FieldError::invalid(field_path, &json_path.into(), detail));
        }
        if !seen.insert(json_path) {
            errors.push(FieldError::duplicate(field_path, &json_path.into()));
        }
    }
    if seen.len() > SELECTABLE_MAX {
        errors.push(FieldError::too_many(list, seen.len(), SELECTABLE_MAX));
    }
}

/// Upstream: `validateCustomResourceConversion`.
fn validate_conversion(conversion: &Value, path: &Path, errors: &mut Errors) {
    if !conversion.is_object() {
        return;
    }
    required_one_of(conversion, "strategy", &["None", "Webhook"], path, errors);
    let client = get(conversion, "webhook.clientConfig");
    let versions = get(conversion, "webhook.conversionReviewVersions");
    let (client_path, versions_path) = (path.child("webhookClientConfig"), path.child("conversionReviewVersions"));
    let no_versions = items(conversion, "webhook.conversionReviewVersions").is_empty();
    if text(conversion, "strategy") != "Webhook" {
        let detail = "should not be set when strategy is not set to Webhook";
        if client.is_object() {
            errors.push(FieldError::forbidden(client_path, detail));
        }
        if !no_versions {
            errors.push(FieldError::forbidden(versions_path, detail));
        }
        return;
    }
    if client.is_object() {
        webhook_client::validate(client, &client_path, errors);
    } else {
        errors.push(FieldError::required(client_path, "required when strategy is set to Webhook"));
    }
    if no_versions {
        errors.push(FieldError::required(versions_path, ""));
    } else {
        webhook_client::validate_review_versions(versions, &versions_path, errors);
    }
}

/// Validates the conversion webhook's CA bundle, unless the old bundle was already invalid.
fn validate_ca_bundle(spec: &Value, before: &Value, path: &Path, errors: &mut Errors) {
    let bundle = |spec| text(get(spec, "conversion"), "webhook.clientConfig.caBundle");
    let bundle_error = |bundle: &str| if bundle.is_empty() { None } else { ca_bundle::no_certificate(bundle) };
    let webhook = text(spec, "conversion.strategy") == "Webhook";
    if let (true, Some(cause), None) = (webhook, bundle_error(bundle(spec)), bundle_error(bundle(before))) {
        let detail = format!("unable to load root certificates: {cause}");
        let field_path = path.child("conversion.webhookClientConfig.caBundle");
        errors.push(FieldError::invalid(field_path, &bundle(spec).into(), &detail));
    }
}

/// Upstream: `ValidateCustomResourceDefinitionNames`.
fn validate_names(given: &Value, path: &Path, errors: &mut Errors) {
    for key in NAMES {
        let name = text(given, key);
        if name.is_empty() {
            continue;
        }
        let mixed = key == "kind" || key == "listKind";
        let messages = names::validate_dns1035_label(&if mixed { name.to_lowercase() } else { name.to_owned() });
        if !messages.is_empty() {
            let start = if mixed { "may have mixed case, but should otherwise match: " } else { "" };
            let detail = format!("{start}{}", messages.join(","));
            errors.push(FieldError::invalid(path.child(key), &name.into(), &detail));
        }
    }
    validate_dns_labels(given, "shortNames", path, errors);
    let kind = text(given, "kind");
    if !kind.is_empty() && kind == text(given, "listKind") {
        let detail = "kind and listKind may not be the same";
        errors.push(FieldError::invalid(path.child("listKind"), &kind.into(), detail));
    }
    validate_dns_labels(given, "categories", path, errors);
}

fn validate_dns_labels(given: &Value, key: &str, path: &Path, errors: &mut Errors) {
    let list = path.child(key);
    for (i, name) in items(given, key).iter().enumerate() {
        validate_dns_label(name.as_str().unwrap_or(""), list.index(i), errors);
    }
}

/// Upstream: `ValidateCustomResourceDefinitionStatus`.
fn validate_status(crd: &Value, errors: &mut Errors) {
    let path = Path::new("status");
    validate_names(get(crd, "status.acceptedNames"), &path.child("acceptedNames"), errors);
}

/// Upstream: `ValidateCustomResourceDefinitionStoredVersions`.
fn validate_stored_versions(crd: &Value, errors: &mut Errors) {
    let stored = items(crd, "status.storedVersions");
    let path = Path::new("status");
    let path = path.child("storedVersions");
    if stored.is_empty() {
        errors.push(FieldError::invalid_rendered(path, "null", "must have at least one stored version"));
        return;
    }
    let versions = items(crd, "spec.versions");
    let (declared, listed) = (text_set(versions, "name"), stored.iter().collect::<HashSet<_>>());
    let unlisted = versions.iter().filter(|v| flag(v, "storage") && !listed.contains(get(v, "name")));
    errors.extend(unlisted.map(|version| {
        let detail = format!("must have the storage version {}", text(version, "name"));
        FieldError::invalid_rendered(path, &get(crd, "status.storedVersions").to_string(), &detail)
    }));
    for (i, name) in stored.iter().enumerate().filter(|(_, name)| !declared.contains(name.as_str().unwrap_or(""))) {
        let version_name = name.as_str().unwrap_or_default();
        let detail = format!(
            "missing from spec.versions; {version_name} was previously a storage version, and must remain in spec.versions \
             until a storage migration ensures no data remains persisted in {version_name} and removes {version_name} from \
             status.storedVersions"
        );
        errors.push(FieldError::invalid(path.index(i), name, &detail));
    }
}

/// Upstream: `validateAPIApproval`.
fn validate_api_approval(crd: &Value, old: Option<&Value>, errors: &mut Errors) {
    let state = approval::approval_state(crd);
    let protected = approval::is_protected(text(crd, "spec.group"));
    // An unchanged approval state is always accepted.
    if !protected || old.is_some_and(|old| approval::approval_state(old) == state) {
        return;
    }
    match state {
        Approval::Approved | Approval::Bypassed => {}
        Approval::Missing => errors.push(FieldError::required(approval::field_path(), &approval::message(crd))),
        Approval::Invalid => {
            let given = approval::annotation(crd).into();
            errors.push(FieldError::invalid(approval::field_path(), &given, &approval::message(crd)));
        }
    }
}

/// Upstream: `validatePreserveUnknownFields`.
fn validate_preserve_unknown_fields(crd: &Value, old: Option<&Value>, errors: &mut Errors) {
    let preserves = |crd: &Value| flag(crd, "spec.preserveUnknownFields");
    if preserves(crd) && !old.is_some_and(preserves) {
        let detail = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in \
                      spec.versions[*].schema instead";
        errors.push(FieldError::invalid("spec.preserveUnknownFields", &true.into(), detail));
    }
}
