//! The protobuf encoding of a cached object.
//!
//! Half of a typical object is the raw JSON of its managed fields, which protobuf embeds unchanged. A cached message
//! leaves those bytes out and takes them from the object's JSON. Objects that consist of long strings are not cached,
//! because encoding them is little more than a copy.

use std::ops::Range;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::value::name;
use kuorum_schema::{Schema, Value, catalog, protobuf};

use super::Object;
use crate::prefetch::prefetch;

/// The memory of all cached messages of the process, enough for the 150,000 Pods of Kubernetes' largest cluster.
const BUDGET_BYTES: usize = 384 << 20;

static CACHED_BYTES: AtomicUsize = AtomicUsize::new(0);

static OBJECT_META: LazyLock<Option<Arc<Schema>>> =
    LazyLock::new(|| catalog().definition("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"));

/// A protobuf message, without the envelope.
pub struct Message<'o>(Repr<'o>);

enum Repr<'o> {
    /// The first `len` bytes of a cached message, with its gaps filled from `json`.
    Cached {
        cached: &'o CachedMessage,
        json: &'o [u8],
        len: usize,
    },
    Encoded(Vec<u8>),
}

/// The lengths of an object's messages, or 0 while unknown. A list begins with its total length, and finds these without
/// following a pointer or encoding an uncached message twice.
#[derive(Default)]
pub(super) struct MessageLengths {
    whole: AtomicU32,
    metadata: AtomicU32,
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
        if let Some(cached) = self.cached_message(&self.message_lengths.whole) {
            return cached;
        }
        let value = self.decoded(schema).unwrap_or_default();
        let mut message = Vec::with_capacity(self.json().len());
        protobuf::encode(&value, schema, &mut message);
        remember(&self.message_lengths.whole, message.len());
        if let Some(cached) = CachedMessage::new(&message, &value, self.json()) {
            // The first field, `metadata`, is a PartialObjectMetadata message by itself.
            remember(&self.message_lengths.metadata, protobuf::first_field_len(&message));
            self.encodings.get_or_init(Box::default).message.get_or_init(|| cached);
        }
        message.into()
    }

    /// Returns the length of [`Object::message`].
    pub fn message_len(&self, schema: &Arc<Schema>) -> usize {
        known(&self.message_lengths.whole).unwrap_or_else(|| self.message(schema).encoded_len())
    }

    /// Returns the object's PartialObjectMetadata message.
    pub fn metadata_message(&self) -> Message<'_> {
        self.cached_message(&self.message_lengths.metadata).unwrap_or_else(|| {
            let message = Message::of_metadata(&self.value()[name::METADATA]);
            remember(&self.message_lengths.metadata, message.encoded_len());
            message
        })
    }

    /// Returns the length of [`Object::metadata_message`].
    pub fn metadata_message_len(&self) -> usize {
        known(&self.message_lengths.metadata).unwrap_or_else(|| self.metadata_message().encoded_len())
    }

    fn cached_message(&self, len: &AtomicU32) -> Option<Message<'_>> {
        let cached = self.encodings.get()?.message.get()?;
        Some(Message(Repr::Cached { cached, json: self.json(), len: known(len)? }))
    }
}

fn known(len: &AtomicU32) -> Option<usize> {
    Some(len.load(Ordering::Relaxed) as usize).filter(|len| *len > 0)
}

fn remember(slot: &AtomicU32, len: usize) {
    debug_assert!(known(slot).is_none_or(|known| known == len), "two encodings of one object differ");
    slot.store(u32::try_from(len).unwrap_or_default(), Ordering::Relaxed);
}

impl Message<'_> {
    /// Encodes the PartialObjectMetadata with this `metadata`.
    pub fn of_metadata(metadata: &Value) -> Self {
        let mut message = Vec::with_capacity(metadata.stored_json().map_or(0, str::len));
        if let Some(schema) = &*OBJECT_META {
            protobuf::write_nested(1, &mut message, |out| protobuf::encode(metadata, schema, out));
        }
        message.into()
    }

    pub fn encoded_len(&self) -> usize {
        match &self.0 {
            Repr::Cached { len, .. } => *len,
            Repr::Encoded(bytes) => bytes.len(),
        }
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        let (cached, json, len) = match &self.0 {
            Repr::Cached { cached, json, len } => (cached, json, len),
            Repr::Encoded(bytes) => return out.extend_from_slice(bytes),
        };
        // All gaps are within the metadata.
        let bytes = &cached.bytes[..len - cached.gaps.iter().map(|gap| gap.json.len()).sum::<usize>()];
        prefetch(bytes);
        cached.gaps.iter().for_each(|gap| prefetch(&json[gap.json.clone()]));
        let mut at = 0;
        for gap in &cached.gaps {
            out.extend_from_slice(&bytes[at..gap.at]);
            out.extend_from_slice(&json[gap.json.clone()]);
            at = gap.at;
        }
        out.extend_from_slice(&bytes[at..]);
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
            let at = find(rest, fields.as_bytes())?;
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

/// Returns the position of `fields` in a message. They are a JSON object, so only few positions need a comparison.
fn find(message: &[u8], fields: &[u8]) -> Option<usize> {
    (0..message.len()).find(|at| message[*at] == b'{' && message[*at..].starts_with(fields))
}

impl Drop for CachedMessage {
    fn drop(&mut self) {
        CACHED_BYTES.fetch_sub(self.memory_bytes(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::{codec, json};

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

    fn bytes(message: &Message<'_>) -> Vec<u8> {
        let mut out = b"before".to_vec();
        message.write(&mut out);
        assert_eq!(out.len(), 6 + message.encoded_len());
        out.split_off(6)
    }

    fn is_cached(message: &Message<'_>) -> bool {
        matches!(message.0, Repr::Cached { .. })
    }

    #[test]
    fn a_cached_message_equals_the_encoded_one() {
        let (object, schema) = config_map("v");
        let encoded = [object.metadata_message(), object.message(&schema)];
        let cached = [object.metadata_message(), object.message(&schema)];
        assert!(!encoded.iter().any(is_cached) && cached.iter().all(is_cached));
        let [metadata, whole] = cached.each_ref().map(bytes);
        assert_eq!(encoded.each_ref().map(bytes), [&metadata[..], &whole]);
        assert_eq!((object.metadata_message_len(), object.message_len(&schema)), (metadata.len(), whole.len()));
        assert_eq!(protobuf::decode(&whole, &schema).unwrap(), object.value());
        assert_eq!(protobuf::decode(&metadata, &schema).unwrap(), json!({"metadata": object.value()["metadata"]}));
    }

    #[test]
    fn long_strings_are_not_held_twice() {
        let (object, schema) = config_map(&"v".repeat(4000));
        assert!(object.message_len(&schema) > 4000);
        let message = object.message(&schema);
        assert!(!is_cached(&message));
        assert_eq!(message.encoded_len(), object.message_len(&schema));
    }
}
