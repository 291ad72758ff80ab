//! The schema model and the operations on it: decoding, encoding, patches and OpenAPI. The crate does no I/O and reads
//! no clock.
//!
//! A compact catalog describes every built-in type. A CRD's OpenAPI schema compiles into the same model.

pub mod api;
pub mod catalog;
pub mod cbor;
pub mod changes;
pub mod codec;
pub mod configuration;
pub mod custom;
pub mod der;
pub mod features;
pub mod fields;
pub mod formats;
pub mod gated;
pub mod messages;
pub mod model;
pub mod names;
pub mod openapi;
pub mod patch;
pub mod pattern;
pub mod protobuf;
pub mod quantity;
pub mod selector;
pub mod text;
pub mod time;
pub mod time_zones;
pub mod url;
pub mod value;
mod verb;
pub mod yaml;

pub use catalog::{Catalog, catalog};
pub use model::{
    AnyKind, Field, GroupVersionKind, List, ListType, MapType, Node, Object, Omit, PatchStrategy, ScalarKind, Schema,
    Union,
};
pub use value::{Map, Number, Value};
pub use verb::Verb;
