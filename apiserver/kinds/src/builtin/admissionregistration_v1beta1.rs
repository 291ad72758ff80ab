//! Resource descriptors for admissionregistration.k8s.io/v1beta1, where only the mutating policies are left. They have
//! the fields and defaults of v1.

use super::admissionregistration_v1::{MUTATING_BINDING, MUTATING_POLICY};
use crate::descriptor::{ResourceDescriptor, deprecated_version};

pub const KINDS: &[ResourceDescriptor] = &[
    deprecated_version!(
        MUTATING_POLICY.in_version("v1beta1"),
        "admissionregistration.k8s.io/v1beta1 MutatingAdmissionPolicy",
        37,
        40,
        "admissionregistration.k8s.io/v1 MutatingAdmissionPolicy"
    ),
    deprecated_version!(
        MUTATING_BINDING.in_version("v1beta1"),
        "admissionregistration.k8s.io/v1beta1 MutatingAdmissionPolicyBinding",
        37,
        40,
        "admissionregistration.k8s.io/v1 MutatingAdmissionPolicyBinding"
    ),
];
