//! JSON as text: reading tokens, checking syntax, skipping lists and maps, and keeping the text of stored objects.
//! Nothing here builds a value or knows a type.

pub(crate) mod document;
pub(crate) mod reader;
pub(crate) mod scan;
pub(crate) mod skip;

pub use document::{Document, Index, member};
