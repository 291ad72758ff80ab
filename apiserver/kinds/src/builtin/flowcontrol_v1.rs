//! Resource descriptors for flowcontrol.apiserver.k8s.io/v1.

mod conditions;
mod flow_schema;
mod mandatory;
mod priority_level;

use crate::descriptor::{ResourceDescriptor, Subresource};
use crate::hooks::untyped;

const CLUSTER: ResourceDescriptor = ResourceDescriptor {
    group: "flowcontrol.apiserver.k8s.io",
    version: "v1",
    ..ResourceDescriptor::CLUSTER
};

pub const KINDS: &[ResourceDescriptor] = &[
    ResourceDescriptor {
        kind: "FlowSchema",
        plural: "flowschemas",
        singular: "flowschema",
        subresources: &[Subresource::STATUS],
        generation: true,
        hooks: untyped!(flow_schema::HOOKS),
        ..CLUSTER
    },
    ResourceDescriptor {
        kind: "PriorityLevelConfiguration",
        plural: "prioritylevelconfigurations",
        singular: "prioritylevelconfiguration",
        subresources: &[Subresource::STATUS],
        generation: true,
        hooks: untyped!(priority_level::HOOKS),
        ..CLUSTER
    },
];
