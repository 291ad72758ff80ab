//! Resource descriptors for resource.k8s.io/v1. Its hooks also serve the alpha and beta versions.

mod attributes;
mod capacity;
mod claim;
mod claim_status;
mod derived_attributes;
mod device_class;
mod devices;
mod local_counters;
mod names;
mod node_allocatable;
mod node_operations;
mod slice;
mod taint_rule;
#[cfg(test)]
mod tests;
mod validate;

use kuorum_schema::features::Release;

use crate::descriptor::{Change, ResourceDescriptor, Subresource};
use crate::hooks::untyped;

const STORED_AS_V1: (Release, Change) = (Release::new(35), |descriptor| descriptor.hash_version = None);

pub(super) const TAINT_RULE_STORED_AS_BETA: (Release, Change) =
    (Release::new(37), |rules| rules.hash_version = Some("v1beta2"));

const NAMESPACED: ResourceDescriptor = ResourceDescriptor {
    group: "resource.k8s.io",
    version: "v1",
    return_deleted_object: true,
    hash_version: Some("v1beta2"),
    changes: &[STORED_AS_V1],
    ..ResourceDescriptor::NAMESPACED
};
const CLUSTER: ResourceDescriptor = ResourceDescriptor {
    group: "resource.k8s.io",
    version: "v1",
    return_deleted_object: true,
    hash_version: Some("v1beta2"),
    changes: &[STORED_AS_V1],
    ..ResourceDescriptor::CLUSTER
};

pub const KINDS: &[ResourceDescriptor] = &[CLASS, TAINT_RULE, CLAIM, TEMPLATE, SLICE];

pub(super) const CLASS: ResourceDescriptor = ResourceDescriptor {
    kind: "DeviceClass",
    plural: "deviceclasses",
    singular: "deviceclass",
    generation: true,
    hooks: untyped!(device_class::HOOKS),
    adapt: Some(device_class::adapt),
    ..CLUSTER
};

pub(super) const TAINT_RULE: ResourceDescriptor = ResourceDescriptor {
    kind: "DeviceTaintRule",
    plural: "devicetaintrules",
    singular: "devicetaintrule",
    since: Release::new(37),
    subresources: &[Subresource::STATUS],
    hash_version: Some("v1alpha3"),
    changes: &[TAINT_RULE_STORED_AS_BETA],
    generation: true,
    unconditional_update: false,
    return_deleted_object: false,
    hooks: untyped!(taint_rule::HOOKS),
    ..CLUSTER
};

pub(super) const CLAIM: ResourceDescriptor = ResourceDescriptor {
    kind: "ResourceClaim",
    plural: "resourceclaims",
    singular: "resourceclaim",
    subresources: &[Subresource::STATUS],
    hooks: untyped!(claim::CLAIM),
    adapt: Some(claim::adapt),
    ..NAMESPACED
};

pub(super) const TEMPLATE: ResourceDescriptor = ResourceDescriptor {
    kind: "ResourceClaimTemplate",
    plural: "resourceclaimtemplates",
    singular: "resourceclaimtemplate",
    hooks: untyped!(claim::TEMPLATE),
    adapt: Some(claim::adapt),
    ..NAMESPACED
};

pub(super) const SLICE: ResourceDescriptor = ResourceDescriptor {
    kind: "ResourceSlice",
    plural: "resourceslices",
    singular: "resourceslice",
    unknown_field_error: |field| unknown_slice_field("v1", field),
    fields: &[slice::NODE_NAME, slice::DRIVER],
    changes: &[
        STORED_AS_V1,
        (Release::new(37), |slices| slices.fields = &[slice::NODE_NAME, slice::DRIVER, slice::POOL_NAME]),
    ],
    generation: true,
    hooks: untyped!(slice::HOOKS),
    ..CLUSTER
};

pub(super) fn unknown_slice_field(version: &str, field: &str) -> String {
    format!("field label not supported for resource.k8s.io/{version}, Kind=ResourceSlice: {field}")
}
