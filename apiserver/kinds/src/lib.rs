//! The built-in resources: one static descriptor each, plus hooks (defaulting, validation, strategy) that are pure
//! functions of an object.
//!
//! Routes, discovery, OpenAPI, storage keys, tables and the per-kind tests are all derived from the descriptors. A CRD
//! is compiled to the same runtime [`Kind`](kind::Kind), so request handlers treat built-in and custom resources alike.

pub mod builtin;
pub mod conditions;
pub mod custom;
mod descriptions;
pub mod descriptor;
mod diff;
pub mod equality;
pub mod field;
pub mod hooks;
mod internal;
pub mod kind;
pub mod label_selector;
pub mod metadata;
pub mod path;
pub mod pod_template;
mod quantities;
pub mod registry;
pub mod resource_names;
pub mod scale;
pub mod table;
pub mod validators;
