//! Resource descriptors for discovery.k8s.io/v1.

mod endpoint_slice;

use crate::descriptor::ResourceDescriptor;
use crate::hooks::untyped;

const NAMESPACED: ResourceDescriptor = ResourceDescriptor {
    group: "discovery.k8s.io",
    version: "v1",
    ..ResourceDescriptor::NAMESPACED
};

pub const KINDS: &[ResourceDescriptor] = &[ResourceDescriptor {
    kind: "EndpointSlice",
    plural: "endpointslices",
    singular: "endpointslice",
    generation: true,
    hooks: untyped!(endpoint_slice::HOOKS),
    ..NAMESPACED
}];
