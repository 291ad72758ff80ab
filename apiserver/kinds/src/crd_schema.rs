//! The `openAPIV3Schema` of a CRD: the rules that make it structural, and the validators that it compiles to.
//!
//! Validation of a CRD uses them to check the schema and its defaults, and a custom kind to check its objects.

pub mod cel;
pub mod defaults;
pub mod field_path;
pub mod openapi;
mod properties;
pub mod structural;
pub mod weak_interner;
