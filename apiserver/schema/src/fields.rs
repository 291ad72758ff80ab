//! Field ownership and server-side apply.
//!
//! Every write records its manager's fields in `metadata.managedFields` ([`FieldTracker::update`]). An apply merges a
//! partial object, prunes the fields that the applier no longer sets, and fails with a conflict if it would change
//! another manager's fields ([`FieldTracker::apply`]). The schema determines which lists are sets or keyed and which
//! structs and maps are atomic. Custom resources and built-in types are handled alike.
//!
//! Mirrors sigs.k8s.io/structured-merge-diff v6 and apimachinery's `managedfields`.

mod all_fields;
mod apply;
mod atomics;
mod compare;
mod managed;
mod merge;
mod relation;
mod scale;
mod set;
mod to_set;
mod tracker;
mod validate;

pub use crate::codec::fields_v1::element::PathElement;
pub use apply::ApplyError;
pub use atomics::atomic_paths;
pub use compare::{Comparison, compare};
pub use managed::{Conflict, Conflicts, ManagedFields, ManagedFieldsEntry, Operation, equal_ignoring_timestamps};
pub use merge::{merge, remove};
pub use scale::ScaleHandler;
pub use set::FieldSet;
pub use to_set::to_field_set;
pub use tracker::{
    FieldTracker, ResetFields, SingleVersion, VersionConverter, managed_fields_of, set_managed_fields,
    take_managed_fields,
};
pub use validate::{TypeError, validate};

#[cfg(test)]
mod properties;
#[cfg(test)]
mod tests;
