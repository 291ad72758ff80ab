//! Resource descriptors for admissionregistration.k8s.io/v1beta1, where only the mutating policies are left. They have
//! the fields and defaults of v1.

use kuorum_schema::features::Release;

use super::admissionregistration_v1::{MUTATING_BINDING, MUTATING_POLICY};
use crate::descriptor::ResourceDescriptor;

pub const KINDS: &[ResourceDescriptor] = &[
    ResourceDescriptor {
        until: Some(Release::new(39)),
        deprecated_since: Release::new(37),
        deprecation: Some(
            "admissionregistration.k8s.io/v1beta1 MutatingAdmissionPolicy is deprecated in v1.37+, unavailable in \
             v1.40+; use admissionregistration.k8s.io/v1 MutatingAdmissionPolicy",
        ),
        ..MUTATING_POLICY.in_version("v1beta1")
    },
    ResourceDescriptor {
        until: Some(Release::new(39)),
        deprecated_since: Release::new(37),
        deprecation: Some(
            "admissionregistration.k8s.io/v1beta1 MutatingAdmissionPolicyBinding is deprecated in v1.37+, \
             unavailable in v1.40+; use admissionregistration.k8s.io/v1 MutatingAdmissionPolicyBinding",
        ),
        ..MUTATING_BINDING.in_version("v1beta1")
    },
];
