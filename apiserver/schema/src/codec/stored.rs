//! Reads stored objects, whose lists and maps stay unparsed until they are used.
//!
//! The encoder wrote their JSON, so it needs no validation, and an unmodified part is encoded by copying its text.

use std::sync::Arc;

use super::DecodeError;
use crate::json_text::reader::NotJson;
pub use crate::json_text::{Document, Index, member};
use crate::model::{Schema, lazy};
use crate::value::Value;

/// Reads a stored object as [`decode_json`](super::decode_json) would: without the zero
/// values that Go serializes.
pub fn decode(document: &Arc<Document>, schema: &Arc<Schema>) -> Result<Value, DecodeError> {
    read(document, Some(schema))
}

/// Reads a stored object as [`parse`](super::parse) would.
pub fn parse(document: &Arc<Document>) -> Result<Value, DecodeError> {
    read(document, None)
}

fn read(document: &Arc<Document>, schema: Option<&Arc<Schema>>) -> Result<Value, DecodeError> {
    lazy::read(document, schema).map_err(|NotJson| DecodeError::Syntax("invalid JSON".to_owned()))
}

#[cfg(test)]
mod tests;
