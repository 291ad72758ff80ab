//! Resource descriptors for policy/v1.

mod pdb;

use crate::descriptor::{ResourceDescriptor, Subresource};
use crate::hooks::untyped;

const NAMESPACED: ResourceDescriptor = ResourceDescriptor {
    group: "policy",
    version: "v1",
    ..ResourceDescriptor::NAMESPACED
};

pub const KINDS: &[ResourceDescriptor] = &[ResourceDescriptor {
    kind: "PodDisruptionBudget",
    plural: "poddisruptionbudgets",
    singular: "poddisruptionbudget",
    short_names: &["pdb"],
    subresources: &[Subresource::STATUS],
    generation: true,
    unconditional_update: false,
    hooks: untyped!(pdb::HOOKS),
    ..NAMESPACED
}];
