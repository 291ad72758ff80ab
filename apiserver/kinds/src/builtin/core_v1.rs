//! Resource descriptors for the core group, v1.

pub mod binding;
mod component_status;
mod config_map;
pub mod data;
mod endpoints;
pub mod event;
mod key_pair;
mod limit_range;
mod namespace;
mod node;
mod node_annotations;
pub mod persistent_volume;
pub mod persistent_volume_claim;
mod pod;
mod pod_template;
mod replication_controller;
mod resource_quota;
mod secret;
pub mod service;
mod service_account;
mod storage;
mod volume_health;

use kuorum_schema::Verb;

use crate::descriptor::{
    Backend, CREATE_GET, DefaultDelete, Deletion, GET_PATCH_UPDATE, PROXY_VERBS, ResourceDescriptor, Subresource,
    SubresourceRole,
};
use crate::hooks::untyped;

const NAMESPACED: ResourceDescriptor =
    ResourceDescriptor { group: "", version: "v1", ..ResourceDescriptor::NAMESPACED };
const CLUSTER: ResourceDescriptor = ResourceDescriptor { group: "", version: "v1", ..ResourceDescriptor::CLUSTER };

pub const KINDS: &[ResourceDescriptor] = &[
    ResourceDescriptor {
        kind: "Binding",
        plural: "bindings",
        singular: "binding",
        backend: Backend::Binding,
        verbs: &[Verb::Create],
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "ComponentStatus",
        plural: "componentstatuses",
        singular: "componentstatus",
        backend: Backend::Probes,
        deprecation: Some("v1 ComponentStatus is deprecated in v1.19+"),
        short_names: &["cs"],
        verbs: &[Verb::Get, Verb::List],
        hooks: untyped!(component_status::HOOKS),
        ..CLUSTER
    },
    ResourceDescriptor {
        kind: "ConfigMap",
        plural: "configmaps",
        singular: "configmap",
        short_names: &["cm"],
        hooks: untyped!(config_map::HOOKS),
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "Endpoints",
        plural: "endpoints",
        singular: "endpoints",
        deprecation: Some("v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice"),
        short_names: &["ep"],
        create_on_update: true,
        hooks: untyped!(endpoints::HOOKS),
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "Event",
        plural: "events",
        singular: "event",
        expires: true,
        short_names: &["ev"],
        fields: event::FIELDS,
        create_on_update: true,
        default_delete: DefaultDelete::Unsupported,
        hooks: untyped!(event::HOOKS),
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "LimitRange",
        plural: "limitranges",
        singular: "limitrange",
        short_names: &["limits"],
        create_on_update: true,
        hooks: untyped!(limit_range::HOOKS),
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "Namespace",
        plural: "namespaces",
        singular: "namespace",
        is_namespace: true,
        deletion: Deletion::AfterContents,
        short_names: &["ns"],
        verbs: &[Verb::Create, Verb::Delete, Verb::Get, Verb::List, Verb::Patch, Verb::Update, Verb::Watch],
        subresources: &[
            Subresource {
                name: "finalize",
                kind: None,
                verbs: &[Verb::Update],
                role: SubresourceRole::PartialUpdate,
            },
            Subresource::STATUS,
        ],
        fields: namespace::FIELDS,
        hooks: untyped!(namespace::HOOKS),
        ..CLUSTER
    },
    ResourceDescriptor {
        kind: "Node",
        plural: "nodes",
        singular: "node",
        ungated_status: true,
        short_names: &["no"],
        subresources: &[
            Subresource {
                name: "proxy",
                kind: Some(("", "v1", "NodeProxyOptions")),
                verbs: PROXY_VERBS,
                role: SubresourceRole::Connect,
            },
            Subresource::STATUS,
        ],
        fields: node::FIELDS,
        hooks: untyped!(node::HOOKS),
        adapt: Some(node::adapt),
        ..CLUSTER
    },
    ResourceDescriptor {
        kind: "PersistentVolumeClaim",
        plural: "persistentvolumeclaims",
        singular: "persistentvolumeclaim",
        return_deleted_object: true,
        short_names: &["pvc"],
        subresources: &[Subresource::STATUS],
        hooks: untyped!(persistent_volume_claim::HOOKS),
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "PersistentVolume",
        plural: "persistentvolumes",
        singular: "persistentvolume",
        return_deleted_object: true,
        short_names: &["pv"],
        subresources: &[Subresource::STATUS],
        hooks: untyped!(persistent_volume::HOOKS),
        ..CLUSTER
    },
    ResourceDescriptor {
        kind: "Pod",
        plural: "pods",
        singular: "pod",
        deletion: Deletion::Graceful,
        return_deleted_object: true,
        short_names: &["po"],
        categories: &["all"],
        subresources: &[
            Subresource {
                name: "attach",
                kind: Some(("", "v1", "PodAttachOptions")),
                verbs: CREATE_GET,
                role: SubresourceRole::Connect,
            },
            Subresource {
                name: "binding",
                kind: Some(("", "v1", "Binding")),
                verbs: &[Verb::Create],
                role: SubresourceRole::Action,
            },
            Subresource {
                name: "ephemeralcontainers",
                kind: None,
                verbs: GET_PATCH_UPDATE,
                role: SubresourceRole::PartialUpdate,
            },
            Subresource {
                name: "eviction",
                kind: Some(("policy", "v1", "Eviction")),
                verbs: &[Verb::Create],
                role: SubresourceRole::Action,
            },
            Subresource {
                name: "exec",
                kind: Some(("", "v1", "PodExecOptions")),
                verbs: CREATE_GET,
                role: SubresourceRole::Connect,
            },
            Subresource {
                name: "log",
                kind: None,
                verbs: &[Verb::Get],
                role: SubresourceRole::Connect,
            },
            Subresource {
                name: "portforward",
                kind: Some(("", "v1", "PodPortForwardOptions")),
                verbs: CREATE_GET,
                role: SubresourceRole::Connect,
            },
            Subresource {
                name: "proxy",
                kind: Some(("", "v1", "PodProxyOptions")),
                verbs: PROXY_VERBS,
                role: SubresourceRole::Connect,
            },
            Subresource {
                name: "resize",
                kind: None,
                verbs: GET_PATCH_UPDATE,
                role: SubresourceRole::PartialUpdate,
            },
            Subresource::STATUS,
        ],
        fields: pod::FIELDS,
        generation: true,
        hooks: untyped!(pod::HOOKS),
        adapt: Some(pod::adapt),
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "PodTemplate",
        plural: "podtemplates",
        singular: "podtemplate",
        return_deleted_object: true,
        generation: true,
        hooks: untyped!(pod_template::HOOKS),
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "ReplicationController",
        plural: "replicationcontrollers",
        singular: "replicationcontroller",
        short_names: &["rc"],
        categories: &["all"],
        subresources: &[Subresource::SCALE, Subresource::STATUS],
        fields: replication_controller::FIELDS,
        generation: true,
        default_delete: DefaultDelete::Orphan,
        hooks: untyped!(replication_controller::HOOKS),
        adapt: Some(replication_controller::adapt),
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "ResourceQuota",
        plural: "resourcequotas",
        singular: "resourcequota",
        return_deleted_object: true,
        short_names: &["quota"],
        subresources: &[Subresource::STATUS],
        hooks: untyped!(resource_quota::HOOKS),
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "Secret",
        plural: "secrets",
        singular: "secret",
        fields: secret::FIELDS,
        hooks: untyped!(secret::HOOKS),
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "ServiceAccount",
        plural: "serviceaccounts",
        singular: "serviceaccount",
        return_deleted_object: true,
        short_names: &["sa"],
        subresources: &[Subresource {
            name: "token",
            kind: Some(("authentication.k8s.io", "v1", "TokenRequest")),
            verbs: &[Verb::Create],
            role: SubresourceRole::Action,
        }],
        hooks: untyped!(service_account::HOOKS),
        adapt: Some(service_account::adapt),
        ..NAMESPACED
    },
    ResourceDescriptor {
        kind: "Service",
        plural: "services",
        singular: "service",
        allocates: true,
        return_deleted_object: true,
        short_names: &["svc"],
        categories: &["all"],
        subresources: &[
            Subresource {
                name: "proxy",
                kind: Some(("", "v1", "ServiceProxyOptions")),
                verbs: PROXY_VERBS,
                role: SubresourceRole::Connect,
            },
            Subresource::STATUS,
        ],
        fields: service::FIELDS,
        create_on_update: true,
        hooks: untyped!(service::HOOKS),
        adapt: Some(service::adapt),
        ..NAMESPACED
    },
];
