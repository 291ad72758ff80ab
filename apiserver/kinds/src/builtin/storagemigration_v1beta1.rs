//! Resource descriptors for storagemigration.k8s.io/v1beta1, which has the fields and rules of v1.

use kuorum_schema::features::Release;

use super::storagemigration_v1::STORAGE_VERSION_MIGRATION;
use crate::descriptor::{ResourceDescriptor, deprecated_version};

const MIGRATION: ResourceDescriptor = ResourceDescriptor {
    since: Release::new(35),
    ..STORAGE_VERSION_MIGRATION.in_version("v1beta1")
};

pub const KINDS: &[ResourceDescriptor] = &[deprecated_version!(
    MIGRATION,
    "storagemigration.k8s.io/v1beta1 StorageVersionMigration",
    37,
    40,
    "storagemigration.k8s.io/v1 StorageVersionMigration"
)];
