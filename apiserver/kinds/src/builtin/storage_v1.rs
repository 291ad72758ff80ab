//! Resource descriptors for storage.k8s.io/v1.

mod csi_driver;
mod csi_node;
mod csi_node_status;
mod csi_storage_capacity;
pub mod storage_class;
mod volume_attachment;
mod volume_attributes_class;

use kuorum_schema::api::Entries;
use kuorum_schema::features::Release;
use kuorum_schema::names;

use crate::descriptor::{ResourceDescriptor, Subresource};
use crate::field::{Errors, FieldError};
use crate::hooks::untyped;
use crate::path::Path;
use crate::validators::invalid_each;

const NAMESPACED: ResourceDescriptor = ResourceDescriptor {
    group: "storage.k8s.io",
    version: "v1",
    ..ResourceDescriptor::NAMESPACED
};
const CLUSTER: ResourceDescriptor = ResourceDescriptor {
    group: "storage.k8s.io",
    version: "v1",
    ..ResourceDescriptor::CLUSTER
};

pub(super) const ATTRIBUTES_CLASS: ResourceDescriptor = ResourceDescriptor {
    kind: "VolumeAttributesClass",
    plural: "volumeattributesclasses",
    singular: "volumeattributesclass",
    return_deleted_object: true,
    short_names: &["vac"],
    hash_version: Some("v1beta1"),
    changes: &[(Release::new(36), |classes| classes.hash_version = None)],
    hooks: untyped!(volume_attributes_class::HOOKS),
    ..CLUSTER
};

pub const KINDS: &[ResourceDescriptor] = &[
    ResourceDescriptor {
        kind: "CSIDriver",
        plural: "csidrivers",
        singular: "csidriver",
        return_deleted_object: true,
        generation: true,
        unconditional_update: false,
        hooks: untyped!(csi_driver::HOOKS),
        adapt: Some(csi_driver::adapt),
        ..CLUSTER
    },
    ResourceDescriptor {
        kind: "CSINode",
        plural: "csinodes",
        singular: "csinode",
        return_deleted_object: true,
        unconditional_update: false,
        changes: &[(Release::new(37), |nodes| {
            nodes.subresources = &[Subresource::STATUS];
            nodes.hooks.default_on_read = Some(csi_node::add_empty_status);
        })],
        hooks: untyped!(csi_node::HOOKS),
        ..CLUSTER
    },
    ResourceDescriptor {
        kind: "CSIStorageCapacity",
        plural: "csistoragecapacities",
        singular: "csistoragecapacity",
        unconditional_update: false,
        hooks: untyped!(csi_storage_capacity::HOOKS),
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "StorageClass",
        plural: "storageclasses",
        singular: "storageclass",
        return_deleted_object: true,
        short_names: &["sc"],
        hooks: untyped!(storage_class::HOOKS),
        ..CLUSTER
    },
    ResourceDescriptor {
        kind: "VolumeAttachment",
        plural: "volumeattachments",
        singular: "volumeattachment",
        return_deleted_object: true,
        subresources: &[Subresource::STATUS],
        unconditional_update: false,
        hooks: untyped!(volume_attachment::HOOKS),
        adapt: Some(volume_attachment::adapt),
        ..CLUSTER
    },
    ATTRIBUTES_CLASS,
];

/// Limits on the number and total size of a class's parameters.
const PARAMETERS_MAX: usize = 512;
const PARAMETERS_BYTES_MAX: usize = 256 * 1024;

/// Validates the parameters of a StorageClass or VolumeAttributesClass. Upstream: `validateParameters`.
fn validate_parameters(parameters: Entries<&str>, errors: &mut Errors) {
    if parameters.len() > PARAMETERS_MAX {
        errors.push(FieldError::too_long("parameters", PARAMETERS_MAX));
        return;
    }

    let mut bytes = 0;
    for (key, value) in parameters.iter() {
        if key.is_empty() {
            errors.push(FieldError::invalid("parameters", &key.into(), "field can not be empty."));
        }
        bytes += key.len() + value.len();
    }

    if bytes > PARAMETERS_BYTES_MAX {
        errors.push(FieldError::too_long("parameters", PARAMETERS_BYTES_MAX));
    }
}

/// Validates the driver of a StorageClass or VolumeAttributesClass. Upstream: `validateProvisioner`.
fn validate_provisioner(name: &str, path: Path, errors: &mut Errors) {
    if name.is_empty() {
        return errors.push(FieldError::required(path, ""));
    }
    let name = name.to_lowercase();
    invalid_each(path, &name, names::validate_qualified_name(&name), errors);
}
