//! CEL for Kubernetes, with kube-apiserver's libraries, types, limits and error messages.
//!
//! An expression is parsed ([`parse`]) and type-checked ([`check`]), and then evaluated as a [`Program`] on values that
//! borrow from JSON where possible. A [`Budget`] limits the runtime cost, and the cost of CRD validation rules
//! ([`Rule`]) and of a [`device_selector`] is also estimated statically. One table, in `declarations.rs`, declares all
//! functions with their signatures and cost models.
//!
//! Modules are listed in dependency order: none uses a module of a later group, and there are no cycles.

// Plain data.
mod ast;
pub mod authorizer;
mod dialect;
mod error;
mod schema;

// Types, values and limits.
mod budget;
mod patterns;
mod types;
mod value;

// The library of functions.
mod declarations;
mod functions;
mod json;
mod libraries;

// From source to result.
pub mod check;
mod cost;
mod eval;
mod parse;

// What callers compile and evaluate.
mod activation;
pub mod device_selector;
pub mod identity;
mod program;
mod rule;
pub mod shard_selector;

pub use activation::Activation;
pub use budget::Budget;
pub use dialect::Dialect;
pub use error::Error;
pub use libraries::Libraries;
pub use program::Program;
pub use rule::Rule;
pub use schema::{Kind, ListKind, Schema, SchemaLevel};
pub use value::Value;
