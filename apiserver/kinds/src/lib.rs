//! The built-in resources: one static descriptor each, plus hooks (defaulting, validation, strategy) that are pure
//! functions of an object.
//!
//! Routes, discovery, OpenAPI, storage keys, tables and the per-kind tests are all derived from the descriptors. A CRD
//! is compiled to the same runtime [`Kind`](kind::Kind), so request handlers treat built-in and custom resources alike.
//!
//! A module uses only those of its own group and of the groups above it.

// Validation errors, and the paths in them.
pub mod field;
pub mod path;
pub mod wording;

// Rules and helpers for values that many kinds have.
pub mod conditions;
mod declarative;
mod delegation;
mod diff;
pub mod equality;
mod internal;
pub mod label_selector;
pub mod metadata;
mod node_labels;
mod quantities;
pub mod resource_names;
mod signers;
mod stash;
pub mod validators;

// Rules for the large parts that kinds embed.
mod crd_schema;
pub mod pod_template;

// What describes a kind.
pub mod descriptor;
pub mod hooks;
pub mod table;

// The built-in kinds.
pub mod builtin;
mod descriptions;
pub mod scale;

// Kinds at run time, whether built in or compiled from a CRD.
mod crd;
pub mod custom;
pub mod kind;
pub mod registry;
