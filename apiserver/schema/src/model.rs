//! Types and their values. Three parts refer to each other, because the data is recursive:
//!
//! - A [`Schema`] describes a type, and holds the values that are its defaults.
//! - A [`Value`](value::Value) from the store keeps its schema, with which it is parsed on first use.
//! - The [`catalog`] holds the built-in schemas, which name each other by number and are built on first use.

pub mod catalog;
pub(crate) mod depth;
pub(crate) mod lazy;
mod merge_strategy;
pub(crate) mod plan;
mod types;
pub(crate) mod unset;
pub mod value;

pub use merge_strategy::{ListType, MapType, PatchStrategy};
pub(crate) use types::INT_OR_STRING;
pub use types::{AnyKind, Field, GroupVersionKind, List, Map, Node, Object, Omit, ScalarKind, Schema, Text, Union};
pub(crate) use types::{ProtoPath, TypeRef, Versioning};
