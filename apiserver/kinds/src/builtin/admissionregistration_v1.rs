//! Resource descriptors for admissionregistration.k8s.io/v1.

mod policy;
mod policy_validation;
pub mod reserved_names;
mod rules;
pub mod variables;
mod webhook;
pub mod webhook_client;

use kuorum_schema::features::Release;

use crate::descriptor::{ResourceDescriptor, Subresource};
use crate::hooks::untyped;

const CLUSTER: ResourceDescriptor = ResourceDescriptor {
    configures_admission: true,
    group: "admissionregistration.k8s.io",
    version: "v1",
    ..ResourceDescriptor::CLUSTER
};

const POLICY: ResourceDescriptor = ResourceDescriptor { configures_policies: true, ..CLUSTER };

pub(super) const MUTATING_POLICY: ResourceDescriptor = ResourceDescriptor {
    kind: "MutatingAdmissionPolicy",
    plural: "mutatingadmissionpolicies",
    singular: "mutatingadmissionpolicy",
    categories: &["api-extensions"],
    since: Release::new(36),
    hash_version: Some("v1beta1"),
    changes: &[(Release::new(37), |descriptor| descriptor.hash_version = None)],
    generation: true,
    unconditional_update: false,
    hooks: untyped!(policy::MUTATING),
    ..POLICY
};

pub(super) const MUTATING_BINDING: ResourceDescriptor = ResourceDescriptor {
    kind: "MutatingAdmissionPolicyBinding",
    plural: "mutatingadmissionpolicybindings",
    singular: "mutatingadmissionpolicybinding",
    categories: &["api-extensions"],
    since: Release::new(36),
    hash_version: Some("v1beta1"),
    changes: &[(Release::new(37), |descriptor| descriptor.hash_version = None)],
    generation: true,
    unconditional_update: false,
    hooks: untyped!(policy::BINDING),
    ..POLICY
};

pub const KINDS: &[ResourceDescriptor] = &[
    MUTATING_POLICY,
    MUTATING_BINDING,
    ResourceDescriptor {
        kind: "MutatingWebhookConfiguration",
        plural: "mutatingwebhookconfigurations",
        singular: "mutatingwebhookconfiguration",
        categories: &["api-extensions"],
        generation: true,
        unconditional_update: false,
        hooks: untyped!(webhook::MUTATING),
        adapt: Some(webhook::adapt),
        ..CLUSTER
    },
    ResourceDescriptor {
        kind: "ValidatingAdmissionPolicy",
        plural: "validatingadmissionpolicies",
        singular: "validatingadmissionpolicy",
        categories: &["api-extensions"],
        subresources: &[Subresource::STATUS],
        generation: true,
        unconditional_update: false,
        hooks: untyped!(policy::VALIDATING),
        ..POLICY
    },
    ResourceDescriptor {
        kind: "ValidatingAdmissionPolicyBinding",
        plural: "validatingadmissionpolicybindings",
        singular: "validatingadmissionpolicybinding",
        categories: &["api-extensions"],
        generation: true,
        unconditional_update: false,
        hooks: untyped!(policy::BINDING),
        ..POLICY
    },
    ResourceDescriptor {
        kind: "ValidatingWebhookConfiguration",
        plural: "validatingwebhookconfigurations",
        singular: "validatingwebhookconfiguration",
        categories: &["api-extensions"],
        generation: true,
        unconditional_update: false,
        hooks: untyped!(webhook::VALIDATING),
        adapt: Some(webhook::adapt),
        ..CLUSTER
    },
];
