//! Resource descriptors for apiextensions.k8s.io/v1.

pub mod approval;
pub(crate) mod ca_bundle;
mod cel_validation;
mod crd;
mod schema_validation;
mod validate;
mod version_validation;

use crate::descriptor::{Deletion, ResourceDescriptor, Subresource};
use crate::hooks::untyped;

const CLUSTER: ResourceDescriptor = ResourceDescriptor {
    group: "apiextensions.k8s.io",
    version: "v1",
    ..ResourceDescriptor::CLUSTER
};

pub const KINDS: &[ResourceDescriptor] = &[ResourceDescriptor {
    kind: "CustomResourceDefinition",
    plural: "customresourcedefinitions",
    singular: "customresourcedefinition",
    deletion: Deletion::AfterInstances,
    short_names: &["crd", "crds"],
    categories: &["api-extensions"],
    subresources: &[Subresource::STATUS],
    hash_version: Some("v1beta1"),
    generation: true,
    ungated_status: true,
    unconditional_update: false,
    hooks: untyped!(crd::HOOKS),
    adapt: Some(crd::adapt),
    ..CLUSTER
}];
