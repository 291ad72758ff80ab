//! Protobuf bodies: `k8s\0`, then a `runtime.Unknown` envelope around a message whose field numbers come from the
//! catalog.
//!
//! Decoding yields the same value as the JSON decoder, so all later processing is shared. The rules are those of
//! `go-to-protobuf`: TypeMeta is in the envelope rather than the message, maps are repeated pairs, non-pointer scalars
//! are always written (so zero means unset), and a few types have their own messages (Time, Quantity, IntOrString, raw
//! JSON, lists as map values).

mod encode;
mod transcode;

pub use encode::{
    ENVELOPE_END, encode, encode_update, envelope_len, field_len, wrap_in_envelope, write_bytes, write_double,
    write_envelope, write_field_head, write_nested, write_string, write_varint,
};

use std::collections::BTreeSet;

use base64::Engine as _;
use smallvec::SmallVec;

use crate::codec::{self, CUSTOM_DEPTH_MAX, DecodeError, STRICT_ERRORS_MAX, TypeMeta, set_field};
use crate::model::{AnyKind, Field, Node, Object, ScalarKind, Schema, Text};
use crate::time::Timestamp;
use crate::value::{Members, Str, Value, name};

/// The prefix of every Kubernetes protobuf body.
pub const MAGIC: &[u8] = b"k8s\0";

/// The `runtime.Unknown` envelope: the message and its type.
#[derive(Debug)]
pub struct Envelope<'a> {
    pub type_meta: TypeMeta,
    pub raw: &'a [u8],
}

/// Decodes the envelope of a body.
pub fn decode_envelope(body: &[u8]) -> Result<Envelope<'_>, DecodeError> {
    let Some(message) = body.strip_prefix(MAGIC) else {
        if body.is_empty() {
            return Err(syntax_error("empty data"));
        }
        return Err(syntax_error(
            "provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]",
        ));
    };
    if message.is_empty() {
        return Err(syntax_error("empty body"));
    }

    let mut envelope = Envelope { type_meta: TypeMeta::default(), raw: &[] };
    for field in Reader::new(message, "Unknown") {
        match field? {
            (1, WireValue::Bytes(meta)) => {
                for field in Reader::new(meta, "TypeMeta") {
                    match field? {
                        (1, WireValue::Bytes(text)) => envelope.type_meta.api_version = utf8(text).into(),
                        (2, WireValue::Bytes(text)) => envelope.type_meta.kind = utf8(text).into(),
                        _ => {}
                    }
                }
            }
            (2, WireValue::Bytes(raw)) => envelope.raw = raw,
            _ => {}
        }
    }
    Ok(envelope)
}

/// Decodes a message (without its envelope) of type `schema`. Unknown fields are skipped.
pub fn decode(message: &[u8], schema: &Schema) -> Result<Value, DecodeError> {
    decode_update(message, schema, &Value::Null)
}

/// Like [`decode`], for a message that replaces the stored object `old`. Clients send its managed fields back
/// unchanged, so their field sets are shared instead of parsed.
pub fn decode_update(message: &[u8], schema: &Schema, old: &Value) -> Result<Value, DecodeError> {
    let old_entries = old[name::METADATA][name::MANAGED_FIELDS]
        .as_array()
        .map_or(&[][..], Vec::as_slice);
    let value = decode_field_value(message, schema, 0, &mut Context { old_entries, ..Context::default() })?;
    if codec::depth(&value) <= codec::depth_max(schema) {
        return Ok(value);
    }

    // The JSON decoder knows which levels count.
    Ok(codec::decode_value(&value, schema)?.value)
}

/// Like [`decode`], and also names the skipped fields that held a value, such as `field 45 of PodSpec`.
pub fn decode_with_unknown_fields(message: &[u8], schema: &Schema) -> Result<(Value, Vec<String>), DecodeError> {
    let mut context = Context::default();
    let value = decode_field_value(message, schema, 0, &mut context)?;
    let unknown = context
        .unknown
        .iter()
        .map(|(owner, number)| format!("field {number} of {}", short_name(owner)));
    Ok((value, unknown.collect()))
}

/// Returns the length of the first field of a message, with its key. The field must be length-delimited, but only its
/// key and length need to be present.
pub fn first_field_len(message: &[u8]) -> usize {
    let mut reader = Reader::new(message, "");
    let len = reader.varint().and_then(|_| reader.varint()).unwrap_or_default();
    message.len() - reader.unread.len() + len as usize
}

/// The state of decoding one message.
#[derive(Default)]
struct Context<'o> {
    /// The type names and numbers of skipped fields, up to [`STRICT_ERRORS_MAX`].
    unknown: BTreeSet<(Text, u32)>,
    /// The stored entries of `managedFields` that have not been compared with those of the message yet.
    old_entries: &'o [Value],
}

impl Context<'_> {
    /// Returns the field set of the next stored entry, if `json` is its text.
    fn unchanged_field_set(&mut self, json: &[u8]) -> Option<Value> {
        let fields = &self.old_entries.split_off_first()?[name::FIELDS_V1];
        (fields.stored_json()?.as_bytes() == json).then(|| fields.clone())
    }
}

/// A field's value, by wire type.
enum WireValue<'a> {
    Varint(u64),
    Fixed64(u64),
    Fixed32,
    Bytes(&'a [u8]),
}

impl WireValue<'_> {
    /// Go writes the zero value of a non-pointer field that is unset.
    fn is_zero(&self) -> bool {
        matches!(self, WireValue::Varint(0) | WireValue::Fixed64(0) | WireValue::Bytes([]))
    }
}

/// Iterates over the fields of a message in wire order, and stops after the first error.
struct Reader<'a> {
    unread: &'a [u8],
    /// Appears in errors.
    message_name: &'a str,
}

impl<'a> Iterator for Reader<'a> {
    type Item = Result<(u32, WireValue<'a>), DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.unread.is_empty() {
            return None;
        }

        let field = self.read();
        if field.is_err() {
            self.unread = &[];
        }
        Some(field)
    }
}

impl<'a> Reader<'a> {
    fn new(message: &'a [u8], message_name: &'a str) -> Self {
        Reader { unread: message, message_name }
    }

    fn read(&mut self) -> Result<(u32, WireValue<'a>), DecodeError> {
        let key = self.varint()?;
        // Truncate to 32 bits, as Go does.
        let number = (key >> 3) as i32;
        let wire_type = key & 7;
        if wire_type == 4 {
            return Err(DecodeError::Syntax(format!("proto: {}: wiretype end group for non-group", self.message_name)));
        }

        let number = u32::try_from(number).ok().filter(|number| *number > 0).ok_or_else(|| {
            DecodeError::Syntax(format!("proto: {}: illegal tag {number} (wire type {key})", self.message_name))
        })?;

        let content = match wire_type {
            0 => WireValue::Varint(self.varint()?),
            1 => WireValue::Fixed64(u64::from_le_bytes(*self.fixed()?)),
            2 => {
                let len = self.varint()?;
                let len =
                    i64::try_from(len).map_err(|_| syntax_error("proto: negative length found during unmarshaling"))?;
                let len = usize::try_from(len).map_err(|_| truncated())?;
                let (bytes, rest) = self.unread.split_at_checked(len).ok_or_else(truncated)?;
                self.unread = rest;
                WireValue::Bytes(bytes)
            }
            5 => {
                self.fixed::<4>()?;
                WireValue::Fixed32
            }
            other => return Err(DecodeError::Syntax(format!("proto: illegal wireType {other}"))),
        };
        Ok((number, content))
    }

    fn fixed<const N: usize>(&mut self) -> Result<&'a [u8; N], DecodeError> {
        let (bytes, rest) = self.unread.split_first_chunk().ok_or_else(truncated)?;
        self.unread = rest;
        Ok(bytes)
    }

    fn varint(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let (byte, rest) = self.unread.split_first().ok_or_else(truncated)?;
            self.unread = rest;
            value |= u64::from(byte & 0x7f) << shift;
            if *byte < 0x80 {
                return Ok(value);
            }
        }
        Err(syntax_error("proto: integer overflow"))
    }
}

/// Decodes the payload of a length-delimited field.
fn decode_field_value(
    bytes: &[u8],
    schema: &Schema,
    depth: usize,
    context: &mut Context<'_>,
) -> Result<Value, DecodeError> {
    if depth > CUSTOM_DEPTH_MAX {
        return Err(syntax_error(&format!("proto: {}", codec::too_deep(CUSTOM_DEPTH_MAX))));
    }

    match schema.node() {
        Node::Object(object) => decode_message(bytes, object, depth, context),
        Node::List(list) => decode_wrapped_list(bytes, list.items(), depth, context),
        Node::Map(_) => Err(syntax_error("proto: a map is only valid as a message field")),
        Node::Scalar(kind) => decode_scalar(bytes, *kind),
        Node::IntOrString => decode_int_or_string(bytes),
        Node::Any(kind) => decode_raw_json(bytes, *kind, context),
        Node::Union(union) => {
            let mut value = Value::Null;
            for field in Reader::new(bytes, short_name(schema.go_type())) {
                match (field?, union.list()) {
                    ((1, WireValue::Varint(allows)), _) if union.allows_bool() => value = Value::Bool(allows != 0),
                    ((1, WireValue::Bytes(inner)), Some(_)) => {
                        value = decode_field_value(inner, union.object(), depth, context)?
                    }
                    ((2, WireValue::Bytes(inner)), None) => {
                        value = decode_field_value(inner, union.object(), depth, context)?
                    }
                    ((2, WireValue::Bytes(inner)), Some(list)) => {
                        let Some(list) = list.as_list() else { continue };
                        let item = decode_field_value(inner, list.items(), depth + 1, context)?;
                        match &mut value {
                            Value::Array(items) => items.push(item),
                            other => *other = vec![item].into(),
                        }
                    }
                    _ => {}
                }
            }
            Ok(value)
        }
    }
}

/// Decodes a message into a struct.
fn decode_message(
    bytes: &[u8],
    object: &Object,
    depth: usize,
    context: &mut Context<'_>,
) -> Result<Value, DecodeError> {
    let mut out = Members::for_fields(object.fields().len());
    decode_fields(bytes, object, &mut SmallVec::new(), &mut out, depth, context)?;
    Ok(Value::Object(out.into()))
}

/// Decodes the fields of the message at `path` within a struct. JSON inlines some structs that protobuf nests.
fn decode_fields(
    bytes: &[u8],
    object: &Object,
    path: &mut SmallVec<u8, 4>,
    out: &mut Members,
    depth: usize,
    context: &mut Context<'_>,
) -> Result<(), DecodeError> {
    for field in Reader::new(bytes, short_name(object.name())) {
        let (number, content) = field?;
        // No known field has a number above 254.
        path.push(u8::try_from(number).unwrap_or(u8::MAX));

        if let Some(field) = object.field_by_proto_path(path) {
            add_field(out, field, content, depth, context)?;
        } else if let (WireValue::Bytes(inner), true) =
            (&content, object.fields().iter().any(|f| f.proto_path().starts_with(path)))
        {
            decode_fields(inner, object, path, out, depth, context)?;
        } else if !content.is_zero() && context.unknown.len() < STRICT_ERRORS_MAX {
            context.unknown.insert((object.name.clone(), number));
        }
        path.pop();
    }
    Ok(())
}

fn add_field(
    out: &mut Members,
    field: &Field,
    content: WireValue<'_>,
    depth: usize,
    context: &mut Context<'_>,
) -> Result<(), DecodeError> {
    let name = field.name();
    match (field.schema().node(), content) {
        (Node::List(list), WireValue::Bytes(bytes)) if is_wrapped_list(field.schema()) => {
            set_field(out, field, decode_wrapped_list(bytes, list.items(), depth + 1, context)?);
        }
        (Node::List(list), WireValue::Bytes(bytes))
            if !matches!(list.items().node(), Node::Scalar(ScalarKind::Int32 | ScalarKind::Int64)) =>
        {
            let item = decode_field_value(bytes, list.items(), depth + 1, context)?;
            push_item(out, field, item);
        }
        (Node::List(list), WireValue::Bytes(packed)) => {
            let mut packed = Reader::new(packed, name);
            while !packed.unread.is_empty() {
                push_item(out, field, number_value(packed.varint()?, list.items()));
            }
        }
        (Node::List(list), WireValue::Varint(number)) if is_varint(list.items()) => {
            push_item(out, field, number_value(number, list.items()))
        }
        (Node::Map(map), WireValue::Bytes(entry)) => {
            let mut key = Str::default();
            let mut item = None;
            for field in Reader::new(entry, name) {
                match field? {
                    (1, WireValue::Bytes(text)) => key = utf8(text),
                    (2, WireValue::Bytes(bytes)) => {
                        item = Some(decode_field_value(bytes, map.values(), depth + 1, context)?)
                    }
                    (2, WireValue::Varint(number)) if is_varint(map.values()) => {
                        item = Some(number_value(number, map.values()))
                    }
                    (2, _) => return Err(syntax_error("proto: wrong wireType for a map value")),
                    _ => {}
                }
            }

            let item = item.unwrap_or_else(|| zero_value(map.values()));
            out.slot(field.key.clone()).0[key] = item;
        }
        (Node::Scalar(ScalarKind::Float64), WireValue::Fixed64(bits)) => {
            set_field(out, field, codec::whole_or_float(f64::from_bits(bits)).map_or(Value::Null, Value::Number));
        }
        (_, WireValue::Varint(number)) if is_varint(field.schema()) => {
            set_field(out, field, number_value(number, field.schema()))
        }
        (_, WireValue::Bytes(bytes)) => {
            let value = decode_field_value(bytes, field.schema(), depth + 1, context)?;
            set_field(out, field, value);
        }
        (_, content) => {
            let wire_type = match content {
                WireValue::Varint(_) => 0,
                WireValue::Fixed64(_) => 1,
                WireValue::Bytes(_) => 2,
                WireValue::Fixed32 => 5,
            };

            // Go reports the struct field's name, which is capitalized.
            let mut name = name.to_owned();
            name.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
            return Err(DecodeError::Syntax(format!("proto: wrong wireType = {wire_type} for field {name}")));
        }
    }
    Ok(())
}

fn push_item(out: &mut Members, field: &Field, item: Value) {
    match out.slot(field.key.clone()).0 {
        Value::Array(items) => items.push(item),
        absent => *absent = vec![item].into(),
    }
}

fn is_varint(schema: &Schema) -> bool {
    matches!(schema.node(), Node::Scalar(ScalarKind::Bool | ScalarKind::Int32 | ScalarKind::Int64))
}

fn number_value(number: u64, schema: &Schema) -> Value {
    match schema.node() {
        Node::Scalar(ScalarKind::Bool) => Value::Bool(number != 0),
        Node::Scalar(ScalarKind::Int32) => Value::from(number as i32),
        _ => Value::from(number as i64),
    }
}

/// Returns the default for a map entry without a value.
fn zero_value(schema: &Schema) -> Value {
    match schema.node() {
        Node::List(_) => Value::Array(Default::default()),
        _ => codec::zero_value(schema),
    }
}

/// Returns whether a list is encoded as a message with `items = 1` instead of a repeated field. Only `Verbs` is.
fn is_wrapped_list(schema: &Schema) -> bool {
    schema.go_type() == "v1.Verbs"
}

/// Decodes a list that is wrapped in a message with `items = 1`, where protobuf allows no `repeated` (a map's value).
fn decode_wrapped_list(
    bytes: &[u8],
    items: &Schema,
    depth: usize,
    context: &mut Context<'_>,
) -> Result<Value, DecodeError> {
    let mut out = Vec::new();
    for field in Reader::new(bytes, short_name(items.go_type())) {
        if let (1, WireValue::Bytes(item)) = field? {
            out.push(decode_field_value(item, items, depth + 1, context)?);
        }
    }
    Ok(out.into())
}

fn decode_scalar(bytes: &[u8], kind: ScalarKind) -> Result<Value, DecodeError> {
    match kind {
        ScalarKind::String => Ok(Value::String(utf8(bytes))),
        ScalarKind::Bytes => Ok(crate::text::BASE64.encode(bytes).into()),
        ScalarKind::Quantity => {
            let mut text = Str::const_new("0");
            for field in Reader::new(bytes, "Quantity") {
                if let (1, WireValue::Bytes(inner)) = field? {
                    text = utf8(inner);
                }
            }
            codec::canonicalize_quantity(&text).map(Value::from).map_err(DecodeError::Type)
        }
        ScalarKind::Time | ScalarKind::MicroTime => {
            let mut seconds = 0i64;
            let mut nanos = 0i64;
            let mut set = false;
            for field in Reader::new(bytes, "Timestamp") {
                match field? {
                    (1, WireValue::Varint(number)) => (seconds, set) = (number as i64, true),
                    (2, WireValue::Varint(number)) => nanos = number as i64,
                    _ => {}
                }
            }

            // The empty message is the zero time: null in JSON.
            if !set || (seconds == *Timestamp::SECONDS.start() && nanos == 0) {
                return Ok(Value::Null);
            }

            let nanos = u32::try_from(nanos).ok().filter(|n| *n < 1_000_000_000);
            let (Some(nanos), true) = (nanos, Timestamp::SECONDS.contains(&seconds)) else {
                return Err(syntax_error("Time.MarshalJSON: year outside of range [0,9999]"));
            };

            let time = Timestamp { seconds, nanos };
            Ok(Value::from(if kind == ScalarKind::Time {
                time.to_rfc3339()
            } else {
                time.to_rfc3339_micro()
            }))
        }
        ScalarKind::Bool | ScalarKind::Int32 | ScalarKind::Int64 | ScalarKind::Float64 => {
            Err(syntax_error("proto: wrong wireType for a number"))
        }
    }
}

fn decode_int_or_string(bytes: &[u8]) -> Result<Value, DecodeError> {
    let mut is_text = false;
    let mut number = 0i32;
    let mut text = Str::default();
    for field in Reader::new(bytes, "IntOrString") {
        match field? {
            (1, WireValue::Varint(kind)) => is_text = kind == 1,
            (2, WireValue::Varint(value)) => number = value as i32,
            (3, WireValue::Bytes(value)) => text = utf8(value),
            _ => {}
        }
    }
    Ok(if is_text { Value::String(text) } else { Value::from(number) })
}

/// Decodes the raw JSON in field 1.
fn decode_raw_json(bytes: &[u8], kind: AnyKind, context: &mut Context<'_>) -> Result<Value, DecodeError> {
    for field in Reader::new(bytes, "RawExtension") {
        if let (1, WireValue::Bytes(json @ [_, ..])) = field? {
            if kind == AnyKind::FieldsV1
                && let Some(fields) = context.unchanged_field_set(json)
            {
                return Ok(fields);
            }

            let value = codec::parse(json).map_err(|e| DecodeError::Syntax(format!("raw {kind:?}: {e}")))?;
            return Ok(if kind == AnyKind::RawExtension {
                codec::raw::keep_text(value, json)
            } else {
                value
            });
        }
    }
    Ok(Value::Null)
}

/// The last part of a type's name.
fn short_name(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or_default()
}

/// Go accepts any bytes in a string, such as a container's termination message, and replaces invalid ones in JSON.
fn utf8(bytes: &[u8]) -> Str {
    codec::to_utf8(bytes).into()
}

fn syntax_error(text: &str) -> DecodeError {
    DecodeError::Syntax(text.to_owned())
}

fn truncated() -> DecodeError {
    syntax_error("unexpected EOF")
}

#[cfg(test)]
mod prost_tests;
#[cfg(test)]
pub(crate) mod tests;
