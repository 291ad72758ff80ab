//! Resource descriptors for scheduling.k8s.io/v1beta1, in which the Workloads and PodGroups of all releases are stored.

pub(super) mod pod_group;
mod workload;

use kuorum_schema::features::{Gate, Release};

use crate::descriptor::{ResourceDescriptor, Subresource};

const NAMESPACED: ResourceDescriptor = ResourceDescriptor {
    group: "scheduling.k8s.io",
    version: "v1beta1",
    since: Release::new(37),
    gate: Some(Gate::GenericWorkload),
    declarative: true,
    unconditional_update: false,
    ..ResourceDescriptor::NAMESPACED
};

pub(super) const POD_GROUP: ResourceDescriptor = ResourceDescriptor {
    kind: "PodGroup",
    plural: "podgroups",
    singular: "podgroup",
    subresources: &[Subresource::STATUS],
    hooks: pod_group::HOOKS,
    adapt: Some(pod_group::adapt),
    ..NAMESPACED
};

pub(super) const WORKLOAD: ResourceDescriptor = ResourceDescriptor {
    kind: "Workload",
    plural: "workloads",
    singular: "workload",
    hooks: workload::HOOKS,
    adapt: Some(pod_group::keep_preemption_policy),
    ..NAMESPACED
};

/// It is stored in the version in which it began.
pub(super) const COMPOSITE: ResourceDescriptor = ResourceDescriptor {
    version: "v1alpha3",
    kind: "CompositePodGroup",
    plural: "compositepodgroups",
    singular: "compositepodgroup",
    gate: Some(Gate::CompositePodGroup),
    changes: &[(Release::new(38), |groups| groups.hash_version = Some("v1beta1"))],
    hooks: pod_group::COMPOSITE_HOOKS,
    ..POD_GROUP
};

pub const KINDS: &[ResourceDescriptor] =
    &[ResourceDescriptor { since: Release::new(38), ..COMPOSITE.in_version("v1beta1") }, POD_GROUP, WORKLOAD];
