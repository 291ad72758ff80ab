//! Encodes objects as protobuf messages, byte for byte like Go's generated marshallers.
//!
//! Fields are written in number order. Non-pointer fields are always written, even if zero. Maps are pairs sorted by
//! key. A struct that JSON inlines and protobuf nests is always present.

use std::ops::Range;

use crate::{Map as Fields, Value};
use base64::Engine as _;
use prost::encoding::{WireType, encode_varint, encoded_len_varint};

use super::transcode::transcode;
use super::{MAGIC, Reader, WireValue, is_wrapped_list};
use crate::features::Releases;
use crate::model::{Field, List, Map, Node, Object, Omit, ScalarKind, Schema, Union};
use crate::time::Timestamp;

/// Appends the message for `value`, without an envelope. Values that do not match the schema are omitted; callers pass
/// decoded objects.
pub fn encode(value: &Value, schema: &Schema, out: &mut Vec<u8>) {
    write_content(value, schema, out);
}

/// Like [`encode`], but copies the top-level structs that `value` shares with `old` from `old_fields`, which are some
/// of the fields of its message. A change of the status thus does not encode the spec again.
pub fn encode_update(value: &Value, schema: &Schema, old: &Value, old_fields: &[u8], out: &mut Vec<u8>) {
    let is_flat = |object: &&Object| object.fields().iter().all(|field| field.proto_path().len() <= 1);
    let Some(object) = schema.as_object().filter(is_flat) else {
        return encode(value, schema, out);
    };

    for field in object.by_proto().iter().map(|at| &object.fields()[usize::from(*at)]) {
        let Some(number) = field.proto_path().first().copied().map(u32::from) else {
            continue;
        };

        let is_unchanged = field.schema().as_object().is_some() && value[&field.key].is_shared_with(&old[&field.key]);
        match Reader::new(old_fields, "").flatten().find(|(found, _)| *found == number) {
            Some((_, WireValue::Bytes(bytes))) if is_unchanged => write_bytes(number, bytes, out),
            _ => write_field(number, field, value.get(&field.key), out),
        }
    }
}

/// Appends a whole body: magic, and the `runtime.Unknown` around the message `raw`.
pub fn wrap_in_envelope(api_version: &str, kind: &str, raw: &[u8], out: &mut Vec<u8>) {
    write_envelope(api_version, kind, raw.len(), out, |out| out.extend_from_slice(raw));
}

/// Like [`wrap_in_envelope`], for a message of `len` bytes that `write` appends.
pub fn write_envelope(api_version: &str, kind: &str, len: usize, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    out.extend_from_slice(MAGIC);
    write_nested(1, out, |out| {
        write_string(1, api_version, out);
        write_string(2, kind, out);
    });
    write_field_head(2, len, out);
    write(out);
    out.extend_from_slice(ENVELOPE_END);
}

/// The envelope's trailer: empty `contentEncoding` and `contentType` fields.
pub const ENVELOPE_END: &[u8] = &[0x1a, 0, 0x22, 0];

/// Returns how many bytes [`write_envelope`] appends.
pub fn envelope_len(api_version: &str, kind: &str, len: usize) -> usize {
    let type_meta_len = field_len(api_version.len()) + field_len(kind.len());
    MAGIC.len() + field_len(type_meta_len) + field_len(len) + ENVELOPE_END.len()
}

/// Appends field `number`, a message that `write` appends.
pub fn write_nested<T>(number: u32, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    // Most lengths fit in one byte. Making room for a longer one afterwards is cheaper than a sizing pass.
    write_nested_of_about(0, number, out, write)
}

/// Like [`write_nested`], but need not move a message of about `expected_len` bytes to make room for its length.
#[inline]
fn write_nested_of_about<T>(
    expected_len: usize,
    number: u32,
    out: &mut Vec<u8>,
    write: impl FnOnce(&mut Vec<u8>) -> T,
) -> T {
    write_key(number, WireType::LengthDelimited, out);
    let len_start = out.len();
    push_varint(expected_len as u64, out);
    let start = out.len();
    let result = write(out);
    write_len(len_start..start, out);
    result
}

/// Replaces the bytes of `placeholder` with the length of what follows them.
fn write_len(placeholder: Range<usize>, out: &mut Vec<u8>) {
    let len = out.len() - placeholder.end;
    if len < 0x80 && placeholder.len() == 1 {
        out[placeholder.start] = len as u8;
        return;
    }

    let start = placeholder.start + encoded_len_varint(len as u64);
    if start != placeholder.end {
        out.resize(out.len().max(start + len), 0);
        out.copy_within(placeholder.end..placeholder.end + len, start);
        out.truncate(start + len);
    }
    encode_varint(len as u64, &mut &mut out[placeholder.start..]);
}

/// Appends a string field.
pub fn write_string(number: u32, text: &str, out: &mut Vec<u8>) {
    write_bytes(number, text.as_bytes(), out);
}

/// Appends a bytes field.
pub fn write_bytes(number: u32, bytes: &[u8], out: &mut Vec<u8>) {
    write_field_head(number, bytes.len(), out);
    out.extend_from_slice(bytes);
}

/// Appends the key and length of a field whose `len` bytes follow.
#[inline]
pub fn write_field_head(number: u32, len: usize, out: &mut Vec<u8>) {
    write_key(number, WireType::LengthDelimited, out);
    push_varint(len as u64, out);
}

/// Returns the size of a field of `len` bytes with its head. The field's number must be below 16.
#[inline]
pub fn field_len(len: usize) -> usize {
    1 + encoded_len_varint(len as u64) + len
}

#[inline]
fn write_key(number: u32, wire_type: WireType, out: &mut Vec<u8>) {
    push_varint(u64::from(number) << 3 | wire_type as u64, out);
}

/// Most keys and lengths take one byte, for which prost's general `BufMut` is several times slower.
#[inline]
fn push_varint(value: u64, out: &mut Vec<u8>) {
    if value < 0x80 {
        out.push(value as u8)
    } else {
        encode_varint(value, out)
    }
}

/// Appends an integer or boolean field; negative numbers take ten bytes, as int32 and int64 do.
pub fn write_varint(number: u32, value: i64, out: &mut Vec<u8>) {
    write_key(number, WireType::Varint, out);
    push_varint(value as u64, out);
}

/// Appends a floating-point field.
pub fn write_double(number: u32, value: f64, out: &mut Vec<u8>) {
    write_key(number, WireType::SixtyFourBit, out);
    out.extend_from_slice(&value.to_le_bytes());
}

/// Writes the payload of a length-delimited field, or the root message.
fn write_content(value: &Value, schema: &Schema, out: &mut Vec<u8>) {
    match (schema.node(), value) {
        (Node::Object(_), _) if value.source().is_some_and(|source| transcode(source, schema, out)) => {}
        (Node::Object(object), Value::Object(members)) => write_message(members, object, out),
        (Node::Object(object), _) => write_message(&Fields::new(), object, out),
        (Node::List(list), Value::Array(items)) => write_repeated(1, items, list, out),
        (Node::Scalar(kind), value) => write_scalar_content(value, *kind, out),
        (Node::IntOrString, value) => write_int_or_string(value, out),
        (Node::Any(_), Value::Null) => {}
        // Raw JSON is embedded as bytes.
        (Node::Any(_), value) => match value.stored_json() {
            Some(json) => {
                write_field_head(1, json.len(), out);
                out.extend_from_slice(json.as_bytes());
            }
            None => write_nested(1, out, |out| crate::codec::encode(value, schema, out)),
        },
        (Node::Union(union), value) => write_union_content(value, union, out),
        (Node::List(_) | Node::Map(_), _) => {}
    }
}

fn write_message(members: &Fields, object: &Object, out: &mut Vec<u8>) {
    write_fields(object, out, &|number, position, out| {
        let field = &object.fields()[position];
        write_field(number, field, members.get(&field.key), out);
    });
}

/// Calls `write` with the number and the position of each field of a struct, in the order of its message.
pub(super) fn write_fields(object: &Object, out: &mut Vec<u8>, write: &impl Fn(u32, usize, &mut Vec<u8>)) {
    write_group(object, object.by_proto(), 0, out, write);
}

/// Writes the fields whose positions are in `order`. They share the first `depth` numbers of their paths.
fn write_group(
    object: &Object,
    mut order: &[u16],
    depth: usize,
    out: &mut Vec<u8>,
    write: &impl Fn(u32, usize, &mut Vec<u8>),
) {
    let path_at = |at: u16| object.fields()[usize::from(at)].proto_path();
    while let Some((&first, rest)) = order.split_first() {
        let path = path_at(first);
        let Some(&number) = path.get(depth) else { return };
        if path.len() == depth + 1 {
            write(u32::from(number), usize::from(first), out);
            order = rest;
            continue;
        }

        let end = order
            .iter()
            .position(|at| path_at(*at).get(depth) != Some(&number))
            .unwrap_or(order.len());
        let (group, rest) = order.split_at(end);
        write_nested(u32::from(number), out, |out| write_group(object, group, depth + 1, out, write));
        order = rest;
    }
}

pub(super) fn write_field(number: u32, field: &Field, value: Option<&Value>, out: &mut Vec<u8>) {
    let value = value.filter(|value| !value.is_null());
    // As in JSON, a release that lacks a field must not get its zero value.
    if value.is_none() && (field.pointer() || (field.omit() == Omit::Zero && field.releases() != Releases::ALL)) {
        return;
    }

    let schema = field.schema();
    match (schema.node(), value) {
        (Node::List(list), Some(Value::Array(items))) if is_wrapped_list(schema) => {
            write_nested(number, out, |out| write_repeated(1, items, list, out));
        }
        (Node::List(list), Some(Value::Array(items))) => write_repeated(number, items, list, out),
        (Node::Map(map), Some(Value::Object(members))) => write_map_entries(number, members, map, out),
        (Node::List(_) | Node::Map(_), _) | (Node::Scalar(ScalarKind::Bytes), None) => {}
        (_, value) => write_single(number, value.unwrap_or(&Value::Null), schema, out),
    }
}

/// Writes a field with one value. `null` is written as the type's zero value.
fn write_single(number: u32, value: &Value, schema: &Schema, out: &mut Vec<u8>) {
    match schema.node() {
        Node::Scalar(ScalarKind::String) => write_string(number, value.as_str().unwrap_or_default(), out),
        Node::Scalar(ScalarKind::Bool) => write_varint(number, i64::from(value.as_bool().unwrap_or_default()), out),
        Node::Scalar(ScalarKind::Int32 | ScalarKind::Int64) => {
            write_varint(number, value.as_i64().unwrap_or_default(), out)
        }
        Node::Scalar(ScalarKind::Float64) => write_double(number, value.as_f64().unwrap_or_default(), out),
        _ => write_nested(number, out, |out| write_content(value, schema, out)),
    }
}

fn write_repeated(number: u32, items: &[Value], list: &List, out: &mut Vec<u8>) {
    for item in items {
        write_single(number, item, list.items(), out);
    }
}

fn write_map_entries(number: u32, members: &Fields, map: &Map, out: &mut Vec<u8>) {
    let by_bytes = matches!(map.values().node(), Node::Scalar(ScalarKind::Bytes));
    for (key, value) in members {
        // The values of Secrets and ConfigMaps can be large.
        let text_len = value.as_str().map_or(0, str::len);
        let len = if by_bytes { text_len / 4 * 3 } else { text_len };
        write_nested_of_about(key.len() + len, number, out, |out| {
            write_string(1, key, out);
            if !by_bytes {
                write_single(2, value, map.values(), out);
            } else if !value.is_null() {
                write_nested_of_about(len, 2, out, |out| write_content(value, map.values(), out));
            }
        });
    }
}

fn write_scalar_content(value: &Value, kind: ScalarKind, out: &mut Vec<u8>) {
    let text_value = value.as_str().unwrap_or_default();
    match kind {
        ScalarKind::Bytes => {
            let start = out.len();
            crate::text::BASE64
                .decode_vec(text_value, out)
                .unwrap_or_else(|_| out.truncate(start));
        }
        ScalarKind::Quantity => match value {
            Value::Number(number) => write_string(1, &number.to_string(), out),
            _ => write_string(1, if text_value.is_empty() { "0" } else { text_value }, out),
        },
        ScalarKind::Time | ScalarKind::MicroTime => {
            // The zero time is the empty message.
            let parse = if kind == ScalarKind::Time {
                Timestamp::parse
            } else {
                Timestamp::parse_micro
            };
            if let Ok(time) = parse(text_value) {
                write_varint(1, time.seconds, out);
                write_varint(2, i64::from(time.nanos), out);
            }
        }
        ScalarKind::String | ScalarKind::Bool | ScalarKind::Int32 | ScalarKind::Int64 | ScalarKind::Float64 => {
            out.extend_from_slice(text_value.as_bytes());
        }
    }
}

fn write_int_or_string(value: &Value, out: &mut Vec<u8>) {
    write_varint(1, i64::from(value.is_string()), out);
    write_varint(2, value.as_i64().unwrap_or_default(), out);
    write_string(3, value.as_str().unwrap_or_default(), out);
}

fn write_union_content(value: &Value, union: &Union, out: &mut Vec<u8>) {
    let list = union.list().and_then(|list| list.as_list());
    match (value, list) {
        (Value::Bool(allows), _) if union.allows_bool() => write_varint(1, i64::from(*allows), out),
        (Value::Object(_), _) if union.allows_bool() => {
            write_varint(1, 1, out);
            write_nested(2, out, |out| write_content(value, union.object(), out));
        }
        (Value::Object(_), _) => write_nested(1, out, |out| write_content(value, union.object(), out)),
        (Value::Array(items), Some(list)) => write_repeated(2, items, list, out),
        _ => {}
    }
}
