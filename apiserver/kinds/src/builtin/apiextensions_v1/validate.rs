//! Validation of a CRD, except for its schemas. Upstream: `apiextensions-apiserver/pkg/apis/apiextensions/validation`.

use std::collections::{HashMap, HashSet};

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::admissionregistration_v1;
use kuorum_schema::api::apiextensions_v1::{
    CustomResourceColumnDefinition, CustomResourceConversion, CustomResourceDefinition as Crd,
    CustomResourceDefinitionNames as Names, CustomResourceDefinitionSpec as CrdSpec, CustomResourceDefinitionStatus,
    CustomResourceDefinitionVersion as Version, CustomResourceSubresourceScale as Scale, CustomResourceValidation,
    SelectableField, WebhookConversion,
};
use kuorum_schema::names;
use kuorum_schema::value::Name;

use super::approval::{self, Approval};
use super::ca_bundle;
use super::cel_validation;
use super::schema_validation::{self, CelRules};
use crate::builtin::admissionregistration_v1::webhook_client;
use crate::equality::equal_field;
use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::internal;
use crate::path::Path;
use crate::validators::{invalid_joined, required_one_of, validate_immutable};

const WARNING_MAX: usize = 256;
const COLUMN_TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
const COLUMN_FORMATS: [&str; 8] = ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
/// The required fields of `spec.names`.
const NAMES: [Name; 4] = [Names::PLURAL, Names::SINGULAR, Names::KIND, Names::LIST_KIND];

/// Upstream: `ValidateCustomResourceDefinition`.
pub fn create(crd: &Crd, context: &Context) -> Errors {
    let mut errors = Errors::new();
    let name = crd.metadata().name();
    let expected = format!("{}.{}", crd.spec().names().plural(), crd.spec().group());
    if !name.is_empty() && name != expected {
        errors.push(FieldError::invalid("metadata.name", &name.into(), "must be spec.names.plural+\".\"+spec.group"));
    }
    validate_spec(crd, None, context, &mut errors);
    validate_status(crd, &mut errors);
    validate_stored_versions(crd, &mut errors);
    validate_api_approval(crd, None, &mut errors);
    validate_preserve_unknown_fields(crd, None, &mut errors);
    errors
}

/// Upstream: `ValidateCustomResourceDefinitionUpdate`.
pub fn update(new: &Crd, old: &Crd, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        validate_status(new, &mut errors);
        return errors;
    }
    validate_spec(new, Some(old), context, &mut errors);
    let (new_spec, old_spec, path) = (new.spec(), old.spec(), Path::SPEC);
    let spec_field = |key: Name| (&new_spec[key], &old_spec[key]);
    let name_field = |key: Name| (&new_spec.names()[key], &old_spec.names()[key]);
    let immutable = |(new, old), field, errors: &mut Errors| validate_immutable(new, old, path.child(field), errors);
    if old.status().conditions().iter().any(|c| c.r#type() == "Established" && c.status() == "True") {
        validate_ca_bundle(new_spec, old_spec, &path, &mut errors);
        immutable(spec_field(CrdSpec::SCOPE), "scope", &mut errors);
        immutable(name_field(Names::KIND), "names.kind", &mut errors);
    }
    immutable(spec_field(CrdSpec::GROUP), "group", &mut errors);
    immutable(name_field(Names::PLURAL), "names.plural", &mut errors);
    validate_status(new, &mut errors);
    validate_stored_versions(new, &mut errors);
    validate_api_approval(new, Some(old), &mut errors);
    validate_preserve_unknown_fields(new, Some(old), &mut errors);
    errors
}

/// Upstream: `validateCustomResourceDefinitionSpec`.
fn validate_spec(crd: &Crd, old: Option<&Crd>, context: &Context, errors: &mut Errors) {
    let (spec, path) = (crd.spec(), Path::SPEC);
    validate_group(spec.group(), path.child(CrdSpec::GROUP), errors);
    required_one_of(spec, CrdSpec::SCOPE, &["Cluster", "Namespaced"], &path, errors);

    let list = spec.versions();
    let shared = |key: Name| list.first().filter(|first| list.iter().all(|v| equal_field(v, *first, key)));
    let schema = shared(Version::SCHEMA).filter(|version| version.schema().open_apiv3_schema().is_object());
    let (subresources, columns) = (shared(Version::SUBRESOURCES), shared(Version::ADDITIONAL_PRINTER_COLUMNS));
    let selectable = shared(Version::SELECTABLE_FIELDS);
    let versions_path = path.child(CrdSpec::VERSIONS);
    // Reversed, so that the first of several versions with one name wins.
    let old_versions = old.into_iter().flat_map(|old| old.spec().versions()).rev();
    let previous: HashMap<_, _> = old_versions.map(|version| (version.name(), version)).collect();
    let before = |version: &Version| previous.get(version.name()).copied();
    // A CRD from v1beta1 may keep a schema that is absent or not structural, as long as its objects are not pruned.
    let is_exempt = |version: &Version| {
        spec.preserve_unknown_fields() && before(version).is_some_and(|before| before.schema() == version.schema())
    };
    for (i, version) in list.iter().enumerate() {
        if !version.schema().open_apiv3_schema().is_object() && !is_exempt(version) {
            errors.push(FieldError::required(versions_path.index(i).child("schema.openAPIV3Schema"), ""));
        }
    }
    for (i, version) in list.iter().enumerate() {
        let (path, name) = (versions_path.index(i), version.name());
        validate_dns_label(name, path.child(Version::NAME), errors);
        validate_deprecation_warning(version, &path, errors);
        if schema.is_none() && !is_exempt(version) {
            self::validate_schema(
                version,
                has_status(version),
                before(version),
                context,
                &path.child(Version::SCHEMA),
                errors,
            );
        }
        if subresources.is_none() {
            validate_scale(version.subresources().scale(), &path.child(Version::SUBRESOURCES), errors);
        }
        if columns.is_none() {
            self::validate_columns(version, &path, errors);
        }
        if selectable.is_none() {
            let without = "may only be set when `version.schema.openAPIV3Schema` is not included";
            validate_selectable_fields(version, schema.is_some().then_some(without), &path, errors);
        }
    }
    let hoisted = [
        (Version::SCHEMA, schema),
        (Version::SUBRESOURCES, subresources),
        (Version::ADDITIONAL_PRINTER_COLUMNS, columns),
    ];
    let rendered = || format_versions(list, hoisted.map(|(key, shared)| (key, shared.is_some())));
    if list.iter().map(Version::name).collect::<HashSet<_>>().len() < list.len() {
        errors.push(FieldError::invalid_rendered(versions_path, &rendered(), "must contain unique version names"));
    }
    if list.iter().filter(|version| version.storage()).count() != 1 {
        let detail = "must have exactly one version marked as storage version";
        errors.push(FieldError::invalid_rendered(versions_path, &rendered(), detail));
    }
    if let Some(first) = list.first().filter(|first| !first.name().is_empty()) {
        validate_dns_label(first.name(), path.child("version"), errors);
    }

    let names_path = path.child(CrdSpec::NAMES);
    for key in NAMES.into_iter().filter(|key| !spec.names()[key].is_set()) {
        errors.push(FieldError::required(names_path.child(key), ""));
    }
    validate_names(spec.names(), &names_path, errors);
    if let Some(version) = schema.filter(|version| !is_exempt(version)) {
        self::validate_schema(
            version,
            list.iter().any(has_status),
            before(version),
            context,
            &path.child("validation"),
            errors,
        );
    }
    if let Some(version) = subresources {
        validate_scale(version.subresources().scale(), &path.child(Version::SUBRESOURCES), errors);
    }
    if let Some(version) = columns {
        self::validate_columns(version, &path, errors);
    }
    if let Some(version) = selectable {
        let without = "may only be set when validations.schema is included";
        validate_selectable_fields(version, schema.is_none().then_some(without), &path, errors);
    }
    validate_conversion(spec.conversion(), &path.child(CrdSpec::CONVERSION), errors);
}

/// Formats the versions like Go's internal type, which hoists the fields that all versions share into the spec.
fn format_versions(list: Items<&Version>, shared_keys: [(Name, bool); 3]) -> String {
    if list.is_empty() {
        return list.raw().to_string();
    }
    let mut list = list.as_slice().to_vec();
    for (key, _) in shared_keys.into_iter().filter(|(_, shared)| *shared) {
        list.iter_mut().for_each(|version| version.set_member(key, Value::Null));
    }
    internal::render_list("CustomResourceDefinitionVersion", &list.into())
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
fn validate_deprecation_warning(version: &Version, path: &Path, errors: &mut Errors) {
    let Some(warning) = version.deprecation_warning() else { return };
    let mut add_error = |detail: &str| {
        errors.push(FieldError::invalid(path.child(Version::DEPRECATION_WARNING), &warning.into(), detail));
    };
    if !version.deprecated() {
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

fn has_status(version: &Version) -> bool {
    version.subresources().status().is_object()
}

fn validate_schema(
    version: &Version,
    with_status: bool,
    before: Option<&Version>,
    context: &Context,
    path: &Path,
    errors: &mut Errors,
) {
    let schema = version.schema().open_apiv3_schema();
    if schema.is_object() {
        // CEL rules that were accepted once are not recompiled, even if a later release would reject them.
        let unchanged = before.is_some_and(|before| before.schema().open_apiv3_schema() == schema);
        let rules = if unchanged { CelRules::Accepted } else { CelRules::New };
        schema_validation::validate(
            schema,
            with_status,
            rules,
            context.features,
            &path.child(CustomResourceValidation::OPEN_APIV3_SCHEMA),
            errors,
        );
    }
}

/// Upstream: `ValidateCustomResourceDefinitionSubresources`.
fn validate_scale(scale: &Scale, path: &Path, errors: &mut Errors) {
    if !scale.is_object() {
        return;
    }
    let path = path.child("scale");
    for (key, roots, is_required, detail) in [
        (Scale::SPEC_REPLICAS_PATH, &[".spec."] as &[&str], true, "should be a json path under .spec"),
        (Scale::STATUS_REPLICAS_PATH, &[".status."], true, "should be a json path under .status"),
        (
            Scale::LABEL_SELECTOR_PATH,
            &[".spec.", ".status."],
            false,
            "should be a json path under either .spec or .status",
        ),
    ] {
        let (json_path, field_path) = (scale[key].as_str().unwrap_or_default(), path.child(key));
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
fn validate_columns(version: &Version, path: &Path, errors: &mut Errors) {
    let list = path.child(Version::ADDITIONAL_PRINTER_COLUMNS);
    for (i, column) in version.additional_printer_columns().iter().enumerate() {
        let path = list.index(i);
        if column.name().is_empty() {
            errors.push(FieldError::required(path.child(CustomResourceColumnDefinition::NAME), ""));
        }
        let detail = format!("must be one of {}", COLUMN_TYPES.join(","));
        match column.r#type() {
            "" => errors.push(FieldError::required(path.child(CustomResourceColumnDefinition::TYPE), &detail)),
            kind if !COLUMN_TYPES.contains(&kind) => {
                errors.push(FieldError::invalid(
                    path.child(CustomResourceColumnDefinition::TYPE),
                    &kind.into(),
                    &detail,
                ));
            }
            _ => {}
        }
        let format = column.format();
        if !format.is_empty() && !COLUMN_FORMATS.contains(&format) {
            let detail = format!("must be one of {}", COLUMN_FORMATS.join(","));
            errors.push(FieldError::invalid(
                path.child(CustomResourceColumnDefinition::FORMAT),
                &format.into(),
                &detail,
            ));
        }
        let field_path = path.child("JSONPath");
        match column.json_path() {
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
fn validate_selectable_fields(version: &Version, forbidden_detail: Option<&str>, path: &Path, errors: &mut Errors) {
    let list = path.child(Version::SELECTABLE_FIELDS);
    if let (Some(detail), true) = (forbidden_detail, !version.selectable_fields().is_empty()) {
        errors.push(FieldError::invalid(list, &"".into(), detail));
        return;
    }
    let schema = version.schema().open_apiv3_schema();
    let mut seen = HashSet::new();
    for (i, field) in version.selectable_fields().iter().enumerate() {
        let (json_path, item) = (field.json_path(), list.index(i));
        let field_path = item.child(SelectableField::JSON_PATH);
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
        if !matches!(field_schema.r#type(), "string" | "boolean" | "integer") {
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
fn validate_conversion(conversion: &CustomResourceConversion, path: &Path, errors: &mut Errors) {
    if !conversion.is_object() {
        return;
    }
    required_one_of(conversion, CustomResourceConversion::STRATEGY, &["None", "Webhook"], path, errors);
    let (client, versions) = (conversion.webhook().client_config(), conversion.webhook().conversion_review_versions());
    let (client_path, versions_path) =
        (path.child("webhookClientConfig"), path.child(WebhookConversion::CONVERSION_REVIEW_VERSIONS));
    if conversion.strategy() != "Webhook" {
        let detail = "should not be set when strategy is not set to Webhook";
        if client.is_object() {
            errors.push(FieldError::forbidden(client_path, detail));
        }
        if !versions.is_empty() {
            errors.push(FieldError::forbidden(versions_path, detail));
        }
        return;
    }
    if client.is_object() {
        webhook_client::validate(admissionregistration_v1::WebhookClientConfig::of(client), &client_path, errors);
    } else {
        errors.push(FieldError::required(client_path, "required when strategy is set to Webhook"));
    }
    if versions.is_empty() {
        errors.push(FieldError::required(versions_path, ""));
    } else {
        webhook_client::validate_review_versions(versions, &versions_path, errors);
    }
}

/// Validates the conversion webhook's CA bundle, unless the old bundle was already invalid.
fn validate_ca_bundle(spec: &CrdSpec, before: &CrdSpec, path: &Path, errors: &mut Errors) {
    let [bundle, old_bundle] = [spec, before].map(|spec| spec.conversion().webhook().client_config().ca_bundle());
    let bundle_error = |bundle: &str| if bundle.is_empty() { None } else { ca_bundle::no_certificate(bundle) };
    let webhook = spec.conversion().strategy() == "Webhook";
    if let (true, Some(cause), None) = (webhook, bundle_error(bundle), bundle_error(old_bundle)) {
        let detail = format!("unable to load root certificates: {cause}");
        let field_path = path.child("conversion.webhookClientConfig.caBundle");
        errors.push(FieldError::invalid(field_path, &bundle.into(), &detail));
    }
}

/// Upstream: `ValidateCustomResourceDefinitionNames`.
fn validate_names(given: &Names, path: &Path, errors: &mut Errors) {
    for key in NAMES {
        let name = given[key].as_str().unwrap_or_default();
        if name.is_empty() {
            continue;
        }
        let mixed = key == Names::KIND || key == Names::LIST_KIND;
        let messages = names::validate_dns1035_label(&if mixed { name.to_lowercase() } else { name.to_owned() });
        if !messages.is_empty() {
            let start = if mixed { "may have mixed case, but should otherwise match: " } else { "" };
            let detail = format!("{start}{}", messages.join(","));
            errors.push(FieldError::invalid(path.child(key), &name.into(), &detail));
        }
    }
    validate_dns_labels(given.short_names(), &path.child(Names::SHORT_NAMES), errors);
    let kind = given.kind();
    if !kind.is_empty() && kind == given.list_kind() {
        let detail = "kind and listKind may not be the same";
        errors.push(FieldError::invalid(path.child(Names::LIST_KIND), &kind.into(), detail));
    }
    validate_dns_labels(given.categories(), &path.child(Names::CATEGORIES), errors);
}

fn validate_dns_labels(labels: Items<&str>, path: &Path, errors: &mut Errors) {
    for (i, label) in labels.iter().enumerate() {
        validate_dns_label(label, path.index(i), errors);
    }
}

/// Upstream: `ValidateCustomResourceDefinitionStatus`.
fn validate_status(crd: &Crd, errors: &mut Errors) {
    let path = Path::STATUS;
    validate_names(crd.status().accepted_names(), &path.child(CustomResourceDefinitionStatus::ACCEPTED_NAMES), errors);
}

/// Upstream: `ValidateCustomResourceDefinitionStoredVersions`.
fn validate_stored_versions(crd: &Crd, errors: &mut Errors) {
    let stored = crd.status().stored_versions();
    let path = Path::STATUS;
    let path = path.child(CustomResourceDefinitionStatus::STORED_VERSIONS);
    if stored.is_empty() {
        errors.push(FieldError::invalid_rendered(path, "null", "must have at least one stored version"));
        return;
    }
    let versions = crd.spec().versions();
    let declared: HashSet<&str> = versions.iter().map(Version::name).collect();
    let listed: HashSet<&str> = stored.iter().collect();
    let unlisted = versions.iter().filter(|version| version.storage() && !listed.contains(version.name()));
    errors.extend(unlisted.map(|version| {
        let detail = format!("must have the storage version {}", version.name());
        FieldError::invalid_rendered(path, &stored.raw().to_string(), &detail)
    }));
    for (i, name) in stored.iter().enumerate().filter(|(_, name)| !declared.contains(name)) {
        let detail = format!(
            "missing from spec.versions; {name} was previously a storage version, and must remain in spec.versions \
             until a storage migration ensures no data remains persisted in {name} and removes {name} from \
             status.storedVersions"
        );
        errors.push(FieldError::invalid(path.index(i), &name.into(), &detail));
    }
}

/// Upstream: `validateAPIApproval`.
fn validate_api_approval(crd: &Crd, old: Option<&Crd>, errors: &mut Errors) {
    let state = approval::approval_state(crd);
    let protected = approval::is_protected(crd.spec().group());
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
fn validate_preserve_unknown_fields(crd: &Crd, old: Option<&Crd>, errors: &mut Errors) {
    let preserves = |crd: &Crd| crd.spec().preserve_unknown_fields();
    if preserves(crd) && !old.is_some_and(preserves) {
        let detail = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in \
                      spec.versions[*].schema instead";
        errors.push(FieldError::invalid("spec.preserveUnknownFields", &true.into(), detail));
    }
}
