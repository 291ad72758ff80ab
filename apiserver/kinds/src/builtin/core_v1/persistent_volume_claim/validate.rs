//! Validation of PersistentVolumeClaim. A bound claim may be resized and change its attributes class. An unbound claim
//! may have its volume and storage class set later.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec, PersistentVolumeClaimStatus};
use kuorum_schema::features::Features;
use kuorum_schema::names;
use kuorum_schema::value::ToValue;

use super::super::storage::CLASS_ANNOTATION;
use super::super::volume_health;
use crate::builtin::core_v1::storage;
use crate::equality::equal;
use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::path::Path;
use crate::pod_template::{claim_spec, resources};
use crate::validators::invalid_each;
use crate::{diff, internal};

const RESIZE_STATES: [&str; 5] = [
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
    "NodeResizePending",
];

/// Upstream: `ValidatePersistentVolumeClaim`.
pub fn create(claim: &PersistentVolumeClaim, _: &Context) -> Errors {
    let mut errors = Errors::new();
    claim_spec::validate(claim.spec(), &Path::SPEC, &mut errors);
    errors
}

/// Like [`create`], with the tolerances that `old` needs.
pub fn revalidate(new: &PersistentVolumeClaim, old: &PersistentVolumeClaim, _: &Context) -> Errors {
    let mut errors = Errors::new();
    claim_spec::validate_update(new.spec(), old.spec(), &Path::SPEC, &mut errors);
    errors
}

/// Upstream: `ValidatePersistentVolumeClaimUpdate`.
pub fn update(new: &PersistentVolumeClaim, old: &PersistentVolumeClaim, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        validate_status(new, context.features, &mut errors);
        return errors;
    }

    validate_spec_update(new, old, &mut errors);
    errors
}

fn validate_spec_update(new: &PersistentVolumeClaim, old: &PersistentVolumeClaim, errors: &mut Errors) {
    let after = new.spec();
    let before = old.spec();
    let mut new_spec = after.to_value();
    let mut old_spec = before.to_value();
    let [new_spec, old_spec] = [&mut new_spec, &mut old_spec].map(PersistentVolumeClaimSpec::of_mut);
    if before.volume_name().is_empty() {
        old_spec.volume_name_mut().copy_from(after);
    }

    let [annotated, was_annotated] = [new, old].map(|claim| claim.metadata().annotations().get(CLASS_ANNOTATION));
    let adds_class = before.storage_class_name().is_none() && after.storage_class_name().is_some();
    let matches_annotation = was_annotated == after.storage_class_name();

    if adds_class && matches_annotation && (annotated.is_none() || annotated == was_annotated) {
        // The class moves from the annotation to the field.
        new_spec.storage_class_name_mut().remove();
    } else {
        if annotated.unwrap_or_default() != was_annotated.unwrap_or_default() {
            let rendered = annotated.unwrap_or_default().into();
            let field = format!("metadata.annotations.{CLASS_ANNOTATION}");
            errors.push(FieldError::invalid(field, &rendered, "field is immutable"));
        }

        if adds_class && (was_annotated.is_none() || matches_annotation) {
            new_spec.storage_class_name_mut().copy_from(before);
        }
    }

    if new.status().phase() == "Bound" {
        if new_spec.resources().requests().raw().is_object() {
            let size = before.resources().requests().get("storage").unwrap_or("0");
            new_spec.resources_mut().or_insert().requests_mut().insert("storage", size);
        }
        new_spec.volume_attributes_class_name_mut().copy_from(before);
    }

    if !equal(new_spec, old_spec) {
        let changes = diff::unified(
            &internal::render_indented("PersistentVolumeClaimSpec", old_spec),
            &internal::render_indented("PersistentVolumeClaimSpec", new_spec),
        );
        let detail = format!(
            "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims\n{changes}"
        );
        errors.push(FieldError::forbidden(Path::root(PersistentVolumeClaim::SPEC), &detail));
    }

    let size = |list: &Value| list.get("storage").and_then(resources::quantity).unwrap_or(ZERO);
    let size_now = size(after.resources().requests().raw());
    let size_before = size(before.resources().requests().raw());
    if size_now < size_before && size_now <= size(old.status().capacity().raw()) {
        let detail = "field can not be less than status.capacity";
        errors.push(FieldError::forbidden("spec.resources.requests.storage", detail));
    }
    if after.volume_mode() != before.volume_mode() {
        errors.push(FieldError::invalid_named("volumeMode", &after.volume_mode().into(), "field is immutable"));
    }

    // An attributes class that is in effect can be replaced but not removed.
    let attributes = after.volume_attributes_class_name();
    let in_effect = old.status().current_volume_attributes_class_name().is_some();
    let empty_value = match attributes {
        None => "nil",
        Some("") => "empty string",
        Some(_) => return,
    };
    if in_effect && attributes != before.volume_attributes_class_name() {
        let detail =
            format!("update to {empty_value} is forbidden when status.currentVolumeAttributesClassName is not nil");
        errors.push(FieldError::forbidden("spec.volumeAttributesClassName", &detail));
    }
}

const ZERO: kuorum_schema::quantity::Quantity = kuorum_schema::quantity::Quantity::ZERO;

/// Upstream: `ValidatePersistentVolumeClaimStatusUpdate`.
fn validate_status(claim: &PersistentVolumeClaim, features: Features, errors: &mut Errors) {
    if claim.spec().access_modes().is_empty() {
        errors.push(FieldError::required("Spec.accessModes", ""));
    }

    let path = Path::STATUS;
    let status = claim.status();
    let capacity = path.child(PersistentVolumeClaimStatus::CAPACITY);
    for (name, size) in status.capacity().iter() {
        validate_non_negative(size, features, capacity.key(name), errors);
    }

    let health = path.child(PersistentVolumeClaimStatus::HEALTH_STATUS);
    volume_health::validate_conditions(status.health_status().health_conditions(), &health, errors);
    let states = path.child(PersistentVolumeClaimStatus::ALLOCATED_RESOURCE_STATUSES);
    for (name, state) in status.allocated_resource_statuses().iter() {
        validate_resource_key(name, states, errors);
        if !RESIZE_STATES.contains(&state) {
            errors.push(FieldError::not_supported(states, &name.into(), &RESIZE_STATES));
        }
    }

    let allocated = path.child(PersistentVolumeClaimStatus::ALLOCATED_RESOURCES);
    for (name, size) in status.allocated_resources().iter() {
        if validate_resource_key(name, allocated, errors) {
            validate_non_negative(size, features, allocated.key(name), errors);
        }
    }
}

fn validate_non_negative(size: &str, features: Features, path: Path, errors: &mut Errors) {
    if let Some(size) = resources::quantity(&size.into()) {
        storage::validate_size(size, features, path, errors);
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
