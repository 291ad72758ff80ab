//! Resource descriptors for rbac.authorization.k8s.io/v1.

mod binding;
mod role;
mod validate;

use crate::descriptor::ResourceDescriptor;
use crate::hooks::untyped;

const NAMESPACED: ResourceDescriptor = ResourceDescriptor {
    group: "rbac.authorization.k8s.io",
    version: "v1",
    ..ResourceDescriptor::NAMESPACED
};
const CLUSTER: ResourceDescriptor = ResourceDescriptor {
    group: "rbac.authorization.k8s.io",
    version: "v1",
    ..ResourceDescriptor::CLUSTER
};

pub const KINDS: &[ResourceDescriptor] = &[
    ResourceDescriptor {
        kind: "ClusterRoleBinding",
        plural: "clusterrolebindings",
        singular: "clusterrolebinding",
        create_on_update: true,
        hooks: untyped!(binding::CLUSTER),
        ..CLUSTER
    },
    ResourceDescriptor {
        kind: "ClusterRole",
        plural: "clusterroles",
        singular: "clusterrole",
        create_on_update: true,
        hooks: untyped!(role::CLUSTER),
        ..CLUSTER
    },
    ResourceDescriptor {
        kind: "RoleBinding",
        plural: "rolebindings",
        singular: "rolebinding",
        create_on_update: true,
        hooks: untyped!(binding::ROLE),
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "Role",
        plural: "roles",
        singular: "role",
        create_on_update: true,
        hooks: untyped!(role::ROLE),
        ..NAMESPACED
    },
];
