//! Resource descriptors for autoscaling/v2.

pub mod hpa;
pub mod validate;

use crate::descriptor::{ResourceDescriptor, Subresource};
use crate::hooks::untyped;

const NAMESPACED: ResourceDescriptor = ResourceDescriptor {
    group: "autoscaling",
    version: "v2",
    ..ResourceDescriptor::NAMESPACED
};

pub const KINDS: &[ResourceDescriptor] = &[ResourceDescriptor {
    kind: "HorizontalPodAutoscaler",
    plural: "horizontalpodautoscalers",
    singular: "horizontalpodautoscaler",
    short_names: &["hpa"],
    categories: &["all"],
    subresources: &[Subresource::STATUS],
    hooks: untyped!(hpa::HOOKS),
    adapt: Some(hpa::adapt),
    ..NAMESPACED
}];
