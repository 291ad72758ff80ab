//! Resource descriptors for apps/v1.

mod controller_revision;
mod daemon_set;
mod deployment;
pub(super) mod replica_set;
mod stateful_set;
pub mod workload;

use crate::descriptor::{ResourceDescriptor, Subresource};
use crate::hooks::untyped;

const NAMESPACED: ResourceDescriptor = ResourceDescriptor {
    group: "apps",
    version: "v1",
    ..ResourceDescriptor::NAMESPACED
};

pub const KINDS: &[ResourceDescriptor] = &[
    ResourceDescriptor {
        kind: "ControllerRevision",
        plural: "controllerrevisions",
        singular: "controllerrevision",
        hooks: untyped!(controller_revision::HOOKS),
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "DaemonSet",
        plural: "daemonsets",
        singular: "daemonset",
        short_names: &["ds"],
        categories: &["all"],
        subresources: &[Subresource::STATUS],
        generation: true,
        hooks: untyped!(daemon_set::HOOKS),
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "Deployment",
        plural: "deployments",
        singular: "deployment",
        short_names: &["deploy"],
        categories: &["all"],
        subresources: &[Subresource::SCALE, Subresource::STATUS],
        generation: true,
        hooks: untyped!(deployment::HOOKS),
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "ReplicaSet",
        plural: "replicasets",
        singular: "replicaset",
        short_names: &["rs"],
        categories: &["all"],
        subresources: &[Subresource::SCALE, Subresource::STATUS],
        generation: true,
        hooks: untyped!(replica_set::HOOKS),
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "StatefulSet",
        plural: "statefulsets",
        singular: "statefulset",
        short_names: &["sts"],
        categories: &["all"],
        subresources: &[Subresource::SCALE, Subresource::STATUS],
        generation: true,
        hooks: untyped!(stateful_set::HOOKS),
        adapt: Some(stateful_set::adapt),
        ..NAMESPACED
    },
];
