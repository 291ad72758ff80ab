//! Validation of PersistentVolumeClaim. A bound claim may be resized and change its attributes class. An unbound claim
//! may have its volume and storage class set later.

use kuorum_schema::Value;
use kuorum_schema::names;

use super::super::storage;
use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::path::Path;
use crate::pod_template::resources;
use crate::validators::{invalid_each, optional_one_of, required, validate_immutable};
use crate::value::{copy_field, entries, equal, existing, get, is_set, items, set, text};
use crate::{diff, internal, label_selector};

const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

const RESIZE_STATES: [&str; 5] = [
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
    "NodeResizePending",
];

/// Upstream: `ValidatePersistentVolumeClaim`.
pub fn create(claim: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    validate_spec(get(claim, "spec"), &Path::new("spec"), &mut errors);
    errors
}

/// Upstream: `ValidatePersistentVolumeClaimUpdate`.
pub fn update(new: &Value, old: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        validate_status(new, &mut errors);
        return errors;
    }
    validate_spec(get(new, "spec"), &Path::new("spec"), &mut errors);
    validate_spec_update(new, old, &mut errors);
    errors
}

fn validate_spec_update(new: &Value, old: &Value, errors: &mut Errors) {
    let (after, before) = (get(new, "spec"), get(old, "spec"));
    let (mut new_spec, mut old_spec) = (after.clone(), before.clone());
    if !is_set(before, "volumeName") {
        copy_field(&mut old_spec, after, "volumeName");
    }
    let annotation = |claim: &Value| get(claim, "metadata.annotations").get(CLASS_ANNOTATION).cloned();
    let (annotated, was_annotated) = (annotation(new), annotation(old));
    let class = get(after, "storageClassName");
    let adds_class = get(before, "storageClassName").is_null() && !class.is_null();
    let matches_annotation = was_annotated.as_ref().is_some_and(|was| was == class);
    if adds_class && matches_annotation && annotated.as_ref().is_none_or(|now| Some(now) == was_annotated.as_ref()) {
        // The class moves from the annotation to the field.
        crate::value::remove(&mut new_spec, "storageClassName");
    } else {
        if annotated != was_annotated {
            let rendered = annotated.unwrap_or_else(|| "".into());
            let field = format!("metadata.annotations.{CLASS_ANNOTATION}");
            errors.push(FieldError::invalid(field, &rendered, "field is immutable"));
        }
        if adds_class && (was_annotated.is_none() || matches_annotation) {
            copy_field(&mut new_spec, before, "storageClassName");
        }
    }
    if text(new, "status.phase") == "Bound" {
        if let Some(requests) = existing(&mut new_spec, "resources").and_then(|r| existing(r, "requests")) {
            let size = get(before, "resources.requests").get("storage").cloned();
            set(requests, "storage", size.unwrap_or_else(|| "0".into()));
        }
        copy_field(&mut new_spec, before, "volumeAttributesClassName");
    }
    if !equal(&new_spec, &old_spec) {
        let changes = diff::unified(
            &internal::render_indented("PersistentVolumeClaimSpec", &old_spec),
            &internal::render_indented("PersistentVolumeClaimSpec", &new_spec),
        );
        let detail = format!(
            "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims\n{changes}"
        );
        errors.push(FieldError::forbidden("spec", &detail));
    }
    let size = |list: &Value| list.get("storage").and_then(resources::quantity).unwrap_or(ZERO);
    let (size_now, size_before) = (size(get(after, "resources.requests")), size(get(before, "resources.requests")));
    if size_now < size_before && size_now <= size(get(old, "status.capacity")) {
        let detail = "field can not be less than status.capacity";
        errors.push(FieldError::forbidden("spec.resources.requests.storage", detail));
    }
    validate_immutable(get(after, "volumeMode"), get(before, "volumeMode"), Path::new("volumeMode"), errors);
    // An attributes class that is in effect can be replaced but not removed.
    let attributes = get(after, "volumeAttributesClassName");
    let in_effect = !get(old, "status.currentVolumeAttributesClassName").is_null();
    let empty_value = match attributes.as_str() {
        None => "nil",
        Some("") => "empty string",
        Some(_) => return,
    };
    if in_effect && attributes != get(before, "volumeAttributesClassName") {
        let detail =
            format!("update to {empty_value} is forbidden when status.currentVolumeAttributesClassName is not nil");
        errors.push(FieldError::forbidden("spec.volumeAttributesClassName", &detail));
    }
}

const ZERO: kuorum_schema::quantity::Quantity = kuorum_schema::quantity::Quantity::ZERO;

/// Upstream: `ValidatePersistentVolumeClaimStatusUpdate`.
fn validate_status(claim: &Value, errors: &mut Errors) {
    if !is_set(claim, "spec.accessModes") {
        errors.push(FieldError::required("Spec.accessModes", ""));
    }
    let path = Path::new("status");
    let status = get(claim, "status");
    let capacity = path.child("capacity");
    for (name, size) in entries(status, "capacity") {
        validate_non_negative(size, capacity.key(name), errors);
    }
    let states = path.child("allocatedResourceStatuses");
    for (name, state) in entries(status, "allocatedResourceStatuses") {
        validate_resource_key(name, states, errors);
        if !RESIZE_STATES.contains(&state.as_str().unwrap_or("")) {
            errors.push(FieldError::not_supported(states, &name.into(), &RESIZE_STATES));
        }
    }
    let allocated = path.child("allocatedResources");
    for (name, size) in entries(status, "allocatedResources") {
        if validate_resource_key(name, allocated, errors) {
            validate_non_negative(size, allocated.key(name), errors);
        }
    }
}

fn validate_non_negative(size: &Value, path: Path, errors: &mut Errors) {
    if let Some(size) = resources::quantity(size).filter(|size| size.value() < 0) {
        errors.push(FieldError::invalid(path, &size.value().into(), "must be a valid resource quantity"));
    }
}

/// The only native resource of a claim is `storage`. Returns whether `name` is valid. Upstream:
/// `validatePersistentVolumeClaimResourceKey`.
fn validate_resource_key(name: &str, path: Path, errors: &mut Errors) -> bool {
    let messages = names::validate_qualified_name(name);
    let native = !name.contains('/') || name.contains("kubernetes.io/");
    let valid = messages.is_empty() && (!native || name == "storage");
    if messages.is_empty() && !valid {
        errors.push(FieldError::not_supported(path, &name.into(), &["storage"]));
    }
    invalid_each(path, name, messages, errors);
    valid
}

/// Validates the spec of a claim or claim template. Upstream: `ValidatePersistentVolumeClaimSpec`.
pub fn validate_spec(spec: &Value, path: &Path, errors: &mut Errors) {
    let modes = items(spec, "accessModes");
    if modes.is_empty() {
        errors.push(FieldError::required(path.child("accessModes"), "at least 1 access mode is required"));
    }
    if get(spec, "selector").is_object() {
        label_selector::validate(get(spec, "selector"), &path.child("selector"), errors);
    }
    storage::validate_access_modes(modes, path, errors);
    let field = path.child("resources");
    match get(spec, "resources.requests").get("storage").and_then(resources::quantity) {
        None => errors.push(FieldError::required(field.key("storage"), "")),
        Some(size) if size.sign() <= 0 => {
            let rendered = size.to_string().into();
            errors.push(FieldError::invalid(field.key("storage"), &rendered, "must be greater than zero"));
        }
        Some(_) => {}
    }
    validate_class_name(spec, "storageClassName", path, errors);
    optional_one_of(spec, "volumeMode", &["Block", "Filesystem"], path, errors);
    let (source, reference) = (get(spec, "dataSource"), get(spec, "dataSourceRef"));
    for (key, data_source) in [("dataSource", source), ("dataSourceRef", reference)] {
        if data_source.is_object() {
            validate_data_source(data_source, &path.child(key), errors);
        }
    }
    if source.is_object() && reference.is_object() {
        let msg = match is_set(reference, "namespace") {
            true => Some("may not be specified when dataSourceRef.namespace is specified"),
            false if !equal(source, reference) => Some("must match dataSourceRef"),
            false => None,
        };
        errors.extend(msg.map(|detail| FieldError::invalid_rendered(path, "{}", detail)));
    }
    validate_class_name(spec, "volumeAttributesClassName", path, errors);
}

fn validate_class_name(spec: &Value, key: &str, path: &Path, errors: &mut Errors) {
    let class = text(spec, key);
    if !class.is_empty() {
        invalid_each(path.child(key), class, names::validate_dns1123_subdomain(class), errors);
    }
}

/// Upstream: `validateDataSource`, `validateDataSourceRef`.
fn validate_data_source(source: &Value, path: &Path, errors: &mut Errors) {
    required(source, "name", path, errors);
    required(source, "kind", path, errors);
    let (group, kind) = (text(source, "apiGroup"), text(source, "kind"));
    if group.is_empty() {
        if kind != "PersistentVolumeClaim" {
            let detail = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
            errors.push(FieldError::invalid(path, &kind.into(), detail));
        }
    } else {
        invalid_each(path.child("apiGroup"), group, names::validate_dns1123_subdomain(group), errors);
    }
    let namespace = text(source, "namespace");
    if !namespace.is_empty() {
        invalid_each(path.child("namespace"), namespace, names::validate_dns1123_label(namespace), errors);
    }
}
