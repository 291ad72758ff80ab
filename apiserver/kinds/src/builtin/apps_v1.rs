//! Resource descriptors for apps/v1.

mod controller_revision;
mod daemon_set;
mod deployment;
mod replica_set;
mod stateful_set;
pub mod workload;

use kuorum_schema::api::apps_v1::ReplicaSet;
use kuorum_schema::{Value, json};

use crate::descriptor::{ResourceDescriptor, Subresource};

const NAMESPACED: ResourceDescriptor =
    ResourceDescriptor { group: "apps", version: "v1", ..ResourceDescriptor::NAMESPACED };

pub const KINDS: &[ResourceDescriptor] = &[
    ResourceDescriptor {
        kind: "ControllerRevision",
        plural: "controllerrevisions",
        singular: "controllerrevision",
        hooks: controller_revision::HOOKS,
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
        hooks: daemon_set::HOOKS,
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
        hooks: deployment::HOOKS,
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
        hooks: replica_set::HOOKS,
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
        hooks: stateful_set::HOOKS,
        ..NAMESPACED
    },
];

/// Resets the status to `replicas: 0`, the only status field that Go always serializes.
pub fn clear_replica_status(object: &mut Value) {
    ReplicaSet::of_mut(object).status_mut().set(json!({"replicas": 0}));
}
