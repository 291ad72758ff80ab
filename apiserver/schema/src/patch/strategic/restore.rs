//! Converts a patched object to its type after a strategic merge patch or an apply. Upstream: `FromUnstructured`.
//!
//! The converter is more lenient with numbers than the decoder (`2.0` is an integer) and has different messages for
//! type mismatches. Its output is then decoded as usual, which finds unknown fields.

use crate::{Number, Value};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::lookup::go_kind;
use crate::codec::{self, Decoded};
use crate::model::{Node, ScalarKind, Schema};

/// Coerces `value` in place to the JSON types of `schema`, and decodes it. It is a modified copy of `old`.
///
/// # Errors
/// The message for a 422's "patch: Invalid value" cause: `cannot restore slice from map`, `unrecognized type: int32`.
pub fn convert(value: &mut Value, schema: &Schema, old: &Value) -> Result<Decoded, String> {
    restore(value, schema)?;
    let mut decoded = codec::decode_modified(value, schema, old).map_err(|error| error.to_string())?;
    decoded.strict_errors.sort();
    Ok(decoded)
}

/// Coerces `value` to the JSON types of `schema`.
fn restore(value: &mut Value, schema: &Schema) -> Result<(), String> {
    if value.is_stored() {
        return Ok(());
    }

    match (schema.node(), &mut *value) {
        (_, Value::Null) => Ok(()),
        (Node::Object(object), Value::Object(fields)) => object.fields().iter().try_for_each(|field| {
            fields
                .get_mut(&field.key)
                .map_or(Ok(()), |value| restore(value, field.schema()))
        }),
        (Node::Object(_), other) => Err(format!("cannot restore struct from: {}", reflect_kind(other))),
        (Node::List(list), Value::Array(items)) => items.iter_mut().try_for_each(|item| restore(item, list.items())),
        (Node::List(_), other) => Err(format!("cannot restore slice from {}", reflect_kind(other))),
        (Node::Map(map), Value::Object(fields)) => {
            fields.values_mut().try_for_each(|value| restore(value, map.values()))
        }
        (Node::Map(_), other) => Err(format!("cannot restore map from {}", reflect_kind(other))),
        (Node::Scalar(ScalarKind::Bytes), _) => restore_bytes(value, schema),
        (Node::Scalar(ScalarKind::Time | ScalarKind::MicroTime | ScalarKind::Quantity), _)
        | (Node::Union(_) | Node::IntOrString | Node::Any(_), _) => check_with_unmarshaler(value, schema),
        (Node::Scalar(kind), _) => restore_scalar(value, *kind, schema),
    }
}

/// Types with a custom `UnmarshalJSON` report the decoder's errors.
fn check_with_unmarshaler(value: &Value, schema: &Schema) -> Result<(), String> {
    codec::decode_value(value, schema).map(drop).map_err(|error| error.to_string())
}

/// Go converts only between numeric types. It reports "cannot convert" where the language allows a conversion (such as
/// integer to string), and "unrecognized type" otherwise.
fn restore_scalar(value: &mut Value, target: ScalarKind, schema: &Schema) -> Result<(), String> {
    let unknown = || Err(format!("unrecognized type: {}", go_kind(schema)));
    match (target, &*value) {
        (ScalarKind::String, Value::String(_)) | (ScalarKind::Bool, Value::Bool(_)) => Ok(()),
        (ScalarKind::String, Value::Number(number)) if !number.is_f64() => {
            Err(format!("cannot convert int64 to {}", schema.go_type()))
        }
        (ScalarKind::Float64, Value::Number(_)) => Ok(()),
        (ScalarKind::Int32 | ScalarKind::Int64, Value::Number(number)) => {
            let Some(integer) = as_integer(number) else {
                return Err(format!("cannot convert float64 to {}", schema.go_type()));
            };

            // An out-of-range number is truncated to 32 bits.
            let integer = if target == ScalarKind::Int32 {
                i64::from(integer as i32)
            } else {
                integer
            };
            *value = integer.into();
            Ok(())
        }
        _ => unknown(),
    }
}

/// A whole number beyond 64 bits becomes the smallest integer, as in Go on amd64.
fn as_integer(number: &Number) -> Option<i64> {
    number.as_i64().or_else(|| {
        let whole = number.as_f64().filter(|float| float.fract() == 0.0)?;
        Some(i64::try_from(whole as i128).unwrap_or(i64::MIN))
    })
}

/// Bytes are base64, or a list of numbers.
fn restore_bytes(value: &mut Value, schema: &Schema) -> Result<(), String> {
    match value {
        Value::String(_) => {
            check_with_unmarshaler(value, schema).map_err(|reason| format!("error decoding from json: {reason}"))
        }
        Value::Array(items) => {
            let byte = |item: &Value| match item {
                Value::Null => Ok(0),
                Value::Number(number) => as_integer(number)
                    .map(|number| number as u8)
                    .ok_or("cannot convert float64 to uint8"),
                _ => Err("unrecognized type: uint8"),
            };
            let bytes: Result<Vec<u8>, &str> = items.iter().map(byte).collect();
            *value = STANDARD.encode(bytes?).into();
            Ok(())
        }
        other => Err(format!("cannot restore slice from {}", reflect_kind(other))),
    }
}

/// The `reflect.Kind` of a decoded JSON value.
fn reflect_kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "invalid",
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_f64() => "float64",
        Value::Number(_) => "int64",
        Value::String(_) => "string",
        Value::Array(_) => "slice",
        Value::Object(_) => "map",
    }
}
