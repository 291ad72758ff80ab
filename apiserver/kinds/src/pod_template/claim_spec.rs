//! Validation and warnings for the spec of a PersistentVolumeClaim, which ephemeral volumes and StatefulSets embed.

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{PersistentVolumeClaimSpec, TypedObjectReference};
use kuorum_schema::names;

use super::resources;
use super::warnings::warn_fractional_bytes;
use crate::field::{Errors, FieldError};
use crate::label_selector::{self, AllowedValues};
use crate::path::Path;
use crate::validators::{invalid_each, optional_one_of, required};

/// Validates the spec of a claim or claim template. Upstream: `ValidatePersistentVolumeClaimSpec`.
pub fn validate(spec: &PersistentVolumeClaimSpec, path: &Path, errors: &mut Errors) {
    validate_update(spec, PersistentVolumeClaimSpec::of(&Value::Null), path, errors);
}

/// Like [`validate`], but tolerates what earlier releases allowed if `old` may have it. Upstream:
/// `ValidationOptionsForPersistentVolumeClaim`.
pub fn validate_update(
    spec: &PersistentVolumeClaimSpec,
    old: &PersistentVolumeClaimSpec,
    path: &Path,
    errors: &mut Errors,
) {
    let modes = spec.access_modes();
    if modes.is_empty() {
        errors.push(FieldError::required(
            path.child(PersistentVolumeClaimSpec::ACCESS_MODES),
            "at least 1 access mode is required",
        ));
    }

    if spec.selector().is_object() {
        let allowed_values = AllowedValues::replacing([old.selector()]);
        label_selector::validate_with(
            spec.selector(),
            allowed_values,
            &path.child(PersistentVolumeClaimSpec::SELECTOR),
            errors,
        );
    }

    validate_access_modes(modes, path, errors);
    let field = path.child(PersistentVolumeClaimSpec::RESOURCES);
    match spec.resources().requests().raw().get("storage").and_then(resources::quantity) {
        None => errors.push(FieldError::required(field.key("storage"), "")),
        Some(size) if size.sign() <= 0 => {
            let rendered = size.to_string().into();
            errors.push(FieldError::invalid(field.key("storage"), &rendered, "must be greater than zero"));
        }
        Some(_) => {}
    }

    validate_class_name(spec.storage_class_name(), path.child(PersistentVolumeClaimSpec::STORAGE_CLASS_NAME), errors);
    optional_one_of(spec, PersistentVolumeClaimSpec::VOLUME_MODE, &["Block", "Filesystem"], path, errors);
    let allows_any_group = old.data_source().api_group().or(old.data_source_ref().api_group()).is_some();
    validate_data_sources(spec, allows_any_group, path, errors);
    validate_class_name(
        spec.volume_attributes_class_name(),
        path.child(PersistentVolumeClaimSpec::VOLUME_ATTRIBUTES_CLASS_NAME),
        errors,
    );
}

fn validate_class_name(class: Option<&str>, path: Path, errors: &mut Errors) {
    if let Some(class) = class.filter(|class| !class.is_empty()) {
        invalid_each(path, class, names::validate_dns1123_subdomain(class), errors);
    }
}

fn validate_data_sources(spec: &PersistentVolumeClaimSpec, allows_any_group: bool, path: &Path, errors: &mut Errors) {
    let source = TypedObjectReference::of(spec.data_source());
    let reference = spec.data_source_ref();
    for (key, data_source) in [("dataSource", source), ("dataSourceRef", reference)] {
        if data_source.is_object() {
            validate_data_source(data_source, allows_any_group, &path.child(key), errors);
        }
    }

    if source.is_object() && reference.is_object() {
        let [a, b] = [source, reference].map(|source| (source.api_group(), source.kind(), source.name()));
        let detail = match reference.namespace().unwrap_or_default() {
            "" if a == b => return,
            "" => "must match dataSourceRef",
            _ => "may not be specified when dataSourceRef.namespace is specified",
        };
        errors.push(FieldError::invalid_rendered(path, "{}", detail));
    }
}

/// Upstream: `validateDataSource`, `validateDataSourceRef`.
fn validate_data_source(source: &TypedObjectReference, allows_any_group: bool, path: &Path, errors: &mut Errors) {
    required(source, TypedObjectReference::NAME, path, errors);
    required(source, TypedObjectReference::KIND, path, errors);
    let group = source.api_group().unwrap_or_default();
    let kind = source.kind();

    if group.is_empty() {
        if kind != "PersistentVolumeClaim" {
            let detail = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
            errors.push(FieldError::invalid(path, &kind.into(), detail));
        }
    } else if !allows_any_group {
        invalid_each(
            path.child(TypedObjectReference::API_GROUP),
            group,
            names::validate_dns1123_subdomain(group),
            errors,
        );
    }

    let namespace = source.namespace().unwrap_or_default();
    if !namespace.is_empty() {
        invalid_each(
            path.child(TypedObjectReference::NAMESPACE),
            namespace,
            names::validate_dns1123_label(namespace),
            errors,
        );
    }
}

pub const ACCESS_MODES: [&str; 4] = ["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];

/// Requires supported access modes, and `ReadWriteOncePod` to be the only one if present.
pub fn validate_access_modes(modes: Items<&str>, path: &Path, errors: &mut Errors) {
    let is_supported = |mode: &&str| ACCESS_MODES.contains(mode);
    for mode in modes.iter().filter(|mode| !is_supported(mode)) {
        errors.push(FieldError::not_supported(
            path.child(PersistentVolumeClaimSpec::ACCESS_MODES),
            &mode.into(),
            &ACCESS_MODES,
        ));
    }

    if modes.contains("ReadWriteOncePod") && modes.iter().filter(is_supported).any(|mode| mode != "ReadWriteOncePod") {
        let detail = "may not use ReadWriteOncePod with other access modes";
        errors.push(FieldError::forbidden(path.child(PersistentVolumeClaimSpec::ACCESS_MODES), detail));
    }
}

/// Upstream: `GetWarningsForPersistentVolumeClaimSpec`.
pub fn warnings(spec: &PersistentVolumeClaimSpec, path: &Path, warnings: &mut Vec<String>) {
    let resources = path.child(PersistentVolumeClaimSpec::RESOURCES);
    for (key, list) in [("requests", spec.resources().requests()), ("limits", spec.resources().limits())] {
        warn_fractional_bytes(list.raw(), "storage", &resources.child(key), warnings);
    }
}
