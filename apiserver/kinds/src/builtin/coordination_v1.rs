//! Resource descriptors for coordination.k8s.io/v1.

pub mod lease;

use crate::descriptor::ResourceDescriptor;
use crate::hooks::untyped;

const NAMESPACED: ResourceDescriptor = ResourceDescriptor {
    group: "coordination.k8s.io",
    version: "v1",
    ..ResourceDescriptor::NAMESPACED
};

pub const KINDS: &[ResourceDescriptor] = &[ResourceDescriptor {
    kind: "Lease",
    plural: "leases",
    singular: "lease",
    create_on_update: true,
    unconditional_update: false,
    hooks: untyped!(lease::HOOKS),
    ..NAMESPACED
}];
