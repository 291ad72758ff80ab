//! Resource descriptors for apiregistration.k8s.io/v1.

mod api_service;

use crate::descriptor::{ResourceDescriptor, Subresource};
use crate::hooks::untyped;

const CLUSTER: ResourceDescriptor = ResourceDescriptor {
    group: "apiregistration.k8s.io",
    version: "v1",
    ..ResourceDescriptor::CLUSTER
};

pub const KINDS: &[ResourceDescriptor] = &[ResourceDescriptor {
    kind: "APIService",
    plural: "apiservices",
    singular: "apiservice",
    categories: &["api-extensions"],
    subresources: &[Subresource::STATUS],
    unconditional_update: false,
    hooks: untyped!(api_service::HOOKS),
    ..CLUSTER
}];
