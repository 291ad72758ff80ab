//! One version of a cached object, shared by all readers: its JSON and the values that selectors use.

mod budget;
mod delta;
mod estimate;
mod evicted;
mod json;
mod label_summary;
mod message;
mod piece;
mod selectable;
mod shape;
mod template;
mod variant;

use std::borrow::Cow;
use std::fmt;
use std::num::NonZero;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;

use kuorum_schema::codec::DecodeError;
use kuorum_schema::codec::stored::{self, Document};
use kuorum_schema::selector::shard::{self, Shard, ShardKey};
use kuorum_schema::{Schema, Value, bug, selector};

use crate::transform::KeyTag;
use crate::value::{self, ValueError};
pub(crate) use estimate::cached_bytes;
use json::JsonLine;
pub use label_summary::LabelSummary;
pub use message::Message;
pub(crate) use message::scale_message_budget;
use message::{CachedMessage, MessageLengths};
pub use piece::{Piece, RetainedSource, Source};
pub use selectable::Field;
use selectable::SelectableAttributes;
use variant::CachedVariant;
pub use variant::Variant;

/// An immutable object version. Kept compact: a front-end holds one for every object of the cluster.
pub struct Object {
    json_line: JsonLine,
    json_len: u32,
    /// In one allocation: the key, the labels, the fields.
    text: Box<str>,
    labels_start: u32,
    label_summary: LabelSummary,
    /// For shard selectors, which must not parse the JSON.
    uid_hash: u64,
    /// Where the value of each of the resource's fields begins in `text`.
    field_starts: Box<[u32]>,
    /// Length of the namespace in the key; 0 for cluster-scoped objects.
    namespace_len: u16,
    /// Whether `metadata.deletionTimestamp` is set.
    deleting: bool,
    /// A hash of `metadata.ownerReferences`, if there are any.
    owners: Option<NonZero<u64>>,
    /// The encryption key of the stored value, or 0 for plaintext.
    key_tag: KeyTag,
    /// Where `"resourceVersion":"…",` begins in the JSON.
    revision_offset: u32,
    revision: u64,
    create_revision: u64,
    message_lengths: MessageLengths,
    /// Not boxed, because a list would wait for one more cache miss per object.
    message: OnceLock<CachedMessage>,
    variants: OnceLock<Box<Mutex<Vec<CachedVariant>>>>,
    /// The last form in which the object turned out to be the same as stored, or 0.
    unchanged_in: AtomicU32,
}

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
        let (document, json_len) = json_line(head, revision, tail);
        let SelectableAttributes { uid_hash, deleting, owners, labels, fields: values } =
            SelectableAttributes::read(&document, fields);

        let values_len: usize = values.iter().map(String::len).sum();
        let mut text = String::with_capacity(key.len() + labels.len() + values_len);
        text.extend([key, &labels]);

        let mut field_starts = Vec::with_capacity(values.len());
        for value in &values {
            field_starts.push(text.len() as u32);
            text.push_str(value);
        }

        Ok(Object {
            json_line: JsonLine::sharing(document, create_revision),
            json_len,
            text: text.into(),
            labels_start: key.len() as u32,
            label_summary: Labels(&labels).iter().collect(),
            uid_hash,
            field_starts: field_starts.into(),
            namespace_len: key.find('/').unwrap_or(0) as u16,
            deleting,
            owners,
            key_tag: 0,
            revision_offset: offset,
            revision,
            create_revision,
            message_lengths: MessageLengths::default(),
            message: OnceLock::new(),
            variants: OnceLock::new(),
            unchanged_in: AtomicU32::new(0),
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
        let original = self.document();
        let (head, rest) = original.text()[..self.json_len()].split_at(self.revision_offset as usize);
        let tail = &rest[value::revision_member(self.revision).len()..];
        let (document, json_len) = json_line(head, revision, tail);
        Object {
            json_len,
            revision,
            ..self.with_json(JsonLine::Whole(document))
        }
    }

    /// Returns a copy in new allocations, and without the encodings of this one.
    pub(crate) fn reallocated(&self) -> Self {
        self.with_json(self.json_line.reallocated())
    }

    /// Returns a copy with other JSON, and without the encodings of this one.
    fn with_json(&self, json_line: JsonLine) -> Self {
        Object {
            json_line,
            text: self.text.clone(),
            field_starts: self.field_starts.clone(),
            message_lengths: MessageLengths::default(),
            message: OnceLock::new(),
            variants: OnceLock::new(),
            unchanged_in: AtomicU32::new(0),
            ..*self
        }
    }

    /// Whether either can take the place of the other. Equal revisions alone may be those of different histories.
    pub(crate) fn is_copy_of(&self, other: &Object) -> bool {
        let has_same_json = || match (&self.json_line, &other.json_line) {
            (JsonLine::Evicted(own), JsonLine::Evicted(others)) => own == others,
            _ => self.has_body() && other.has_body() && self.json_starts_with(&other.json()),
        };
        self.revision == other.revision
            && self.create_revision == other.create_revision
            && self.key_tag == other.key_tag
            && self.json_len == other.json_len
            && self.is_selected_like(other)
            && has_same_json()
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

    /// The object in its storage version, resourceVersion included. For most Pods, this is a copy.
    pub fn json(&self) -> Cow<'_, [u8]> {
        self.json_line.bytes(self.json_len())
    }

    /// Returns [`Object::json`] and a newline, for a reader that needs several of its parts.
    pub fn document(&self) -> Cow<'_, Arc<Document>> {
        self.json_line.document()
    }

    /// Calls `visit` with the pieces of [`Object::json`], without its first `skip` bytes.
    #[inline]
    pub fn for_each_json_piece<'o>(&'o self, skip: usize, visit: impl FnMut(Piece<'o>)) {
        self.json_line.for_each_piece(skip.min(self.json_len())..self.json_len(), visit);
    }

    /// Appends [`Object::json`].
    pub fn write_json(&self, out: &mut Vec<u8>) {
        out.reserve(self.json_len());
        self.for_each_json_piece(0, |piece| out.extend_from_slice(piece.bytes));
    }

    /// Returns whether [`Object::json`] begins with `prefix`.
    pub fn json_starts_with(&self, prefix: &[u8]) -> bool {
        self.json_matches_at(0, prefix)
    }

    /// Returns whether [`Object::json`] has the `expected` bytes at `offset`.
    pub fn json_matches_at(&self, offset: usize, expected: &[u8]) -> bool {
        let compared = offset..offset + expected.len();
        if compared.end > self.json_len() {
            return false;
        }

        let mut rest = Some(expected);
        self.json_line
            .for_each_piece(compared, |piece| rest = rest.and_then(|rest| rest.strip_prefix(piece.bytes)));
        rest.is_some_and(<[u8]>::is_empty)
    }

    /// The length of [`Object::json`].
    #[inline]
    pub fn json_len(&self) -> usize {
        self.json_len as usize
    }

    /// Returns the object as clients see it. Only the parts that are read get parsed, and each of them keeps the JSON
    /// in memory.
    pub fn value(&self) -> Value {
        stored::parse(&self.document()).unwrap_or_else(|_| {
            bug::report(self.key());
            Value::Null
        })
    }

    /// Like [`Object::value`], but decodes the object as a request body of type `schema`, without zero values.
    pub fn decoded(&self, schema: &Arc<Schema>) -> Result<Value, DecodeError> {
        stored::decode(&self.document(), schema)
    }

    /// Returns [`Object::json`], without a copy if it is in one piece.
    pub fn shared_json(&self) -> Bytes {
        self.json_line().slice(..self.json_len())
    }

    /// Returns [`Object::shared_json`] and a newline, for the body of a GET response.
    pub fn json_line(&self) -> Bytes {
        match self.json_line.bytes(self.json_len() + 1) {
            Cow::Borrowed(_) => Bytes::from_owner(DocumentText(self.json_line.base().clone())),
            Cow::Owned(line) => line.into(),
        }
    }

    /// The stored value of this object ([`value::pack`]), for writing it again unchanged.
    pub fn stored(&self) -> Bytes {
        value::unsplice(&self.json(), self.revision_offset, self.revision)
    }

    /// The length of the JSON in [`Object::stored`].
    pub fn stored_json_len(&self) -> usize {
        self.json_len() - value::revision_member(self.revision).len()
    }

    pub fn labels(&self) -> Labels<'_> {
        Labels(&self.text[self.labels_start as usize..self.field_start(0)])
    }

    #[inline]
    pub fn label_summary(&self) -> LabelSummary {
        self.label_summary
    }

    #[inline]
    pub fn is_in(&self, shard: &Shard) -> bool {
        shard.contains(self.shard_hash(shard.key()))
    }

    #[inline]
    pub(crate) fn shard_hash(&self, key: ShardKey) -> u64 {
        match key {
            ShardKey::Uid => self.uid_hash,
            ShardKey::Namespace => shard::hash(self.namespace()),
        }
    }

    /// The value of the resource's `index`-th field; empty where unset.
    pub fn field(&self, index: usize) -> &str {
        &self.text[self.field_start(index)..self.field_start(index + 1)]
    }

    fn field_start(&self, index: usize) -> usize {
        self.field_starts.get(index).map_or(self.text.len(), |start| *start as usize)
    }

    /// Whether `metadata.deletionTimestamp` is set.
    pub fn deleting(&self) -> bool {
        self.deleting
    }

    /// Whether other objects own this one: `metadata.ownerReferences`.
    pub fn owned(&self) -> bool {
        self.owners.is_some()
    }

    /// Whether both versions have the same owner references. Neither is parsed for that.
    pub fn is_owned_like(&self, other: &Object) -> bool {
        self.owners == other.owners
    }

    /// Returns the size of the text that is in memory, without what a replica shares with its template.
    pub(crate) fn own_bytes(&self) -> usize {
        self.text.len() + self.json_line.own_bytes()
    }

    /// Returns the approximate memory size of this version, in bytes. Its protobuf message has a separate budget.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.text.len() + size_of_val(&*self.field_starts) + self.json_line.memory_bytes()
    }
}

/// Limits the protobuf messages of all cached objects in this process to `bytes`, and their variants to half of that.
pub fn limit_encodings(bytes: usize) {
    message::BUDGET.cap(bytes);
    variant::BUDGET.cap(bytes / 2);
}

/// Joins the parts of a stored value around a resourceVersion. Also returns the length without the newline.
fn json_line(head: &str, revision: u64, tail: &str) -> (Arc<Document>, u32) {
    let revision = value::revision_member(revision);
    let json_len = head.len() + revision.len() + tail.len();
    let document = Document::new([head, &revision, tail, "\n"].concat());
    (document, json_len as u32)
}

struct DocumentText(Arc<Document>);

impl AsRef<[u8]> for DocumentText {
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

impl selector::Labels for Labels<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        Labels::get(*self, key)
    }

    fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.iter()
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
    fn any_difference_in_the_owner_references_is_noticed() {
        let owned_by = |name: &str, owners: &str| {
            object("a", &format!(r#"{{"metadata":{{"name":"{name}","ownerReferences":[{owners}]}}}}"#), &[])
        };
        let owners = ["", r#"{"uid":"1"}"#, r#"{"uid":"2"}"#, r#"{"uid":"1","controller":true}"#, r#"{"uid":"1"},{}"#];
        for (before, after) in owners.into_iter().flat_map(|before| owners.map(|after| (before, after))) {
            assert_eq!(owned_by("x", before).is_owned_like(&owned_by("y", after)), before == after, "{before} {after}");
        }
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
        assert_eq!(later.stored_json_len(), r#"{"metadata":{"name":"a"}}"#.len());
    }

    #[test]
    fn a_replica_has_its_own_json_in_every_form() {
        // As in a custom resource, the managed fields precede the resourceVersion.
        let head = format!(r#"{{"metadata":{{"managedFields":[{{"fieldsV1":{{"f:{}":{{}}}}}}],"#, "k".repeat(3000));
        let stored = |uid: &str| value::pack(format!(r#"{head}"uid":"{uid}"}}}}"#).as_bytes(), head.len() as u32);
        let _template = Object::decode("a", &stored("é"), 1, 1, &[]).unwrap();
        let object = Object::decode("b", &stored("è"), 3, 7, &[]).unwrap();
        assert!(object.json_line.shared_template().is_some());

        let json = format!(r#"{head}"resourceVersion":"7","uid":"è"}}}}"#);
        assert_eq!((&*object.json(), object.json_len()), (json.as_bytes(), json.len()));
        assert_eq!((object.json_line(), object.stored()), (format!("{json}\n").into(), stored("è")));
        assert_eq!(object.value()["metadata"]["uid"], "è");
        assert_eq!(object.at_revision(10).json(), json.replace('7', "10").as_bytes());

        for at in [0, 10, 100, json.len()] {
            let mut joined = Vec::new();
            object.for_each_json_piece(at, |piece| joined.extend_from_slice(piece.bytes));
            assert_eq!(joined, json.as_bytes()[at..]);
            assert!(object.json_starts_with(&json.as_bytes()[..at]));
            assert!(!object.json_starts_with(format!("{}\n", &json[..at]).as_bytes()));
        }
    }

    #[test]
    fn a_copy_has_the_same_contents_and_not_only_the_same_revision() {
        let with_uid = |uid: &str| object("a", &format!(r#"{{"metadata":{{"uid":"{uid}"}}}}"#), &[]);
        let original = with_uid("1");
        assert!(!original.is_copy_of(&original.without_body()));

        for (other, expected) in [
            (with_uid("1"), true),
            (with_uid("2"), false),
            (with_uid("1").at_revision(8), false),
            (with_uid("1").with_key_tag(1), false),
        ] {
            assert_eq!(original.is_copy_of(&other), expected);
            assert_eq!(original.without_body().is_copy_of(&other.without_body()), expected);
        }
    }

    #[test]
    fn invalid_json_is_cached_with_empty_fields() {
        let object = object("a", "{not json at all", &[Field::new("x", |_| "y".into())]);
        assert_eq!(object.field(0), "");
    }

    #[test]
    fn fields_may_hold_any_text() {
        let values = ["", "3:a", "\0é", "10.0.0.1:80, fd00::1"];
        let object =
            object("a", r#"{"metadata":{"name":"a"}}"#, &values.map(|value| Field::new("x", move |_| value.into())));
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
