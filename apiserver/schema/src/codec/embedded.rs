//! Brings the type and metadata of embedded resources into the shape of their Go types. Upstream: `objectmeta.Coerce`.
//!
//! The decoder does the same for well-formed objects in its single pass. This slower walk is for the others.

use crate::catalog::catalog;
use crate::codec::decode_json;
use crate::messages::abbreviate;
use crate::model::{Node, Schema};
use crate::{Map, Value};

/// The OpenAPI definition name of `ObjectMeta`.
pub(crate) const OBJECT_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";

/// An `apiVersion`, `kind` or `metadata` of the wrong type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}: Invalid value: {}: {detail}", abbreviate(&.value.to_string()))]
pub struct MalformedField {
    pub path: String,
    pub value: Value,
    pub detail: String,
}

/// Drops unknown and malformed fields from the type and metadata of all resources in `value`, which is at `path`.
/// Returns the first malformed field.
pub fn coerce(value: &mut Value, schema: &Schema, path: &str) -> Option<MalformedField> {
    let mut first = None;
    match (value, &schema.node) {
        (Value::Object(members), Node::Object(object)) if object.custom => {
            if object.embedded_resource {
                first = coerce_resource(members, path);
            }

            for (name, value) in members.iter_mut() {
                first = first.or(object
                    .field(name)
                    .and_then(|field| coerce(value, field.schema(), &child(path, name))));
            }
        }
        (Value::Object(members), Node::Map(map)) => {
            for (key, value) in members.iter_mut() {
                first = first.or(coerce(value, map.values.resolve(), &format!("{path}[{}]", abbreviate(key))));
            }
        }
        (Value::Array(items), Node::List(list)) => {
            for (index, item) in items.iter_mut().enumerate() {
                first = first.or(coerce(item, list.items.resolve(), &format!("{path}[{index}]")));
            }
        }
        _ => {}
    }
    first
}

/// Explains why the JSON text of a custom resource does not decode, if the cause is malformed metadata.
pub(super) fn metadata_error(text: &str, schema: &Schema) -> Option<String> {
    let malformed = coerce(&mut serde_json::from_str(text).ok()?, schema, "")?;
    Some(if malformed.path == "metadata" {
        malformed.detail
    } else {
        malformed.to_string()
    })
}

fn coerce_resource(members: &mut Map, path: &str) -> Option<MalformedField> {
    let mut first = None;
    if let Some(metadata) = members.get_mut("metadata") {
        match decode_metadata(metadata) {
            Ok(decoded) => *metadata = decoded,
            Err(detail) => {
                first = Some(MalformedField {
                    path: child(path, "metadata"),
                    value: metadata.clone(),
                    detail,
                });
                drop_malformed_fields(metadata);
            }
        }
    }

    for name in ["apiVersion", "kind"] {
        if let Some(value) = members.get(name).filter(|value| !value.is_string()).cloned() {
            members.remove(name);
            first.get_or_insert(MalformedField {
                path: child(path, name),
                value,
                detail: "must be a string".into(),
            });
        }
    }
    first
}

fn drop_malformed_fields(metadata: &mut Value) {
    let Value::Object(members) = metadata else { return };
    members.retain(|name, value| {
        let alone: Map = std::iter::once((name.to_string(), value.clone())).collect();
        decode_metadata(&alone.into()).is_ok()
    });
}

/// Reduces a value to the fields of `ObjectMeta`.
pub(crate) fn decode_metadata(value: &Value) -> Result<Value, String> {
    let schema = catalog().definition(OBJECT_META).ok_or("the catalog lacks ObjectMeta")?;
    decode_json(value.to_string().as_bytes(), &schema)
        .map(|decoded| decoded.value)
        .map_err(|error| error.to_string())
}

fn child(path: &str, name: &str) -> String {
    if path.is_empty() {
        name.to_owned()
    } else {
        format!("{path}.{}", abbreviate(name))
    }
}
