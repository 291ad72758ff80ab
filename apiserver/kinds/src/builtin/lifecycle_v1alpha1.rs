//! Resource descriptors for lifecycle.k8s.io/v1alpha1. Requesters create EvictionRequests, and a controller combines
//! those of one pod into an Eviction, which the pod's responders work on in turn. Tags state most rules of the specs.

mod eviction;
mod printers;
mod reports;
mod request;
mod responders;
#[cfg(test)]
mod tests;

use kuorum_schema::features::{Gate, Release};

use crate::descriptor::{ResourceDescriptor, Subresource};
use crate::field::name_is_long_name;
use crate::hooks::Hooks;
use crate::metadata;

pub const KINDS: &[ResourceDescriptor] = &[REQUEST, EVICTION];

const COMMON: ResourceDescriptor = ResourceDescriptor {
    group: "lifecycle.k8s.io",
    version: "v1alpha1",
    since: Release::new(37),
    until: Some(Release::new(42)),
    gate: Some(Gate::EvictionRequestAPI),
    subresources: &[Subresource::STATUS],
    generation: true,
    unconditional_update: false,
    declarative: true,
    ..ResourceDescriptor::NAMESPACED
};

const COMMON_HOOKS: Hooks = Hooks {
    prepare_update: Some(|new, old, context| metadata::reset_status_metadata(new, old, context.subresource)),
    validate_name: name_is_long_name,
    ..Hooks::NONE
};

const REQUEST: ResourceDescriptor = ResourceDescriptor {
    kind: "EvictionRequest",
    plural: "evictionrequests",
    singular: "evictionrequest",
    hooks: Hooks {
        validate_update: Some(|new, _, context| request::validate_update(new, context)),
        table: Some(printers::REQUEST),
        ..COMMON_HOOKS
    },
    ..COMMON
};

const EVICTION: ResourceDescriptor = ResourceDescriptor {
    kind: "Eviction",
    plural: "evictions",
    singular: "eviction",
    hooks: Hooks {
        validate_update: Some(eviction::validate_update),
        table: Some(printers::EVICTION),
        ..COMMON_HOOKS
    },
    ..COMMON
};
