//! The schema model and the operations on it: decoding, encoding, patches and OpenAPI. The crate does no I/O and reads
//! no clock.
//!
//! A compact catalog describes every built-in type. A CRD's OpenAPI schema compiles into the same model.
//!
//! Modules are listed in dependency order: none uses a module of a later group, and there are no cycles.

// Text, names and scalars, which know nothing of objects.
pub mod bug;
mod common_prefix;
pub mod der;
pub mod features;
mod json_text;
pub mod messages;
pub mod names;
pub mod pattern;
pub mod quantity;
pub mod text;
pub mod time;
pub mod time_zones;
pub mod url;
mod verb;

// Rules that are made of those.
pub mod changes;
pub mod formats;

// Types and values.
pub mod model;

// Reading and printing values.
pub mod api;
pub mod codec;
pub mod gofmt;

// Other encodings, and operations on objects.
pub mod cbor;
pub mod custom;
pub mod gated;
pub mod patch;
pub mod protobuf;
pub mod selector;
pub mod yaml;

// What combines several of those.
pub mod configuration;
pub mod fields;
pub mod openapi;
pub mod request;

pub use common_prefix::common_prefix_len;
pub use model::catalog::{Catalog, catalog};
pub use model::value::{Map, Number, Value};
pub use model::{
    AnyKind, Field, GroupVersionKind, List, ListType, MapType, Node, Object, Omit, PatchStrategy, ScalarKind, Schema,
    Union, catalog, value,
};
pub use verb::Verb;
