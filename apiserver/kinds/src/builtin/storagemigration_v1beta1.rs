//! Resource descriptors for storagemigration.k8s.io/v1beta1, which has the fields and rules of v1.

use kuorum_schema::features::Release;

use super::storagemigration_v1::STORAGE_VERSION_MIGRATION;
use crate::descriptor::ResourceDescriptor;

pub const KINDS: &[ResourceDescriptor] = &[ResourceDescriptor {
    since: Release::new(35),
    ..STORAGE_VERSION_MIGRATION.in_version("v1beta1")
}];
