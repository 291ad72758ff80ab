//! Resource descriptors for storage.k8s.io/v1beta1, whose remaining kind has the fields and rules of v1.

use super::storage_v1::ATTRIBUTES_CLASS;
use crate::descriptor::{ResourceDescriptor, deprecated_version};

pub const KINDS: &[ResourceDescriptor] = &[deprecated_version!(
    ATTRIBUTES_CLASS.in_version("v1beta1"),
    "storage.k8s.io/v1beta1 VolumeAttributesClass",
    34,
    37,
    "storage.k8s.io/v1 VolumeAttributesClass"
)];
