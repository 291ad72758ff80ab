//! What stays in memory of an object whose body is evicted: its key, revision, size, labels and selectable fields, and
//! the metadata that decides about its deletion.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU32;

use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::value::Name;
use kuorum_schema::{Value, codec, json};

use super::json::JsonLine;
use super::message::MessageLengths;
use super::{LabelSummary, Object};

const KEPT_METADATA: [Name; 5] = [
    ObjectMeta::UID,
    ObjectMeta::DELETION_TIMESTAMP,
    ObjectMeta::DELETION_GRACE_PERIOD_SECONDS,
    ObjectMeta::OWNER_REFERENCES,
    ObjectMeta::FINALIZERS,
];

/// The [`KEPT_METADATA`] as JSON.
#[derive(Clone, PartialEq)]
pub(super) struct Remainder(Box<str>);

impl Remainder {
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.0.len()
    }
}

impl Object {
    /// Whether the JSON is in memory. Otherwise no method may be called that returns or encodes it, and
    /// [`Resource::load_bodies`](crate::Resource::load_bodies) returns the whole object.
    #[inline]
    pub fn has_body(&self) -> bool {
        !matches!(self.json_line, JsonLine::Evicted(_))
    }

    /// Returns an object with only the metadata that is never evicted: the name, namespace, UID, resourceVersion, owner
    /// references, finalizers, and the time and grace period of the deletion.
    pub fn partial(&self) -> Value {
        let mut metadata = self.kept_metadata();

        let identity = ObjectMeta::of_mut(&mut metadata);
        identity.name_mut().set(self.name());
        identity.namespace_mut().set(self.namespace());
        identity.resource_version_mut().set(self.revision.to_string());

        json!({"metadata": metadata})
    }

    pub(crate) fn without_body(&self) -> Self {
        let remainder = Remainder(self.kept_metadata().to_string().as_str().into());
        self.with_json(JsonLine::Evicted(Box::new(remainder)))
    }

    /// Stands for a version of which only the key is known. See the module `uncached`.
    pub(crate) fn unknown(key: &str) -> Self {
        Object {
            json_line: JsonLine::Evicted(Box::new(Remainder("{}".into()))),
            // Not 0, because a snapshot tells by the evicted bytes that it lacks a body.
            json_len: 1,
            text: key.into(),
            labels_start: key.len() as u32,
            label_summary: LabelSummary::default(),
            uid_hash: 0,
            field_starts: Box::default(),
            namespace_len: key.find('/').unwrap_or(0) as u16,
            deleting: false,
            owners: None,
            key_tag: 0,
            revision_offset: 0,
            revision: 0,
            create_revision: 0,
            message_lengths: MessageLengths::default(),
            message: OnceLock::new(),
            variants: OnceLock::new(),
            unchanged_in: AtomicU32::new(0),
        }
    }

    pub(crate) fn is_unknown(&self) -> bool {
        self.revision == 0
    }

    /// Whether both versions are known to have the same labels, selectable fields and shards.
    pub(crate) fn is_selected_like(&self, other: &Object) -> bool {
        !self.is_unknown()
            && !other.is_unknown()
            && self.uid_hash == other.uid_hash
            && self.text == other.text
            && self.field_starts == other.field_starts
    }

    /// Returns the length of the JSON if it is evicted, and otherwise 0.
    pub fn evicted_bytes(&self) -> usize {
        if self.has_body() { 0 } else { self.json_len() }
    }

    fn kept_metadata(&self) -> Value {
        if let JsonLine::Evicted(remainder) = &self.json_line {
            return codec::parse(remainder.0.as_bytes()).or_report_bug();
        }

        let object = self.value();
        let metadata = &object["metadata"];
        let present = KEPT_METADATA.into_iter().filter(|name| !metadata[name.as_str()].is_null());
        Value::Object(present.map(|name| (name, metadata[name.as_str()].clone())).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::Field;
    use crate::value;

    #[test]
    fn selectors_and_controllers_see_the_same_without_the_body() {
        let json =
            r#"{"metadata":{"uid":"u","labels":{"a":"b"},"annotations":{"c":"d"},"finalizers":["f"]},"type":"t"}"#;
        let fields = [Field::new("type", |object| object["type"].as_str().unwrap().to_owned())];
        let whole = Object::decode("shop/cart", &value::pack(json.as_bytes(), 13), 3, 7, &fields).unwrap();
        let evicted = whole.without_body();

        assert!(whole.has_body() && !evicted.has_body());
        assert_eq!(evicted.evicted_bytes(), whole.json_len());

        let metadata =
            json!({"name": "cart", "namespace": "shop", "uid": "u", "resourceVersion": "7", "finalizers": ["f"]});
        for object in [whole, evicted] {
            assert_eq!(object.partial()["metadata"], metadata);
            assert_eq!(object.labels().get("a"), Some("b"));
            assert_eq!(object.field(0), "t");
        }
    }
}
