//! Nesting limits. Upstream allows 10,000 levels because goroutine stacks grow. Our stacks are fixed, and most code
//! that handles an object recurses once per level. Deeper values are accepted only where decoding drops them.

use super::value::Value;
use super::{Node, Schema};
use crate::json_text::skip;

/// The deepest nesting of a built-in object. With its managed fields and within a list, such an object stays below the
/// 128 levels at which `serde_json` stops.
pub const BUILT_IN_DEPTH_MAX: usize = 120;

/// The deepest nesting of a custom resource or a CRD, in which recursive types are unrolled.
pub const CUSTOM_DEPTH_MAX: usize = 256;

/// The deepest nesting of any document: an object with its managed fields, within a patch, a table or a review.
pub const DOCUMENT_DEPTH_MAX: usize = CUSTOM_DEPTH_MAX + 16;

/// Extra nesting of `metadata.managedFields` relative to the fields that it describes. These levels are not counted;
/// otherwise the server could return an object that it would reject in an update.
pub(crate) const MANAGED_FIELDS_LEVELS: usize = 5;

/// The end of a CRD's definition name, in any API version.
const CRD: &str = ".CustomResourceDefinition";

/// The deepest nesting of a document of type `schema`.
pub(crate) fn depth_max(schema: &Schema) -> usize {
    match schema.node() {
        Node::Object(object) if object.custom || object.name().ends_with(CRD) => CUSTOM_DEPTH_MAX,
        Node::Object(_) => BUILT_IN_DEPTH_MAX,
        _ => DOCUMENT_DEPTH_MAX,
    }
}

/// Returns the error message for a document that exceeds `limit`.
pub(crate) fn too_deep(limit: usize) -> String {
    format!("exceeded max depth of {limit}")
}

/// Returns the nesting depth of a value (0 for a scalar). Stops counting beyond [`DOCUMENT_DEPTH_MAX`].
pub(crate) fn depth(value: &Value) -> usize {
    fn bounded_depth(value: &Value, limit: usize) -> usize {
        if let Some(source) = value.source().filter(|source| source.is_untyped()) {
            return skip::depth(source.text().as_bytes()).min(limit);
        }
        let Some(limit) = limit.checked_sub(1) else { return 0 };
        match value {
            Value::Object(fields) => 1 + fields.values().map(|field| bounded_depth(field, limit)).max().unwrap_or(0),
            Value::Array(items) => 1 + items.iter().map(|item| bounded_depth(item, limit)).max().unwrap_or(0),
            _ => 0,
        }
    }
    bounded_depth(value, DOCUMENT_DEPTH_MAX + 1)
}
