//! Resource descriptors for scheduling.k8s.io/v1.

mod priority_class;

use crate::descriptor::ResourceDescriptor;
use crate::hooks::untyped;

const CLUSTER: ResourceDescriptor = ResourceDescriptor {
    group: "scheduling.k8s.io",
    version: "v1",
    ..ResourceDescriptor::CLUSTER
};

pub const KINDS: &[ResourceDescriptor] = &[ResourceDescriptor {
    kind: "PriorityClass",
    plural: "priorityclasses",
    singular: "priorityclass",
    short_names: &["pc"],
    generation: true,
    hooks: untyped!(priority_class::HOOKS),
    ..CLUSTER
}];
