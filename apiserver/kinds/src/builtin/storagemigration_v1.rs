//! Resource descriptors for storagemigration.k8s.io/v1.

pub mod messages;
pub mod migration;

use kuorum_schema::features::{Gate, Release};

use crate::descriptor::{ResourceDescriptor, Subresource};
use crate::hooks::untyped;

pub const STORAGE_VERSION_MIGRATION: ResourceDescriptor = ResourceDescriptor {
    group: "storagemigration.k8s.io",
    version: "v1",
    kind: "StorageVersionMigration",
    plural: "storageversionmigrations",
    singular: "storageversionmigration",
    since: Release::new(37),
    gate: Some(Gate::StorageVersionMigrator),
    subresources: &[Subresource::STATUS],
    hash_version: Some("v1beta1"),
    unconditional_update: false,
    hooks: untyped!(migration::HOOKS),
    ..ResourceDescriptor::CLUSTER
};

pub const KINDS: &[ResourceDescriptor] = &[STORAGE_VERSION_MIGRATION];
