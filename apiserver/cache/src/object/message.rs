//! The protobuf encoding of a cached object.
//!
//! A replica's message is cached as its difference from that of its template. Any other refers to the object's JSON for
//! long strings and for the managed fields, which are half of a typical object and which protobuf embeds unchanged.

use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, LazyLock};

use kuorum_schema::value::name;
use kuorum_schema::{Schema, Value, bug, catalog, protobuf};

use super::budget::{Budget, Reservation};
use super::delta::Delta;
use super::template::{SharedMessage, TEMPLATE_SIZES, Template};
use super::{Object, Piece};
use crate::slow_path::SlowPath;

/// The memory of all cached messages of the process.
pub(super) static BUDGET: Budget = Budget::new(384 << 20);

/// Above this size of JSON, an object consists of long strings, and is quick to encode. Its message is cached only if
/// that takes next to nothing, because the JSON has those strings without escapes.
const LARGE_BYTES: usize = 64 << 10;

static OBJECT_META: LazyLock<Option<Arc<Schema>>> =
    LazyLock::new(|| catalog().definition("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"));

/// Lets the budget grow with the JSON of all cached objects. A typical object's message takes less than a third of
/// that.
pub(crate) fn scale_message_budget(json_bytes: usize) {
    BUDGET.raise_to(json_bytes / 3);
}

/// A protobuf message, without the envelope.
pub struct Message<'o>(Repr<'o>);

enum Repr<'o> {
    /// The first `len` bytes of a cached message.
    Cached {
        object: &'o Object,
        cached: &'o CachedMessage,
        len: usize,
    },
    Encoded(Vec<u8>),
}

/// The lengths of an object's messages. A list begins with its total length, and finds these without following a
/// pointer or encoding an uncached message twice.
#[derive(Default)]
pub(super) struct MessageLengths {
    whole: CachedLength,
    metadata: CachedLength,
}

/// A length that is unknown until the message is first encoded.
#[derive(Default)]
struct CachedLength(AtomicU32);

pub(super) struct CachedMessage {
    delta: Delta,
    _reservation: Reservation,
}

impl Object {
    /// Returns the protobuf message of the object, whose type is `schema`.
    pub fn message(&self, schema: &Arc<Schema>) -> Message<'_> {
        self.cached_message(&self.message_lengths.whole).unwrap_or_else(|| {
            SlowPath::ProtobufEncoding.count();
            self.message_after(None, schema)
        })
    }

    /// Returns whether the message is worth encoding before a reader asks for it.
    pub fn is_encoded_eagerly(&self) -> bool {
        // Smaller objects are quick to encode on request. So are larger ones, which are mostly strings.
        let has_medium_size = TEMPLATE_SIZES.contains(&self.json_len());
        // The version with a deletion timestamp is often the last one, and then no list will read it.
        has_medium_size && !self.deleting() && self.has_body()
    }

    /// Like [`Object::message`], but reuses what is unchanged in the cached message of the `previous` version.
    pub fn message_after(&self, previous: Option<&Object>, schema: &Arc<Schema>) -> Message<'_> {
        if let Some(cached) = self.cached_message(&self.message_lengths.whole) {
            return cached;
        }

        // After a bug nothing is cached, so that each reader of this object gets the error.
        let Ok(message) = bug::detect(|| self.encode_message(previous, schema)) else {
            return Vec::new().into();
        };

        self.message_lengths.whole.set(message.len());
        if let Some(cached) = CachedMessage::new(&message, self) {
            // The first field, `metadata`, is a PartialObjectMetadata message by itself.
            self.message_lengths.metadata.set(protobuf::first_field_len(&message));
            self.message.get_or_init(|| cached);
        }
        message.into()
    }

    fn encode_message(&self, previous: Option<&Object>, schema: &Arc<Schema>) -> Vec<u8> {
        let Ok(value) = self.decoded(schema) else {
            bug::report(self.key());
            return Vec::new();
        };

        let mut message = Vec::with_capacity(self.json_len());
        if let Some(previous) = previous
            && let Some(old_fields) = previous.cached_fields()
            && let Ok(old) = previous.decoded(schema)
        {
            protobuf::encode_update(&value, schema, &old, &old_fields, &mut message);
        } else {
            protobuf::encode(&value, schema, &mut message);
        }
        message
    }

    #[inline]
    pub fn has_cached_message(&self) -> bool {
        self.message.get().is_some()
    }

    /// Returns the length of [`Object::message`].
    pub fn message_len(&self, schema: &Arc<Schema>) -> usize {
        self.message_lengths
            .whole
            .get()
            .unwrap_or_else(|| self.message(schema).encoded_len())
    }

    /// Returns the object's PartialObjectMetadata message.
    pub fn metadata_message(&self) -> Message<'_> {
        self.cached_message(&self.message_lengths.metadata).unwrap_or_else(|| {
            let message = Message::of_metadata(&self.value()[name::METADATA]);
            self.message_lengths.metadata.set(message.encoded_len());
            message
        })
    }

    /// Returns the length of [`Object::metadata_message`].
    pub fn metadata_message_len(&self) -> usize {
        self.message_lengths
            .metadata
            .get()
            .unwrap_or_else(|| self.metadata_message().encoded_len())
    }

    /// Returns the fields of the cached message that follow the metadata.
    fn cached_fields(&self) -> Option<Vec<u8>> {
        let fields = self.message_lengths.metadata.get()?..self.message_lengths.whole.get()?;
        let mut bytes = Vec::with_capacity(fields.len());
        self.message
            .get()?
            .for_each_piece(self, fields, |piece| bytes.extend_from_slice(piece.bytes));
        Some(bytes)
    }

    /// Returns the first `len` bytes of the cached message, if both the message and that length are known.
    fn cached_message(&self, len: &CachedLength) -> Option<Message<'_>> {
        let cached = self.message.get()?;
        let len = len.get()?;
        Some(Message(Repr::Cached { object: self, cached, len }))
    }
}

impl CachedLength {
    const UNKNOWN: u32 = 0;

    fn get(&self) -> Option<usize> {
        match self.0.load(Ordering::Relaxed) {
            Self::UNKNOWN => None,
            len => Some(len as usize),
        }
    }

    fn set(&self, len: usize) {
        debug_assert!(self.get().is_none_or(|known| known == len), "two encodings of one object differ");
        self.0.store(u32::try_from(len).unwrap_or(Self::UNKNOWN), Ordering::Relaxed);
    }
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

    #[inline]
    pub fn encoded_len(&self) -> usize {
        match &self.0 {
            Repr::Cached { len, .. } => *len,
            Repr::Encoded(bytes) => bytes.len(),
        }
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        self.for_each_piece(|piece| out.extend_from_slice(piece.bytes));
    }

    /// Calls `visit` with each piece, in order.
    #[inline]
    pub fn for_each_piece<'m>(&'m self, mut visit: impl FnMut(Piece<'m>)) {
        match &self.0 {
            Repr::Cached { object, cached, len } => cached.for_each_piece(object, 0..*len, visit),
            Repr::Encoded(bytes) => visit(Piece { bytes, origin: None }),
        }
    }
}

impl From<Vec<u8>> for Message<'_> {
    fn from(bytes: Vec<u8>) -> Self {
        Message(Repr::Encoded(bytes))
    }
}

impl CachedMessage {
    /// Returns `None` if the message would take too much beside the JSON, or exceed the budget.
    fn new(message: &[u8], object: &Object) -> Option<Self> {
        let bytes_max = match object.json_len() {
            len @ ..=LARGE_BYTES => 2 * len / 3,
            len => len / 64,
        };

        let base = match object.json_line.shared_template() {
            Some(template) => shared_message(template, message)?,
            None => object.json_line.base().text().as_bytes(),
        };
        let delta = Delta::new(base, message, bytes_max)?;
        let reservation = BUDGET.reserve(delta.memory_bytes())?;
        Some(CachedMessage { delta, _reservation: reservation })
    }

    #[inline]
    fn for_each_piece<'o>(&'o self, object: &'o Object, range: Range<usize>, mut visit: impl FnMut(Piece<'o>)) {
        // This must be the base that `CachedMessage::new` chose.
        let shared = object.json_line.shared_template().and_then(|template| template.message.get());
        match shared {
            Some(message) => self.delta.for_each_part(range, |part| visit(Piece::of(part, &message.bytes))),
            None => self
                .delta
                .for_each_part(range, |part| visit(Piece::of(part, object.json_line.base()))),
        }
    }
}

/// Returns the template's message. If it has none, `message` becomes it, unless that exceeds the budget.
fn shared_message<'t>(template: &'t Template, message: &[u8]) -> Option<&'t [u8]> {
    if template.message.get().is_none() {
        let reservation = BUDGET.reserve(message.len())?;
        template
            .message
            .get_or_init(|| SharedMessage { bytes: Arc::new(message.into()), _reservation: reservation });
    }
    Some(template.message.get()?.bytes.as_slice())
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
        let encoded = bytes(&object.message(&schema));
        assert!(encoded.len() > 8000 && object.message.get().unwrap().delta.memory_bytes() < 1500);
        assert_eq!(bytes(&object.message(&schema)), encoded);
        for (line, is_shared) in [("v", true), ("a line of text that is longer than the shortest match\n", false)] {
            let (large, _) = config_map(&line.repeat(2 * LARGE_BYTES / line.len()));
            let encoded = bytes(&large.message(&schema));
            assert_eq!(is_cached(&large.message(&schema)), is_shared);
            assert!(bytes(&large.message(&schema)) == encoded);
        }
    }

    #[test]
    fn replicas_share_their_messages() {
        let schema = catalog().kind("", "v1", "Pod").unwrap();
        let pods = [(1, "a"), (2, "bb"), (3, "ccc")].map(|(revision, node)| {
            let entry = json!({"manager": "m", "fieldsV1": {(format!("f:{}", "r".repeat(900))): {}}});
            let env: Vec<_> = (0..50).map(|n| json!({"name": format!("NAME_{n}"), "value": "v"})).collect();
            let spec = json!({"containers": [{"name": "c", "env": env}], "nodeName": node});
            let pod = json!({"metadata": {"name": node, "managedFields": [entry]}, "spec": spec});
            let mut json = Vec::new();
            let offset = codec::encode_stored(&pod, &schema, &mut json);
            Object::decode(node, &value::pack(&json, offset), revision, revision, &[]).unwrap()
        });

        for pod in &pods {
            let encoded = [pod.metadata_message(), pod.message(&schema)].each_ref().map(bytes);
            assert_eq!([pod.metadata_message(), pod.message(&schema)].each_ref().map(bytes), encoded);
        }
        assert!(pods[2].message.get().unwrap().delta.memory_bytes() < 200);
    }
}
