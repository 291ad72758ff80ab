//! A [`Schema`]-driven JSON codec that matches kube-apiserver's decoding and encoding.
//!
//! Decoded objects are canonical: a field is present if and only if it is set in Go's sense (an explicit zero in a
//! non-pointer field counts as unset). Two objects are therefore equal exactly when kube-apiserver considers them
//! equal. A few empty lists are kept because defaulting or validation distinguishes them from nil; they are never
//! encoded. [`Value::as_sent`] reveals the others.

mod decode;
pub(crate) mod document;
pub(crate) mod embedded;
mod encode;
pub(crate) mod fields_v1;
mod print;
pub(crate) mod raw;
mod scalar;
mod serialized;
pub(crate) mod shallow;
pub mod stored;
mod type_error;
mod type_meta;

use std::borrow::Cow;
use std::fmt::Write;

use thiserror::Error;

use crate::Value;
pub use crate::json_text::scan::check_object;
pub use crate::model::depth::{BUILT_IN_DEPTH_MAX, CUSTOM_DEPTH_MAX, DOCUMENT_DEPTH_MAX};
pub(crate) use crate::model::depth::{depth, depth_max, too_deep};
pub(crate) use crate::model::unset::{set_field, zero_value};
use crate::model::{AnyKind, Node, Schema};
use decode::MapKeys;
pub(crate) use decode::whole_or_float;
pub(crate) use encode::is_omitted_when_unset;
pub use encode::{encode, encode_stored};
pub use print::{Indenter, pretty, print, print_verbatim};
pub(crate) use print::{copy_stored, print_number, print_string as print_text, print_with};
pub use raw::size_as_sent;
pub(crate) use scalar::canonicalize_quantity;
pub use serialized::serialized;

/// Maximum number of strict decoding errors kept per document, as in Go.
pub const STRICT_ERRORS_MAX: usize = 100;

/// Maximum number of body bytes that [`summarize`] includes.
const SUMMARY_BYTES_MAX: usize = 30;

/// A decoded object.
#[derive(Debug, Default, Clone, PartialEq)]
pub struct Decoded {
    /// The object without unknown fields. Unset and `null` fields are absent.
    pub value: Value,
    /// Strict decoding errors such as `unknown field "spec.foo"` or `duplicate field "metadata.name"`, in Go's order.
    /// Deduplicated and limited to [`STRICT_ERRORS_MAX`].
    pub strict_errors: Vec<String>,
    /// Describes the first `metadata`, `apiVersion` or `kind` of the wrong type in a custom resource or an embedded
    /// one. A request is rejected for it, but a stored object must stay readable.
    pub malformed: Option<String>,
}

/// A decoding error, with kube-apiserver's message.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum DecodeError {
    /// Not JSON (or YAML): `invalid character 'x' looking for beginning of value`.
    #[error("{0}")]
    Syntax(String),
    /// A type mismatch: `json: cannot unmarshal string into Go struct field ObjectMeta.metadata.name of type …`.
    #[error("{0}")]
    Type(String),
}

/// The `apiVersion` and `kind` of a document.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct TypeMeta {
    /// `group/version`, or `version` for the core group; empty when absent.
    pub api_version: String,
    /// Empty when absent.
    pub kind: String,
}

/// Reads `apiVersion` and `kind` before the schema is known. Their keys match in any case, and the last match wins.
/// Upstream: `SimpleMetaFactory.Interpret`.
///
/// The error is the text after `couldn't get version/kind; json parse error: `.
pub fn type_meta(json: &[u8]) -> Result<TypeMeta, DecodeError> {
    type_meta::read(&to_utf8(json), json, type_meta::Keys::AnyCase)
}

/// Like [`type_meta()`], for what may be a custom resource. There, a key such as `apiversion` is an ordinary field.
pub fn exact_type_meta(json: &[u8]) -> Result<TypeMeta, DecodeError> {
    type_meta::read(&to_utf8(json), json, type_meta::Keys::Exact)
}

/// Decodes a JSON document of type `schema`.
pub fn decode_json(json: &[u8], schema: &Schema) -> Result<Decoded, DecodeError> {
    decode_update(json, schema, &Value::Null)
}

/// Like [`decode_json`], for a new version of the stored object `old`. A list or map whose text is unchanged is not
/// decoded, but shared with `old`.
pub fn decode_update(json: &[u8], schema: &Schema, old: &Value) -> Result<Decoded, DecodeError> {
    decode::decode(&to_utf8(json), json, schema, old, MapKeys::Named)
}

/// Decodes a JSON document of any type.
pub(crate) fn decode_any(json: &[u8]) -> Result<Value, DecodeError> {
    let any = Schema {
        node: Node::Any(AnyKind::Json),
        go_type: "interface {}".into(),
        enum_values: Box::default(),
        keeps_mistyped: false,
    };
    Ok(decode_json(json, &any)?.value)
}

/// As `serde_json::from_slice`, which stops at 128 levels, but down to [`DOCUMENT_DEPTH_MAX`]. Code that reads custom
/// resources or CRDs must use this function.
pub fn parse(json: &[u8]) -> serde_json::Result<Value> {
    serde_json::from_slice(json).or_else(|error| decode_any(json).map_err(|_| error))
}

/// Applies the decoding rules to an in-memory object, such as the result of a patch.
pub fn decode_value(value: &Value, schema: &Schema) -> Result<Decoded, DecodeError> {
    let mut json = Vec::with_capacity(1024);
    print(value, &mut json);
    decode_json(&json, schema)
}

/// Like [`decode_value`], for a modified copy of the stored object `old`. Only the modified parts are decoded.
/// As in upstream's `FromUnstructured`, the paths of unknown fields lack the keys of maps.
pub fn decode_modified(value: &Value, schema: &Schema, old: &Value) -> Result<Decoded, DecodeError> {
    let mut json = Vec::with_capacity(4096);
    print_verbatim(value, &mut json);
    decode::decode(&to_utf8(&json), &json, schema, old, MapKeys::Omitted)
}

/// Returns the body excerpt for "the object provided is unrecognized" errors: the first 30 bytes, as text for a JSON
/// object and as hex otherwise.
pub fn summarize(body: &[u8]) -> String {
    if body.is_empty() {
        return "<empty>".to_owned();
    }

    let excerpt = &body[..body.len().min(SUMMARY_BYTES_MAX)];
    let mut summary = if body[0] == b'{' {
        from_utf8_lossy_like_go(excerpt)
    } else {
        let mut hex = String::with_capacity(2 * excerpt.len());
        for byte in excerpt {
            // Writing to a String cannot fail.
            let _ = write!(hex, "{byte:02x}");
        }
        hex
    };

    if body.len() > SUMMARY_BYTES_MAX {
        summary.push_str(" ...");
    }
    summary
}

pub(crate) fn to_utf8(bytes: &[u8]) -> Cow<'_, str> {
    std::str::from_utf8(bytes).map_or_else(|_| Cow::Owned(from_utf8_lossy_like_go(bytes)), Cow::Borrowed)
}

/// Replaces each invalid UTF-8 byte with U+FFFD, as Go does.
fn from_utf8_lossy_like_go(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() + 16);
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    text
}

#[cfg(test)]
mod tests;
