//! Protobuf responses: documents of any built-in kind, PartialObjectMetadata and watch frames.
//!
//! The cache holds the messages of stored objects (`Renderer::message`). All other documents are encoded from their
//! JSON.

use std::sync::{Arc, LazyLock};

use kuorum_cache::Message;
use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::value::name;
use kuorum_schema::{Schema, Value, catalog, protobuf};

use super::parse_own;

/// Appends the protobuf body for a JSON document. Returns `false` and appends nothing if the kind has no protobuf
/// encoding (a Table, a custom resource).
pub fn encode_body(json: &[u8], out: &mut Vec<u8>) -> bool {
    let document = parse_own(json);
    let typed = PartialObjectMetadata::of(&document);
    let mut raw = Vec::with_capacity(json.len());
    if !encode_message(typed.api_version(), typed.kind(), &document, &mut raw) {
        return false;
    }

    protobuf::wrap_in_envelope(typed.api_version(), typed.kind(), &raw, out);
    true
}

/// Appends the message of a document, without the envelope.
fn encode_message(api_version: &str, kind: &str, value: &Value, out: &mut Vec<u8>) -> bool {
    match kind {
        "PartialObjectMetadata" => encode_partial(value, out),
        "PartialObjectMetadataList" => {
            encode_list_meta(&value["metadata"], out);
            for item in value["items"].as_array().into_iter().flatten() {
                protobuf::write_nested(2, out, |out| encode_partial(item, out));
            }
        }
        _ => {
            let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
            let Some(schema) = catalog().kind(group, version, kind) else {
                return false;
            };
            if schema.as_object().is_none_or(|object| object.by_proto().is_empty()) {
                return false;
            }
            protobuf::encode(value, &schema, out);
        }
    }
    true
}

fn encode_partial(object: &Value, out: &mut Vec<u8>) {
    Message::of_metadata(&object[name::METADATA]).write(out);
}

/// Appends a list's metadata, which is field 1 of every list.
pub fn encode_list_meta(metadata: &Value, out: &mut Vec<u8>) {
    if let Some(schema) = &*LIST_META {
        protobuf::write_nested(1, out, |out| protobuf::encode(metadata, schema, out));
    }
}

/// Appends the head of a watch frame: a four-byte length, then a `WatchEvent` without an envelope. An object of
/// `object_len` bytes must follow, which has its own envelope.
pub fn write_frame_head(kind: &str, object_len: usize, out: &mut Vec<u8>) {
    let raw_len = protobuf::field_len(object_len);
    // Objects are limited to a few MiB.
    let len = u32::try_from(protobuf::field_len(kind.len()) + protobuf::field_len(raw_len)).unwrap_or(u32::MAX);
    out.extend_from_slice(&len.to_be_bytes());
    protobuf::write_string(1, kind, out);
    protobuf::write_field_head(2, raw_len, out);
    protobuf::write_field_head(1, object_len, out);
}

static LIST_META: LazyLock<Option<Arc<Schema>>> =
    LazyLock::new(|| catalog().definition("io.k8s.apimachinery.pkg.apis.meta.v1.ListMeta"));

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trip(json: &[u8], group: &str, kind: &str) -> Value {
        let mut out = Vec::new();
        assert!(encode_body(json, &mut out));
        let envelope = protobuf::decode_envelope(&out).unwrap();
        assert_eq!(envelope.type_meta.kind, kind);
        protobuf::decode(envelope.raw, &catalog().kind(group, "v1", kind).unwrap()).unwrap()
    }

    #[test]
    fn status_and_discovery_list_round_trip() {
        let status = br#"{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","message":"gone","reason":"NotFound","details":{"name":"a","kind":"pods"},"code":404}"#;
        let back = round_trip(status, "", "Status");
        assert_eq!(
            (&back["message"], &back["code"], &back["details"]["name"]),
            (&"gone".into(), &404.into(), &"a".into())
        );

        let groups = br#"{"kind":"APIGroupList","apiVersion":"v1","groups":[{"name":"apps","versions":[{"groupVersion":"apps/v1","version":"v1"}],"preferredVersion":{"groupVersion":"apps/v1","version":"v1"}}]}"#;
        assert_eq!(round_trip(groups, "", "APIGroupList")["groups"][0]["versions"][0]["version"], "v1");
    }

    #[test]
    fn tables_and_custom_resources_have_no_protobuf_encoding() {
        let mut out = Vec::new();
        assert!(!encode_body(br#"{"kind":"Table","apiVersion":"meta.k8s.io/v1","rows":[]}"#, &mut out));
        assert!(!encode_body(br#"{"kind":"Widget","apiVersion":"example.com/v1"}"#, &mut out));
        assert!(out.is_empty());
    }

    #[test]
    fn a_frame_begins_with_its_length() {
        let mut out = b"before".to_vec();
        write_frame_head("ADDED", 5, &mut out);
        out.extend_from_slice(b"k8s\0x");
        let frame = &out[6..];
        assert_eq!(u32::from_be_bytes(frame[..4].try_into().unwrap()) as usize, frame.len() - 4);
        assert_eq!(&frame[4..], b"\x0a\x05ADDED\x12\x07\x0a\x05k8s\0x");
    }
}
