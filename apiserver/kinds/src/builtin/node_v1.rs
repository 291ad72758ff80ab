//! Resource descriptors for node.k8s.io/v1.

mod runtime_class;

use crate::descriptor::ResourceDescriptor;
use crate::hooks::untyped;

const CLUSTER: ResourceDescriptor = ResourceDescriptor {
    group: "node.k8s.io",
    version: "v1",
    ..ResourceDescriptor::CLUSTER
};

pub const KINDS: &[ResourceDescriptor] = &[ResourceDescriptor {
    kind: "RuntimeClass",
    plural: "runtimeclasses",
    singular: "runtimeclass",
    create_on_update: true,
    unconditional_update: false,
    hooks: untyped!(runtime_class::HOOKS),
    ..CLUSTER
}];
