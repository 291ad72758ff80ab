//! The resource descriptor for coordination.k8s.io/v1alpha2, which has the fields and rules of v1beta1.

use super::coordination_v1beta1::CANDIDATE;
use crate::descriptor::{ResourceDescriptor, deprecated_version};

pub const KINDS: &[ResourceDescriptor] = &[
    deprecated_version!(kept CANDIDATE.in_version("v1alpha2"), "coordination.k8s.io/v1alpha2 LeaseCandidate", 35, 38),
];
