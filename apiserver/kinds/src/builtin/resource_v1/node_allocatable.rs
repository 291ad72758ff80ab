//! Validation of how much of a node's own resources, such as `cpu`, a device stands for. 1.37 replaced the field
//! of 1.36.

use kuorum_schema::Value;
use kuorum_schema::api::resource_v1::{
    Device, NodeAllocatableMapping as Mapping, NodeAllocatableOverhead as Overhead, NodeAllocatableResource,
    NodeAllocatableResourceMapping as FirstMapping,
};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::value::Name;

use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::quantities::quantity;
use crate::resource_names::is_node_allocatable;

const NOT_ALLOCATABLE: &str = "must be a node allocatable resource name";

pub fn validate(device: &Device, features: Features, path: &Path, errors: &mut Errors) {
    let map = path.child(Device::NODE_ALLOCATABLE_RESOURCE_MAPPINGS);
    for (name, mapping) in device.node_allocatable_resource_mappings().iter() {
        validate_first_mapping(name, mapping, device, &map.key(name), errors);
    }

    let map = path.child(Device::NODE_ALLOCATABLE_RESOURCES);
    for (name, resource) in device.node_allocatable_resources().iter() {
        validate_resource(name, resource, device, features, &map.key(name), errors);
    }
}

/// Upstream: `validateNodeAllocatableResourceMappings`, in 1.36.
fn validate_first_mapping(name: &str, mapping: &FirstMapping, device: &Device, path: &Path, errors: &mut Errors) {
    if name.contains('/') && !name.contains("kubernetes.io/") {
        errors.push(FieldError::invalid_named(path, &name.into(), NOT_ALLOCATABLE));
    }
    if mapping.allocation_multiplier().is_none() && mapping.capacity_key().is_none() {
        let detail = "at least one of allocationMultiplier or capacityKey must be set";
        errors.push(FieldError::invalid(path, &"".into(), detail));
    }

    positive(mapping, FirstMapping::ALLOCATION_MULTIPLIER, path, errors);
    if let Some(key) = mapping.capacity_key() {
        validate_capacity_key(key, device, path.child(FirstMapping::CAPACITY_KEY), errors);
    }
}

/// Upstream: `validateNodeAllocatableResources`.
fn validate_resource(
    name: &str,
    resource: &NodeAllocatableResource,
    device: &Device,
    features: Features,
    path: &Path,
    errors: &mut Errors,
) {
    if !is_node_allocatable(name) || (name == "ephemeral-storage" && !features.has(Change::NODE_ALLOCATABLE_STORAGE)) {
        errors.push(FieldError::invalid_named(path, &name.into(), NOT_ALLOCATABLE));
    }

    let mapping = resource.mapping().present();
    let overhead = resource.overhead().present();
    if mapping.is_none() && overhead.is_none() {
        errors.push(FieldError::required(path, "at least one of mapping or overhead must be set"));
    }

    if let Some(mapping) = mapping {
        validate_mapping(mapping, device, &path.child(NodeAllocatableResource::MAPPING), errors);
    }
    if let Some(overhead) = overhead {
        validate_overhead(overhead, &path.child(NodeAllocatableResource::OVERHEAD), errors);
    }
}

/// A tag requires exactly one of `capacityKey` and `deviceMultiplier`.
fn validate_mapping(mapping: &Mapping, device: &Device, path: &Path, errors: &mut Errors) {
    let has_multiplier = mapping.capacity_multiplier().is_some();
    if let Some(key) = mapping.capacity_key() {
        validate_capacity_key(key, device, path.child(Mapping::CAPACITY_KEY), errors);
        if !has_multiplier {
            let detail = "capacityMultiplier is required when capacityKey is set";
            errors.push(FieldError::required(path.child(Mapping::CAPACITY_MULTIPLIER), detail));
        }
        positive(mapping, Mapping::CAPACITY_MULTIPLIER, path, errors);
    }

    positive(mapping, Mapping::DEVICE_MULTIPLIER, path, errors);
    if has_multiplier && mapping.capacity_key().is_none() {
        let detail = "capacityKey is required when capacityMultiplier is set";
        errors.push(FieldError::required(path.child(Mapping::CAPACITY_KEY), detail));
    }
}

fn validate_overhead(overhead: &Overhead, path: &Path, errors: &mut Errors) {
    if overhead.per_pod().is_none() && overhead.per_container().is_none() {
        errors.push(FieldError::invalid(path, &"".into(), "at least one of perPod or perContainer must be set"));
    }

    for field in [Overhead::PER_POD, Overhead::PER_CONTAINER] {
        if let Some(amount) = quantity(&overhead[field]).filter(|amount| amount.sign() < 0) {
            errors.push(FieldError::invalid(path.child(field), &amount.canonical().into(), "must be non-negative"));
        }
    }
}

fn validate_capacity_key(key: &str, device: &Device, path: Path, errors: &mut Errors) {
    if key.is_empty() {
        errors.push(FieldError::invalid(path, &"".into(), "capacityKey must not be an empty string"));
    } else if !device.capacity().contains_key(key) {
        errors.push(FieldError::not_found(path, &key.into()));
    }
}

fn positive(mapping: &Value, field: Name, path: &Path, errors: &mut Errors) {
    if let Some(factor) = quantity(&mapping[field]).filter(|factor| factor.sign() <= 0) {
        errors.push(FieldError::invalid(path.child(field), &factor.canonical().into(), "must be positive"));
    }
}
