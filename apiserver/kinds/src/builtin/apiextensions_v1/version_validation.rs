//! Validation of a CRD's versions.
//!
//! Upstream's internal type hoists each part that all versions share into the spec, and errors name it there.

use std::collections::{HashMap, HashSet};

use kuorum_schema::api::apiextensions_v1::{
    CustomResourceColumnDefinition, CustomResourceDefinitionSpec as CrdSpec,
    CustomResourceDefinitionVersion as Version, CustomResourceSubresourceScale as Scale, SelectableField,
};
use kuorum_schema::features::{Features, Release};
use kuorum_schema::value::Name;
use kuorum_schema::{Value, names};

use super::schema_validation;
use crate::crd_schema::field_path::{self, Notation};
use crate::crd_schema::structural;
use crate::equality::equal_field;
use crate::field::{Errors, FieldError};
use crate::internal;
use crate::path::Path;
use crate::validators::invalid_joined;

const WARNING_MAX: usize = 256;
const COLUMN_TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
const COLUMN_FORMATS: [&str; 8] = ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
const PARTS: [Name; 4] =
    [Version::SCHEMA, Version::SUBRESOURCES, Version::ADDITIONAL_PRINTER_COLUMNS, Version::SELECTABLE_FIELDS];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Spec,
    Version,
}

pub struct Versions<'a> {
    spec: &'a CrdSpec,
    /// The parts that are the same in all versions.
    shared: Vec<Name>,
    /// The stored versions by name, unless this update turns pruning on and so asks more of their schemas.
    accepted: HashMap<&'a str, &'a Version>,
    features: Features,
}

impl<'a> Versions<'a> {
    pub fn new(spec: &'a CrdSpec, old: Option<&'a CrdSpec>, features: Features) -> Self {
        let list = spec.versions();
        let is_shared = |key: &Name| list.iter().zip(list.iter().skip(1)).all(|(a, b)| equal_field(a, b, *key));
        let old = old.filter(|old| spec.preserve_unknown_fields() || !old.preserve_unknown_fields());
        let accepted = old
            .into_iter()
            .flat_map(CrdSpec::versions)
            .map(|version| (version.name(), version))
            .collect();

        Versions {
            spec,
            shared: PARTS.into_iter().filter(is_shared).collect(),
            accepted,
            features,
        }
    }

    /// A stored schema stays valid, even if it is from v1beta1 or a later release would reject it.
    fn has_accepted_schema(&self, version: &Version) -> bool {
        self.accepted
            .get(version.name())
            .is_some_and(|old| old.schema() == version.schema())
    }

    pub fn require_schemas(&self, errors: &mut Errors) {
        for (i, version) in self.spec.versions().iter().enumerate() {
            if !version.schema().open_apiv3_schema().is_object() && !self.has_accepted_schema(version) {
                errors.push(FieldError::required(format!("spec.versions[{i}].schema.openAPIV3Schema"), ""));
            }
        }
    }

    /// Validates the list, and the parts that differ between its versions.
    pub fn validate_each(&self, errors: &mut Errors) {
        let list = self.spec.versions();
        let path = Path::new("spec.versions");
        for (i, version) in list.iter().enumerate() {
            let path = path.index(i);
            validate_dns_label(version.name(), path.child(Version::NAME), errors);
            validate_deprecation_warning(version, &path, errors);
            self.validate_parts(version, Level::Version, &path, errors);
        }

        if list.iter().map(Version::name).collect::<HashSet<_>>().len() < list.len() {
            errors.push(FieldError::invalid_rendered(path, &self.render(), "must contain unique version names"));
        }
        if list.iter().filter(|version| version.storage()).count() != 1 {
            let detail = "must have exactly one version marked as storage version";
            errors.push(FieldError::invalid_rendered(path, &self.render(), detail));
        }
        if let Some(first) = list.first().filter(|first| !first.name().is_empty()) {
            validate_dns_label(first.name(), Path::new("spec.version"), errors);
        }
    }

    pub fn validate_shared(&self, errors: &mut Errors) {
        if let Some(first) = self.spec.versions().first() {
            self.validate_parts(first, Level::Spec, &Path::SPEC, errors);
        }
    }

    /// Validates those parts of a version that belong to `level`.
    fn validate_parts(&self, version: &Version, level: Level, path: &Path, errors: &mut Errors) {
        let is_here = |part: Name| self.shared.contains(&part) == (level == Level::Spec);
        let has_schema = is_here(Version::SCHEMA) && version.schema().open_apiv3_schema().is_object();
        if has_schema {
            self.validate_schema(version, level, path, errors);
        }

        if is_here(Version::SUBRESOURCES) {
            validate_scale(version.subresources().scale(), &path.child(Version::SUBRESOURCES), errors);
        }
        if is_here(Version::ADDITIONAL_PRINTER_COLUMNS) {
            validate_columns(version, path, errors);
        }

        if is_here(Version::SELECTABLE_FIELDS) && !version.selectable_fields().is_empty() {
            let detail = match level {
                _ if has_schema => return validate_selectable_fields(version, path, errors),
                Level::Spec => "may only be set when validations.schema is included",
                Level::Version => "may only be set when `version.schema.openAPIV3Schema` is not included",
            };
            errors.push(FieldError::invalid(path.child(Version::SELECTABLE_FIELDS), &"".into(), detail));
        }
    }

    fn validate_schema(&self, version: &Version, level: Level, path: &Path, errors: &mut Errors) {
        let schema = version.schema().open_apiv3_schema();
        let (path, with_status) = match level {
            Level::Spec => (path.child("validation.openAPIV3Schema"), self.spec.versions().iter().any(has_status)),
            Level::Version => (path.child("schema.openAPIV3Schema"), has_status(version)),
        };
        if !self.has_accepted_schema(version) {
            schema_validation::validate(schema, with_status, self.features, &path, errors);
        } else if schema.has_sent_empty() {
            // The rules are the stored ones, so they may use every function.
            let features = self.features.with_min_compatibility(Some(Release::LATEST));
            schema_validation::validate(schema, with_status, features, &path, errors);
        } else if with_status {
            schema_validation::validate_root_with_status(schema, &path, errors);
        }
    }

    fn render(&self) -> String {
        let mut list = self.spec.as_sent(CrdSpec::VERSIONS).clone();
        for version in list.as_array_mut().into_iter().flatten() {
            self.shared.iter().for_each(|part| version.set_member(*part, Value::Null));
        }

        if list.is_set() {
            internal::render_list("CustomResourceDefinitionVersion", &list)
        } else {
            list.to_string()
        }
    }
}

pub fn validate_dns_label(label: &str, path: Path, errors: &mut Errors) {
    invalid_joined(path, label, names::validate_dns1035_label(label), errors);
}

/// Upstream: `validateDeprecationWarning`.
fn validate_deprecation_warning(version: &Version, path: &Path, errors: &mut Errors) {
    let Some(warning) = version.deprecation_warning() else { return };
    let mut add_error = |detail: &str| {
        errors.push(FieldError::invalid_named(path.child(Version::DEPRECATION_WARNING), &warning.into(), detail));
    };
    if !version.deprecated() {
        return add_error("can only be set for deprecated versions");
    }

    let unprintable = warning
        .char_indices()
        .find(|(_, c)| c.is_control() || (c.is_whitespace() && *c != ' '));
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
        let json_path = scale[key].as_str().unwrap_or_default();
        let field_path = path.child(key);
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

/// Upstream: `ValidateCustomResourceSelectableFields`.
fn validate_selectable_fields(version: &Version, path: &Path, errors: &mut Errors) {
    let list = path.child(Version::SELECTABLE_FIELDS);
    let schema = version.schema().open_apiv3_schema();
    if let Some(cause) = structural::conversion_error(schema) {
        errors.push(FieldError::invalid(path.child("schema.openAPIV3Schema"), &"".into(), &cause));
    }

    let mut seen = HashSet::new();
    for (i, field) in version.selectable_fields().iter().enumerate() {
        let json_path = field.json_path();
        let item = list.index(i);
        let field_path = item.child(SelectableField::JSON_PATH);
        if json_path.is_empty() {
            errors.push(FieldError::required(field_path, ""));
            continue;
        }

        let field_schema = match field_path::resolve(schema, json_path, Notation::Dots) {
            Ok((field_schema, _)) => field_schema,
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
