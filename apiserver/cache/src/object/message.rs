//! The protobuf encoding of a cached object.
//!
//! Half of a typical object is the raw JSON of its managed fields, which protobuf embeds unchanged. A cached message
//! leaves those bytes out and takes them from the object's JSON. Objects that consist of long strings are not cached,
//! because encoding them is little more than a copy.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::{Schema, Value, protobuf};

use super::Object;

/// The memory of all cached messages of the process, enough for the 150,000 Pods of Kubernetes' largest cluster.
const BUDGET_BYTES: usize = 384 << 20;

static CACHED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// An object's protobuf message, without the envelope.
pub struct Message<'o>(Repr<'o>);

enum Repr<'o> {
    Cached(&'o CachedMessage, &'o [u8]),
    Encoded(Vec<u8>),
}

pub(super) struct CachedMessage {
    bytes: Box<[u8]>,
    gaps: Box<[Gap]>,
}

/// A part of the object's JSON that belongs at an offset of the cached bytes.
struct Gap {
    at: usize,
    json: Range<usize>,
}

impl Object {
    /// Returns the protobuf message of the object, whose type is `schema`.
    pub fn message(&self, schema: &Arc<Schema>) -> Message<'_> {
        if let Some(cached) = self.cached_message() {
            return cached;
        }
        let value = self.decoded(schema).unwrap_or_default();
        let mut message = Vec::with_capacity(self.json().len());
        protobuf::encode(&value, schema, &mut message);
        if let Some(cached) = CachedMessage::new(&message, &value, self.json()) {
            self.encodings.get_or_init(Box::default).message.get_or_init(|| cached);
        }
        Message(Repr::Encoded(message))
    }

    /// Returns the message if it needs no encoding.
    pub fn cached_message(&self) -> Option<Message<'_>> {
        Some(Message(Repr::Cached(self.encodings.get()?.message.get()?, self.json())))
    }
}

impl Message<'_> {
    pub fn encoded_len(&self) -> usize {
        match &self.0 {
            Repr::Cached(cached, _) => cached.bytes.len() + cached.gaps.iter().map(|gap| gap.json.len()).sum::<usize>(),
            Repr::Encoded(bytes) => bytes.len(),
        }
    }

    /// Returns the length of the first field, `metadata`. That field alone is a PartialObjectMetadata message.
    pub fn metadata_len(&self) -> usize {
        protobuf::first_field_len(match &self.0 {
            Repr::Cached(cached, _) => &cached.bytes,
            Repr::Encoded(bytes) => bytes,
        })
    }

    /// Appends the first `len` bytes, which is either of the two lengths above.
    pub fn write(&self, len: usize, out: &mut Vec<u8>) {
        let (cached, json) = match &self.0 {
            Repr::Cached(cached, json) => (cached, json),
            Repr::Encoded(bytes) => return out.extend_from_slice(&bytes[..len]),
        };
        let (end, mut at) = (out.len() + len, 0);
        // All gaps are within the metadata.
        for gap in &cached.gaps {
            out.extend_from_slice(&cached.bytes[at..gap.at]);
            out.extend_from_slice(&json[gap.json.clone()]);
            at = gap.at;
        }
        out.extend_from_slice(&cached.bytes[at..][..end - out.len()]);
    }
}

impl From<Vec<u8>> for Message<'_> {
    fn from(bytes: Vec<u8>) -> Self {
        Message(Repr::Encoded(bytes))
    }
}

impl CachedMessage {
    /// Returns `None` if the message would take more than two thirds of the size of the JSON, or exceed the budget.
    fn new(message: &[u8], value: &Value, json: &[u8]) -> Option<Self> {
        let (mut bytes, mut gaps, mut rest) = (Vec::new(), Vec::new(), message);
        let entries = PartialObjectMetadata::of(value).metadata().managed_fields();
        for fields in entries.iter().filter_map(|entry| entry.fields_v1().stored_json()) {
            let at = (0..rest.len()).find(|at| rest[*at..].starts_with(fields.as_bytes()))?;
            let start = fields.as_ptr().addr() - json.as_ptr().addr();
            bytes.extend_from_slice(&rest[..at]);
            gaps.push(Gap { at: bytes.len(), json: start..start + fields.len() });
            rest = &rest[at + fields.len()..];
        }
        if 3 * (bytes.len() + rest.len()) > 2 * json.len() {
            return None;
        }
        let cached = CachedMessage { bytes: [&bytes, rest].concat().into(), gaps: gaps.into() };
        let before = CACHED_BYTES.fetch_add(cached.memory_bytes(), Ordering::Relaxed);
        (before + cached.memory_bytes() <= BUDGET_BYTES).then_some(cached)
    }

    fn memory_bytes(&self) -> usize {
        size_of::<super::Encodings>() + self.bytes.len() + size_of_val(&*self.gaps)
    }
}

impl Drop for CachedMessage {
    fn drop(&mut self) {
        CACHED_BYTES.fetch_sub(self.memory_bytes(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::{catalog, codec, json};

    use super::*;
    use crate::value;

    fn config_map(data: &str) -> (Object, Arc<Schema>) {
        let schema = catalog().kind("", "v1", "ConfigMap").unwrap();
        let fields = |name: &str| json!({"f:data": {(format!("f:{}", name.repeat(100))): {}}});
        let entries = ["a", "b"].map(|name| json!({"manager": name, "fieldsV1": fields(name), "subresource": "s"}));
        // The annotation repeats a field set, so that its text occurs earlier in the message as well.
        let metadata = json!({"name": "a", "annotations": {"a": fields("a").to_string()}, "managedFields": entries});
        let mut stored = Vec::new();
        let offset = codec::encode_stored(&json!({"metadata": metadata, "data": {"k": data}}), &schema, &mut stored);
        (Object::decode("a", &value::pack(&stored, offset), 1, 1, &[]).unwrap(), schema)
    }

    fn prefix(message: &Message<'_>, len: usize) -> Vec<u8> {
        let mut out = b"before".to_vec();
        message.write(len, &mut out);
        out.split_off(6)
    }

    #[test]
    fn a_cached_message_equals_the_encoded_one() {
        let (object, schema) = config_map("v");
        assert!(object.cached_message().is_none());
        let (encoded, cached) = (object.message(&schema), object.cached_message().unwrap());
        let whole = prefix(&cached, cached.encoded_len());
        assert_eq!(whole, prefix(&encoded, encoded.encoded_len()));
        assert_eq!(protobuf::decode(&whole, &schema).unwrap(), object.value());
        let partial = protobuf::decode(&prefix(&cached, cached.metadata_len()), &schema).unwrap();
        assert_eq!(partial, json!({"metadata": object.value()["metadata"]}));
    }

    #[test]
    fn long_strings_are_not_held_twice() {
        let (object, schema) = config_map(&"v".repeat(4000));
        assert!(object.message(&schema).encoded_len() > 4000);
        assert!(object.cached_message().is_none());
    }
}
