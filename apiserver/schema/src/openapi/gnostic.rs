//! Encodes OpenAPI v2 and v3 documents as gnostic protobuf messages, from the JSON of each path and definition.
//!
//! Each message is described by a table of its JSON members. The field numbers are those of google/gnostic's
//! `openapiv2/OpenAPIv2.proto` and `openapiv3/OpenAPIv3.proto`. A singular message field may be written in several
//! fragments, which decoders merge.

pub(super) mod v2;
pub(super) mod v3;

use crate::value::{Key, Value};

use crate::protobuf::{write_bytes, write_double, write_nested, write_string, write_varint};

/// The JSON members of a message, with their field numbers and encodings.
type Fields = &'static [(&'static str, u32, FieldEncoding)];

/// Appends the content of a message.
type WriteFn = fn(&Value, &mut Vec<u8>);

#[derive(Clone, Copy)]
enum FieldEncoding {
    Text,
    Texts,
    Boolean,
    Integer,
    Double,
    Any,
    Anys,
    Message(WriteFn),
    Messages(WriteFn),
    /// A message that contains only named entries.
    Map(WriteFn),
    /// The members whose name starts with that of the field.
    Extensions,
}

/// Appends the members that are present and have the expected type.
fn write_message(json: &Value, fields: Fields, out: &mut Vec<u8>) {
    for (name, number, encoding) in fields {
        let number = *number;
        let value = &json[*name];
        match (encoding, value) {
            (FieldEncoding::Extensions, _) => {
                for (name, value) in members(json).filter(|(member, _)| member.starts_with(name)) {
                    write_named(number, name, out, |out| write_any(value, out));
                }
            }
            (_, Value::Null) => {}
            (FieldEncoding::Text, Value::String(value)) => write_string(number, value, out),
            (FieldEncoding::Boolean, Value::Bool(true)) => write_varint(number, 1, out),
            (FieldEncoding::Integer, Value::Number(value)) => {
                write_varint(number, value.as_i64().unwrap_or_default(), out)
            }
            (FieldEncoding::Double, Value::Number(value)) => {
                write_double(number, value.as_f64().unwrap_or_default(), out)
            }
            (FieldEncoding::Any, value) => write_nested(number, out, |out| write_any(value, out)),
            (FieldEncoding::Texts, Value::Array(items)) => {
                items
                    .iter()
                    .filter_map(Value::as_str)
                    .for_each(|item| write_string(number, item, out));
            }
            (FieldEncoding::Anys, Value::Array(items)) => {
                items
                    .iter()
                    .for_each(|item| write_nested(number, out, |out| write_any(item, out)));
            }
            (FieldEncoding::Message(write), value) => write_nested(number, out, |out| write(value, out)),
            (FieldEncoding::Messages(write), Value::Array(items)) => {
                items.iter().for_each(|item| write_nested(number, out, |out| write(item, out)));
            }
            (FieldEncoding::Map(write), value) => write_nested(number, out, |out| {
                members(value).for_each(|(name, entry)| write_named(1, name, out, |out| write(entry, out)));
            }),
            _ => {}
        }
    }
}

fn members(object: &Value) -> impl Iterator<Item = (&Key, &Value)> {
    object.as_object().into_iter().flatten()
}

/// Appends a map's entry.
fn write_named(number: u32, name: &str, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    write_nested(number, out, |out| {
        write_string(1, name, out);
        write_nested(2, out, write);
    });
}

/// Writes gnostic's `Any`. Readers parse its `yaml` field, and JSON is valid YAML.
fn write_any(value: &Value, out: &mut Vec<u8>) {
    write_bytes(2, value.to_string().as_bytes(), out);
}

/// Writes `AdditionalPropertiesItem`, which is a schema or a boolean.
fn additional_properties(value: &Value, schema: WriteFn, out: &mut Vec<u8>) {
    match value {
        Value::Bool(allowed) => write_varint(2, i64::from(*allowed), out),
        inner => write_nested(1, out, |out| schema(inner, out)),
    }
}
