//! CBOR request and response bodies, in apimachinery's encoding of the JSON data model.
//!
//! Strings are encoded as byte strings, so that readers need not validate UTF-8. A byte string tagged for base64
//! corresponds to a Go `[]byte` and to base64 text in JSON.

use std::sync::Arc;

use crate::{Map, Number, Value, catalog};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ciborium::Value as Cbor;

use crate::codec::{DOCUMENT_DEPTH_MAX, DecodeError, too_deep};
use crate::model::{Node, ScalarKind, Schema};
use crate::time::Timestamp;

/// The tag "self-described CBOR", which every body begins with.
const MAGIC: &[u8] = &[0xd9, 0xd9, 0xf7];
/// The major types of lists and maps, in the first byte of their encoding.
const LIST: u8 = 4 << 5;
const MAP: u8 = 5 << 5;
/// The tag "expected conversion to base64".
const BASE64: u64 = 22;

/// Appends the CBOR encoding of an object, a list or a watch event to `out`.
pub fn encode(value: &Value, out: &mut Vec<u8>) {
    out.extend_from_slice(MAGIC);
    match value
        .as_object()
        .filter(|members| members.contains_key("object") && !members.contains_key("kind"))
    {
        Some(event) => {
            encode_length(MAP, event.len(), out);
            encode_members(event, out);
        }
        None => encode_item(value, built_in_type(value).as_deref(), out),
    }
}

/// Returns the built-in type that an object or a list names. Only such types have fields of bytes.
pub fn built_in_type(object: &Value) -> Option<Arc<Schema>> {
    let api_version = object["apiVersion"].as_str()?;
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    catalog().kind(group, version, object["kind"].as_str()?)
}

/// Appends a value that is part of a document.
pub fn encode_item(value: &Value, schema: Option<&Schema>, out: &mut Vec<u8>) {
    // Writing to memory does not fail.
    let _ = ciborium::into_writer(&from_json(value, schema), out);
}

fn encode_members(members: &Map, out: &mut Vec<u8>) {
    for (name, value) in members {
        encode_item(&Value::from(&**name), None, out);
        encode_item(value, built_in_type(value).as_deref(), out);
    }
}

/// Encodes a document whose member `key` is a list of `len` items, between the members `before` and `after`. Returns
/// the bytes that precede the items and those that follow them.
pub fn around_list(before: &Map, key: &str, len: usize, after: &Map) -> (Vec<u8>, Vec<u8>) {
    let mut head = MAGIC.to_vec();
    let mut tail = Vec::new();
    encode_length(MAP, before.len() + 1 + after.len(), &mut head);
    encode_members(before, &mut head);
    encode_item(&key.into(), None, &mut head);
    encode_length(LIST, len, &mut head);
    encode_members(after, &mut tail);
    (head, tail)
}

/// A length is encoded like an unsigned integer, whose major type is 0.
fn encode_length(major_type: u8, len: usize, out: &mut Vec<u8>) {
    let start = out.len();
    encode_item(&len.into(), None, out);
    out[start] |= major_type;
}

/// Decodes a CBOR document into a JSON value.
pub fn decode(body: &[u8]) -> Result<Value, DecodeError> {
    to_json(parse(body)?)
}

/// Like [`decode`], but rejects a text string where `schema` has bytes, which JSON could no longer tell.
pub fn decode_as(body: &[u8], schema: &Schema) -> Result<Value, DecodeError> {
    let document = parse(body)?;
    for (name, value) in members(&document) {
        if has_text_for_bytes(value, child_type(Some(schema), name)) {
            let field = format!("Go struct field {}.{name} of type []uint8", schema.go_type());
            return Err(DecodeError::Type(format!("cbor: cannot unmarshal UTF-8 text string into {field}")));
        }
    }
    to_json(document)
}

fn has_text_for_bytes(value: &Cbor, schema: Option<&Schema>) -> bool {
    match value {
        Cbor::Text(_) => is_bytes(schema),
        Cbor::Array(items) => items.iter().any(|item| has_text_for_bytes(item, child_type(schema, ""))),
        _ => members(value).any(|(name, value)| has_text_for_bytes(value, child_type(schema, name))),
    }
}

/// Returns the members of a map, which may have a tag.
fn members(value: &Cbor) -> impl Iterator<Item = (&str, &Cbor)> {
    let entries = value
        .as_tag()
        .map_or(value, |(_, content)| content)
        .as_map()
        .into_iter()
        .flatten();
    entries.filter_map(|(name, value)| Some((name.as_text().or_else(|| str::from_utf8(name.as_bytes()?).ok())?, value)))
}

/// Returns the type of the member `name`, or of any item of a list.
fn child_type<'s>(schema: Option<&'s Schema>, name: &str) -> Option<&'s Schema> {
    match schema?.node() {
        Node::Object(object) => Some(object.field(name)?.schema()),
        Node::Map(map) => Some(map.values()),
        Node::List(list) => Some(list.items()),
        _ => None,
    }
}

fn is_bytes(schema: Option<&Schema>) -> bool {
    matches!(schema.map(Schema::node), Some(Node::Scalar(ScalarKind::Bytes)))
}

fn parse(body: &[u8]) -> Result<Cbor, DecodeError> {
    let mut rest = body;
    let read = ciborium::de::from_reader_with_recursion_limit(&mut rest, DOCUMENT_DEPTH_MAX);
    let value = read.map_err(|error| match error {
        ciborium::de::Error::Io(_) if body.is_empty() => syntax_error("EOF"),
        ciborium::de::Error::Io(_) => syntax_error("unexpected EOF"),
        ciborium::de::Error::RecursionLimitExceeded => syntax_error(&format!("cbor: {}", too_deep(DOCUMENT_DEPTH_MAX))),
        other => DecodeError::Syntax(format!("cbor: {other}")),
    })?;

    if !rest.is_empty() {
        let extra_bytes = rest.len();
        let offset = body.len() - rest.len();
        return Err(DecodeError::Syntax(format!(
            "cbor: {extra_bytes} bytes of extraneous data starting at index {offset}"
        )));
    }
    Ok(value)
}

/// Returns the length in bytes of the first item, or `None` if the item is malformed.
pub fn first_item_len(items: &[u8]) -> Option<usize> {
    let mut rest = items;
    let _: Cbor = ciborium::de::from_reader_with_recursion_limit(&mut rest, DOCUMENT_DEPTH_MAX).ok()?;
    Some(items.len() - rest.len())
}

fn from_json(value: &Value, schema: Option<&Schema>) -> Cbor {
    let text = |text: &str| Cbor::Bytes(text.as_bytes().to_vec());
    match value {
        Value::Null => Cbor::Null,
        Value::Bool(value) => Cbor::Bool(*value),
        Value::Number(number) => match (number.as_i64(), number.as_u64()) {
            (Some(number), _) => Cbor::Integer(number.into()),
            (None, Some(number)) => Cbor::Integer(number.into()),
            _ => Cbor::Float(number.as_f64().unwrap_or_default()),
        },
        Value::String(value) if is_bytes(schema) => STANDARD
            .decode(value.as_str())
            .map_or_else(|_| text(value), |bytes| Cbor::Tag(BASE64, Box::new(Cbor::Bytes(bytes)))),
        Value::String(value) => text(value),
        Value::Array(items) => Cbor::Array(items.iter().map(|item| from_json(item, child_type(schema, ""))).collect()),
        Value::Object(members) => Cbor::Map(
            members
                .iter()
                .map(|(name, value)| (text(name), from_json(value, child_type(schema, name))))
                .collect(),
        ),
    }
}

fn to_json(value: Cbor) -> Result<Value, DecodeError> {
    Ok(match value {
        Cbor::Null => Value::Null,
        Cbor::Bool(value) => Value::Bool(value),
        Cbor::Integer(number) => {
            let number = i64::try_from(number).map_err(|_| syntax_error("cbor: integer overflows int64"))?;
            Value::from(number)
        }
        Cbor::Float(number) => {
            let number =
                Number::from_f64(number).ok_or_else(|| syntax_error("cbor: NaN and infinity are not supported"))?;
            Value::Number(number)
        }
        Cbor::Text(text) => Value::from(text),
        Cbor::Bytes(bytes) => utf8(bytes)?.into(),
        Cbor::Array(items) => Value::Array(items.into_iter().map(to_json).collect::<Result<_, _>>()?),
        Cbor::Map(entries) => {
            let mut members = Map::new();
            for (name, value) in entries {
                let Value::String(name) = to_json(name)? else {
                    return Err(syntax_error("cbor: map key is not a string"));
                };
                if members.contains_key(&name) {
                    return Err(DecodeError::Syntax(format!("cbor: found duplicate map key {name:?}")));
                }
                members.insert(name, to_json(value)?);
            }
            Value::Object(members)
        }
        Cbor::Tag(tag, content) => tagged_to_json(tag, *content)?,
        _ => return Err(syntax_error("cbor: unknown kind of value")),
    })
}

fn tagged_to_json(tag: u64, content: Cbor) -> Result<Value, DecodeError> {
    match (tag, content) {
        (1, Cbor::Integer(seconds)) => {
            let seconds = i64::try_from(seconds)
                .ok()
                .filter(|seconds| Timestamp::SECONDS.contains(seconds));
            let seconds = seconds.ok_or_else(|| syntax_error("cbor: time out of range"))?;
            Ok(Value::from(Timestamp { seconds, nanos: 0 }.to_rfc3339()))
        }
        (2 | 3, _) => Err(syntax_error("cbor: bignums are not supported")),
        // The "expected later encoding" tags select the text encoding of the bytes.
        (21, Cbor::Bytes(bytes)) => Ok(Value::from(URL_SAFE_NO_PAD.encode(bytes))),
        (BASE64, Cbor::Bytes(bytes)) => Ok(Value::from(STANDARD.encode(bytes))),
        (_, content) => to_json(content),
    }
}

fn utf8(bytes: Vec<u8>) -> Result<String, DecodeError> {
    String::from_utf8(bytes).map_err(|_| syntax_error("cbor: invalid UTF-8 string"))
}

fn syntax_error(text: &str) -> DecodeError {
    DecodeError::Syntax(text.to_owned())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use crate::json;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn encoding_matches_apimachinery() {
        let mut out = Vec::new();
        encode(&json!({"a": [1, -1, 1.5, null, true, "é"]}), &mut out);
        let want = b"\xd9\xd9\xf7\xa1\x41a\x86\x01\x20\xf9\x3e\x00\xf6\xf5\x42\xc3\xa9";
        assert_eq!(out, want);
    }

    #[test]
    fn fields_of_bytes_are_tagged() {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "data": {"k": "AP8="}});
        for (value, is_tagged) in [
            (json!({"type": "ADDED", "object": secret}), true),
            (json!({"apiVersion": "v1", "kind": "SecretList", "items": [{"data": secret["data"]}]}), true),
            (json!({"apiVersion": "example.com/v1", "kind": "Box", "object": secret}), false),
            (secret.clone(), true),
        ] {
            let mut out = Vec::new();
            encode(&value, &mut out);
            assert_eq!(out.windows(4).any(|bytes| bytes == b"\xd6\x42\x00\xff"), is_tagged, "{value}");
            assert_eq!(decode(&out).unwrap(), value);
        }

        let schema = built_in_type(&secret).unwrap();
        assert!(decode_as(b"\xa1\x64data\xa1\x61k\x44AP8=", &schema).is_ok());
        let error = decode_as(b"\xa1\x64data\xa1\x61k\x64AP8=", &schema)
            .map(drop)
            .unwrap_err()
            .to_string();
        assert!(error.contains("cannot unmarshal UTF-8 text string"), "{error}");
    }

    #[test]
    fn tags_select_how_bytes_are_decoded() {
        assert_eq!(decode(b"\xd9\xd9\xf7\xd6\x42\x00\xff").unwrap(), "AP8=");
        assert_eq!(decode(b"\xd5\x42\x00\xff").unwrap(), "AP8");
        assert_eq!(decode(b"\xc1\x00").unwrap(), "1970-01-01T00:00:00Z");
        assert_matches!(decode(b"\xc1\x1b\x7f\xff\xff\xff\xff\xff\xff\xff"), Err(DecodeError::Syntax(_)));
        assert_eq!(decode(b"\x62hi").unwrap(), "hi");
    }

    #[test]
    fn values_without_a_json_equivalent_are_rejected() {
        let rejected: [&[u8]; 8] = [
            b"",
            b"\xa1",
            b"\x00\x00",
            b"\x41\xff",
            b"\xa1\x00\x00",
            b"\xa2\x41a\x00\x61a\x00",
            b"\xf9\x7e\x00",
            b"\x1b\xff\xff\xff\xff\xff\xff\xff\xff",
        ];

        for body in rejected {
            assert_matches!(decode(body), Err(DecodeError::Syntax(_)), "{body:x?}");
        }
        let error = decode(&[0x81; 100_000]).map(drop).unwrap_err().to_string();
        assert!(error.contains("exceeded max depth"), "nested too deeply: {error}");
    }

    fn any_json() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            any::<f64>()
                .prop_filter("finite", |number| number.is_finite())
                .prop_map(Value::from),
            ".*".prop_map(Value::from),
        ];

        leaf.prop_recursive(4, 32, 8, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..8).prop_map(Value::from),
                prop::collection::btree_map(".*", inner, 0..8)
                    .prop_map(|members| Value::Object(members.into_iter().collect())),
            ]
        })
    }

    proptest! {
        #[test]
        fn json_round_trips(value in any_json()) {
            let mut out = Vec::new();
            encode(&value, &mut out);
            prop_assert_eq!(decode(&out).unwrap(), value);
        }

        #[test]
        fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..256)) {
            let _ = decode(&bytes);
        }
    }
}
