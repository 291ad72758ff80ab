//! One version of a cached object, shared by all readers: its JSON and the values that selectors use.

mod message;
mod selectable;

use std::fmt;
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use parking_lot::Mutex;

use kuorum_schema::codec::DecodeError;
use kuorum_schema::codec::stored::{self, Document};
use kuorum_schema::{Schema, Value};

use crate::transform::KeyTag;
use crate::value::{self, ValueError};
pub use message::Message;
use message::{CachedMessage, MessageLengths};
pub use selectable::Field;
use selectable::SelectableAttributes;

/// An immutable object version. Kept compact: a front-end holds one for every object of the cluster.
pub struct Object {
    /// The JSON and a newline. The unparsed parts of a [`Value`] refer to it.
    json_line: Arc<Document>,
    /// In one allocation: the key, the labels, the fields.
    text: Box<str>,
    labels_start: u32,
    /// Each field is its length in decimal, a colon and its value, in the order of the resource's fields.
    fields_start: u32,
    /// Length of the namespace in the key; 0 for cluster-scoped objects.
    namespace_len: u16,
    /// Whether `metadata.deletionTimestamp` is set.
    deleting: bool,
    /// Whether there are `metadata.ownerReferences`.
    owned: bool,
    /// The encryption key of the stored value, or 0 for plaintext.
    key_tag: KeyTag,
    /// Where `"resourceVersion":"…",` begins in the JSON.
    revision_offset: u32,
    revision: u64,
    create_revision: u64,
    message_lengths: MessageLengths,
    encodings: OnceLock<Box<Encodings>>,
}

/// Alternative encodings, computed on first use.
#[derive(Default)]
struct Encodings {
    message: OnceLock<CachedMessage>,
    variants: Mutex<Vec<Variant>>,
}

/// The object's JSON in another representation, keyed by the value that defines that representation.
type Variant = (Weak<dyn Send + Sync>, Bytes);

impl Object {
    /// Decodes a stored value. `key` is the store key without the resource's prefix.
    pub(crate) fn decode(
        key: &str,
        stored: &[u8],
        create_revision: u64,
        revision: u64,
        fields: &[Field],
    ) -> Result<Self, ValueError> {
        let (offset, json) = value::unpack(stored)?;
        let json = str::from_utf8(json).map_err(|_| ValueError::Encoding)?;
        let (head, tail) = json.split_at_checked(offset as usize).ok_or(ValueError::Encoding)?;
        let json_line = Document::new([head, &value::revision_member(revision), tail, "\n"].concat());
        let SelectableAttributes { deleting, owned, labels, fields: values } =
            SelectableAttributes::read(&json_line, fields);
        let mut fields = String::new();
        for value in &values {
            fields.extend([itoa::Buffer::new().format(value.len()), ":", value]);
        }
        Ok(Object {
            json_line,
            text: [key, &labels, &fields].concat().into(),
            labels_start: key.len() as u32,
            fields_start: (key.len() + labels.len()) as u32,
            namespace_len: key.find('/').unwrap_or(0) as u16,
            deleting,
            owned,
            key_tag: 0,
            revision_offset: offset,
            revision,
            create_revision,
            message_lengths: MessageLengths::default(),
            encodings: OnceLock::new(),
        })
    }

    pub(crate) fn with_key_tag(self, key_tag: KeyTag) -> Self {
        Object { key_tag, ..self }
    }

    /// Returns the tag of the key that encrypted the stored value.
    pub(crate) fn key_tag(&self) -> KeyTag {
        self.key_tag
    }

    /// Returns a copy with another resourceVersion, as needed for a DELETED event.
    pub(crate) fn at_revision(&self, revision: u64) -> Self {
        let (head, rest) = self.json_line.text().split_at(self.revision_offset as usize);
        let tail = &rest[value::revision_member(self.revision).len()..];
        let json_line = Document::new([head, &value::revision_member(revision), tail].concat());
        let (message_lengths, encodings) = Default::default();
        Object { json_line, text: self.text.clone(), revision, message_lengths, encodings, ..*self }
    }

    /// `<namespace>/<name>`, or `<name>` for cluster-scoped objects: the order of lists.
    pub fn key(&self) -> &str {
        &self.text[..self.labels_start as usize]
    }

    /// Empty for cluster-scoped objects.
    pub fn namespace(&self) -> &str {
        &self.key()[..usize::from(self.namespace_len)]
    }

    pub fn name(&self) -> &str {
        match self.namespace_len {
            0 => self.key(),
            len => &self.key()[usize::from(len) + 1..],
        }
    }

    /// The store's revision at which this version was written: its resourceVersion.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn create_revision(&self) -> u64 {
        self.create_revision
    }

    /// The object in its storage version, resourceVersion included.
    pub fn json(&self) -> &[u8] {
        let line = self.json_line.text().as_bytes();
        &line[..line.len() - 1]
    }

    /// The JSON of `metadata`.
    pub fn metadata_json(&self) -> &str {
        self.json_line.member("metadata").unwrap_or("{}")
    }

    /// Returns the object as clients see it. Only the parts that are read get parsed, and each of them keeps the JSON
    /// in memory.
    pub fn value(&self) -> Value {
        stored::parse(&self.json_line).unwrap_or_default()
    }

    /// Like [`Object::value`], but decodes the object as a request body of type `schema`, without zero values.
    pub fn decoded(&self, schema: &Arc<Schema>) -> Result<Value, DecodeError> {
        stored::decode(&self.json_line, schema)
    }

    /// Returns [`Object::json`] without copying.
    pub fn shared_json(&self) -> Bytes {
        self.json_line().slice(..self.json().len())
    }

    /// Returns [`Object::json`] and a newline without copying, for the body of a GET response.
    pub fn json_line(&self) -> Bytes {
        Bytes::from_owner(JsonLine(self.json_line.clone()))
    }

    /// Returns the JSON that [`Object::cache_variant`] stored for `form`.
    pub fn variant<T>(&self, form: &Arc<T>) -> Option<Bytes> {
        let variants = self.encodings.get()?.variants.lock();
        variants
            .iter()
            .find(|(cached_form, _)| std::ptr::addr_eq(cached_form.as_ptr(), Arc::as_ptr(form)))
            .map(|(_, json)| json.clone())
    }

    /// Caches JSON that was expensive to produce, for as long as both this object version and `form` exist.
    pub fn cache_variant<T: Send + Sync + 'static>(&self, form: &Arc<T>, json: Bytes) {
        let mut variants = self.encodings.get_or_init(Box::default).variants.lock();
        variants.retain(|(cached_form, _)| {
            cached_form.strong_count() > 0 && !std::ptr::addr_eq(cached_form.as_ptr(), Arc::as_ptr(form))
        });
        variants.push((Arc::<T>::downgrade(form), json));
    }

    /// The stored value of this object ([`value::pack`]), for writing it again unchanged.
    pub fn stored(&self) -> Bytes {
        value::unsplice(self.json(), self.revision_offset, self.revision)
    }

    pub fn labels(&self) -> Labels<'_> {
        Labels(&self.text[self.labels_start as usize..self.fields_start as usize])
    }

    /// The value of the resource's `index`-th field; empty where unset.
    pub fn field(&self, index: usize) -> &str {
        let mut rest = &self.text[self.fields_start as usize..];
        let mut values = std::iter::from_fn(|| {
            let colon = rest.bytes().position(|byte| byte == b':')?;
            let (value, tail) = rest[colon + 1..].split_at_checked(rest[..colon].parse().ok()?)?;
            rest = tail;
            Some(value)
        });
        values.nth(index).unwrap_or_default()
    }

    /// Whether `metadata.deletionTimestamp` is set.
    pub fn deleting(&self) -> bool {
        self.deleting
    }

    /// Whether other objects own this one: `metadata.ownerReferences`.
    pub fn owned(&self) -> bool {
        self.owned
    }

    /// Returns the approximate memory size of this version, in bytes. Its protobuf message has a separate budget.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.text.len() + self.json_line.memory_bytes()
    }
}

struct JsonLine(Arc<Document>);

impl AsRef<[u8]> for JsonLine {
    fn as_ref(&self) -> &[u8] {
        self.0.text().as_bytes()
    }
}

impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.key(), self.revision)
    }
}

/// The labels of an object: one block of text, `key NUL value NUL …`, in the object's order.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Labels<'a>(&'a str);

impl<'a> Labels<'a> {
    /// The value of a label.
    pub fn get(self, key: &str) -> Option<&'a str> {
        self.iter().find(|(candidate, _)| *candidate == key).map(|(_, value)| value)
    }

    pub fn iter(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let mut parts = self.0.split_terminator('\0');
        std::iter::from_fn(move || Some((parts.next()?, parts.next()?)))
    }
}

impl fmt::Debug for Labels<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(key: &str, json: &str, fields: &[Field]) -> Object {
        Object::decode(key, &value::pack(json.as_bytes(), 13), 3, 7, fields).unwrap()
    }

    #[test]
    fn object_exposes_labels_and_fields() {
        let node = Field::new("spec.nodeName", |o| o["spec"]["nodeName"].as_str().unwrap_or("").to_owned());
        let json = r#"{"metadata":{"labels":{"app":"web","tier":"\u0061"},"name":"a"},"spec":{"containers":[{"ports":[1,{}]}],"nodeName":"n1"}}"#;
        let object = object("default/a", json, &[node]);
        assert_eq!((object.namespace(), object.name(), object.revision()), ("default", "a", 7));
        assert_eq!(object.labels().iter().collect::<Vec<_>>(), [("app", "web"), ("tier", "a")]);
        assert_eq!(object.labels().get("tier"), Some("a"));
        assert_eq!(object.labels().get("ti"), None);
        assert_eq!(object.field(0), "n1", "arrays do not affect fields");
        assert_eq!(object.field(1), "");
        assert!(!object.deleting() && !object.owned());
    }

    #[test]
    fn deletion_timestamp_and_null_labels_are_read() {
        let object = object(
            "a",
            r#"{"metadata":{"deletionTimestamp":"2026-01-01T00:00:00Z","labels":null,"ownerReferences":[{}]}}"#,
            &[],
        );
        assert!(object.deleting() && object.owned());
        assert_eq!((object.namespace(), object.name()), ("", "a"));
        assert_eq!(object.labels().iter().count(), 0);
    }

    #[test]
    fn another_revision_changes_only_the_resource_version() {
        let object = object("a", r#"{"metadata":{"name":"a"}}"#, &[]);
        assert_eq!(object.json(), &br#"{"metadata":{"resourceVersion":"7","name":"a"}}"#[..]);
        let later = object.at_revision(1234);
        assert_eq!(later.json(), &br#"{"metadata":{"resourceVersion":"1234","name":"a"}}"#[..]);
        assert_eq!(later.stored(), object.stored());
    }

    #[test]
    fn invalid_json_is_cached_with_empty_fields() {
        let object = object("a", "{not json at all", &[Field::new("x", |_| "y".into())]);
        assert_eq!(object.field(0), "");
    }

    #[test]
    fn fields_may_hold_any_text() {
        let values = ["", "3:a", "\0é", "10.0.0.1:80, fd00::1"];
        let object = object("a", r#"{"metadata":{}}"#, &values.map(|value| Field::new("x", move |_| value.into())));
        let later = Arc::new(object.at_revision(1234));
        assert_eq!([0, 1, 2, 3].map(|index| later.field(index)), values);
        assert_eq!(later.json_line(), [&later.shared_json(), &b"\n"[..]].concat());
    }

    #[test]
    fn non_utf8_value_is_rejected() {
        for (json, offset) in [(&b"{\xff}"[..], 1), ("{é}".as_bytes(), 2)] {
            assert_eq!(Object::decode("a", &value::pack(json, offset), 1, 1, &[]).unwrap_err(), ValueError::Encoding);
        }
    }
}
