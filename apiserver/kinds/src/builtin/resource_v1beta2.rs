//! Resource descriptors for resource.k8s.io/v1beta2, which has the fields of v1.

use kuorum_schema::features::Release;

use super::resource_v1::{CLAIM, CLASS, SLICE, TAINT_RULE, TEMPLATE, unknown_slice_field};
use crate::descriptor::ResourceDescriptor;

const VERSION: &str = "v1beta2";

pub const KINDS: &[ResourceDescriptor] = &[
    deprecated(CLASS, "resource.k8s.io/v1beta2 DeviceClass is deprecated in v1.36+, unavailable in v1.39+"),
    ResourceDescriptor {
        since: Release::new(36),
        until: Some(Release::new(41)),
        unconditional_update: true,
        return_deleted_object: true,
        ..TAINT_RULE.in_version(VERSION)
    },
    deprecated(CLAIM, "resource.k8s.io/v1beta2 ResourceClaim is deprecated in v1.36+, unavailable in v1.39+"),
    deprecated(
        TEMPLATE,
        "resource.k8s.io/v1beta2 ResourceClaimTemplate is deprecated in v1.36+, unavailable in v1.39+",
    ),
    deprecated(
        ResourceDescriptor {
            unknown_field_error: |field| unknown_slice_field(VERSION, field),
            ..SLICE
        },
        "resource.k8s.io/v1beta2 ResourceSlice is deprecated in v1.36+, unavailable in v1.39+",
    ),
];

const fn deprecated(v1: ResourceDescriptor, warning: &'static str) -> ResourceDescriptor {
    ResourceDescriptor {
        until: Some(Release::new(38)),
        deprecation: Some(warning),
        deprecated_since: Release::new(36),
        ..v1.in_version(VERSION)
    }
}
