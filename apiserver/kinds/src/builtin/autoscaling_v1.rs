//! Resource descriptors for autoscaling/v1.

mod annotations;
mod go_json;
mod hpa;

pub use hpa::convert_to_v2;

use crate::descriptor::{ResourceDescriptor, StorageKind, Subresource};

const NAMESPACED: ResourceDescriptor = ResourceDescriptor {
    group: "autoscaling",
    version: "v1",
    ..ResourceDescriptor::NAMESPACED
};

pub const KINDS: &[ResourceDescriptor] = &[ResourceDescriptor {
    kind: "HorizontalPodAutoscaler",
    plural: "horizontalpodautoscalers",
    singular: "horizontalpodautoscaler",
    short_names: &["hpa"],
    categories: &["all"],
    subresources: &[Subresource::STATUS],
    storage: Some(StorageKind {
        group: "autoscaling",
        version: "v2",
        kind: "HorizontalPodAutoscaler",
    }),
    hooks: hpa::HOOKS,
    adapt: Some(super::autoscaling_v2::hpa::adapt),
    ..NAMESPACED
}];
