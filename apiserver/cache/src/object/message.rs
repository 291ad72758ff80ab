//! The protobuf encoding of a cached object.
//!
//! Half of a typical object is the raw JSON of its managed fields, which protobuf embeds unchanged. A cached message
//! refers to the same interned text as the object's JSON. Objects that consist of long strings are not cached,
//! because encoding them is little more than a copy.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, LazyLock};

use kuorum_schema::codec::stored::{Document, Piece, Text};
use kuorum_schema::value::name;
use kuorum_schema::{Schema, Value, catalog, protobuf};

use super::Object;
use super::budget::{Budget, Reservation};

/// The memory of all cached messages of the process.
pub(super) static BUDGET: Budget = Budget::new(384 << 20);

static OBJECT_META: LazyLock<Option<Arc<Schema>>> =
    LazyLock::new(|| catalog().definition("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"));

/// Lets the budget grow with the JSON of all cached objects. A typical Pod's message takes less than a third of that.
pub(crate) fn scale_message_budget(json_bytes: usize) {
    BUDGET.raise_to(json_bytes / 3);
}

/// A protobuf message, without the envelope.
pub struct Message<'o>(Repr<'o>);

enum Repr<'o> {
    /// The first `len` bytes of a cached message, with its gaps filled.
    Cached {
        cached: &'o CachedMessage,
        len: usize,
    },
    Encoded(Vec<u8>),
}

/// A part of a [`Message`].
pub enum MessagePiece<'m> {
    Own(&'m [u8]),
    /// A field set, which many objects may share.
    Interned(Piece<'m>),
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
    _reservation: Reservation,
}

/// An interned text that belongs at an offset of the cached bytes.
struct Gap {
    at: u32,
    /// The length of `json`, without a cache miss.
    len: u32,
    json: Arc<Document>,
}

impl Object {
    /// Returns the protobuf message of the object, whose type is `schema`.
    pub fn message(&self, schema: &Arc<Schema>) -> Message<'_> {
        self.message_after(None, schema)
    }

    /// Like [`Object::message`], but reuses what is unchanged in the cached message of the `previous` version.
    pub fn message_after(&self, previous: Option<&Object>, schema: &Arc<Schema>) -> Message<'_> {
        if let Some(cached) = self.cached_message(&self.message_lengths.whole) {
            return cached;
        }
        let value = self.decoded(schema).unwrap_or_default();
        let mut message = Vec::with_capacity(self.json_len());
        match previous.and_then(|old| Some((old.cached_fields()?, old.decoded(schema).ok()?))) {
            Some((old_fields, old)) => protobuf::encode_update(&value, schema, &old, old_fields, &mut message),
            None => protobuf::encode(&value, schema, &mut message),
        }
        remember(&self.message_lengths.whole, message.len());
        if let Some(cached) = CachedMessage::new(&message, self) {
            // The first field, `metadata`, is a PartialObjectMetadata message by itself.
            remember(&self.message_lengths.metadata, protobuf::first_field_len(&message));
            self.message.get_or_init(|| cached);
        }
        message.into()
    }

    #[inline]
    pub fn has_cached_message(&self) -> bool {
        self.message.get().is_some()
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

    /// Returns the fields of the cached message that follow the metadata.
    fn cached_fields(&self) -> Option<&[u8]> {
        let bytes = &self.message.get()?.bytes;
        let len = known(&self.message_lengths.whole)? - known(&self.message_lengths.metadata)?;
        bytes.get(bytes.len().checked_sub(len)?..)
    }

    fn cached_message(&self, len: &AtomicU32) -> Option<Message<'_>> {
        Some(Message(Repr::Cached { cached: self.message.get()?, len: known(len)? }))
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
        let mut message = Vec::with_capacity(metadata.stored_json().map_or(0, Text::len));
        if let Some(schema) = &*OBJECT_META {
            protobuf::write_nested(1, &mut message, |out| protobuf::encode(metadata, schema, out));
        }
        message.into()
    }

    #[inline]
    pub fn encoded_len(&self) -> usize {
        match &self.0 {
            Repr::Cached { len, .. } => *len,
            Repr::Encoded(bytes) => bytes.len(),
        }
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        self.for_each_piece(|piece| match piece {
            MessagePiece::Own(bytes) => out.extend_from_slice(bytes),
            MessagePiece::Interned(json) => out.extend_from_slice(json.as_bytes()),
        });
    }

    /// Calls `visit` with each piece, in order.
    pub fn for_each_piece(&self, mut visit: impl FnMut(MessagePiece<'_>)) {
        let (CachedMessage { bytes, gaps, .. }, len) = match &self.0 {
            Repr::Cached { cached, len } => (cached, len),
            Repr::Encoded(bytes) => return visit(MessagePiece::Own(bytes)),
        };
        // All gaps are within the metadata.
        let bytes = &bytes[..len - gaps.iter().map(|gap| gap.len as usize).sum::<usize>()];
        let mut at = 0;
        for gap in gaps {
            visit(MessagePiece::Own(&bytes[at..gap.at as usize]));
            visit(MessagePiece::Interned(Piece { document: &gap.json, range: 0..gap.len as usize }));
            at = gap.at as usize;
        }
        visit(MessagePiece::Own(&bytes[at..]));
    }
}

impl From<Vec<u8>> for Message<'_> {
    fn from(bytes: Vec<u8>) -> Self {
        Message(Repr::Encoded(bytes))
    }
}

impl CachedMessage {
    /// Returns `None` if the message would take more than two thirds of the size of the JSON, or exceed the budget.
    fn new(message: &[u8], object: &Object) -> Option<Self> {
        let (mut metadata, rest) = message.split_at_checked(protobuf::first_field_len(message))?;
        let text = object.metadata_json();
        let (mut bytes, mut gaps) = (Vec::with_capacity(message.len()), Vec::with_capacity(text.interned().len()));
        for json in text.interned() {
            let json = json.piece();
            let (at, len) = (find(metadata, json.as_bytes())?, json.range.len());
            bytes.extend_from_slice(&metadata[..at]);
            gaps.push(Gap { at: bytes.len().try_into().ok()?, len: len.try_into().ok()?, json: json.document.clone() });
            metadata = &metadata[at + len..];
        }
        if 3 * (bytes.len() + metadata.len() + rest.len()) > 2 * object.json_len() {
            return None;
        }
        let bytes: Box<[u8]> = [&bytes, metadata, rest].concat().into();
        let reservation = BUDGET.reserve(bytes.len() + size_of_val(&*gaps))?;
        Some(CachedMessage { bytes, gaps: gaps.into(), _reservation: reservation })
    }
}

/// Returns the position of `fields` in a message. They are a JSON object, so only few positions need a comparison.
fn find(message: &[u8], fields: &[u8]) -> Option<usize> {
    (0..message.len()).find(|at| message[*at] == b'{' && message[*at..].starts_with(fields))
}

#[cfg(test)]
mod tests {
    use kuorum_schema::{codec, json};

    use super::*;
    use crate::value;

    fn config_map(data: &str) -> (Object, Arc<Schema>) {
        let schema = catalog().kind("", "v1", "ConfigMap").unwrap();
        let fields = |name: &str| json!({"f:data": {(format!("f:{}", name.repeat(400))): {}}});
        let entries = ["a", "b"].map(|name| json!({"manager": name, "fieldsV1": fields(name), "subresource": "s"}));
        // The annotation repeats a field set, so that its text occurs earlier in the message as well.
        let metadata = json!({"name": "a", "annotations": {"a": fields("a").to_string()}, "managedFields": entries});
        (stored(&json!({"metadata": metadata, "data": {"k": data}}), &schema), schema)
    }

    fn stored(object: &Value, schema: &Schema) -> Object {
        let mut json = Vec::new();
        let offset = codec::encode_stored(object, schema, &mut json);
        Object::decode("a", &value::pack(&json, offset), 1, 1, &[]).unwrap()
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
    fn a_message_that_reuses_the_previous_one_equals_a_new_one() {
        let schema = catalog().kind("", "v1", "Pod").unwrap();
        let pod = |image: &str, phase: &str| {
            let entry = json!({"manager": "m", "fieldsV1": {(format!("f:{}", "k".repeat(900))): {}}});
            let pod = json!({
                "metadata": {"name": "a", "managedFields": [entry]},
                "spec": {"containers": [{"name": "c", "image": image}]}, "status": {"phase": phase},
            });
            stored(&pod, &schema)
        };
        let previous = pod("a", "Pending");
        previous.message(&schema);
        assert!(previous.cached_fields().is_some());
        for (image, phase) in [("a", "Pending"), ("a", "Running"), ("b", "Pending"), ("b", "")] {
            let reused = bytes(&pod(image, phase).message_after(Some(&previous), &schema));
            assert_eq!(reused, bytes(&pod(image, phase).message(&schema)), "{image} {phase}");
        }
    }

    #[test]
    fn long_strings_are_not_held_twice() {
        let (object, schema) = config_map(&"v".repeat(8000));
        assert!(object.message_len(&schema) > 8000);
        let message = object.message(&schema);
        assert!(!is_cached(&message));
        assert_eq!(message.encoded_len(), object.message_len(&schema));
    }
}
