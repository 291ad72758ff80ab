//! Extracts the labels and fields that selectors use from an object's JSON.

use std::borrow::Cow;
use std::num::NonZero;
use std::sync::Arc;

use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::codec::stored;
use kuorum_schema::selector::shard;
use xxhash_rust::xxh3::xxh3_64;

/// A field that selectors may name, besides `metadata.name` and `metadata.namespace`.
#[derive(Clone)]
pub struct Field {
    /// The field path used in selectors, such as `spec.nodeName`.
    pub name: Cow<'static, str>,
    read: Arc<dyn Fn(&Value) -> String + Send + Sync>,
}

impl Field {
    /// Creates a field. `read` returns the field's text, or an empty string if unset.
    pub fn new(name: impl Into<Cow<'static, str>>, read: impl Fn(&Value) -> String + Send + Sync + 'static) -> Self {
        Field { name: name.into(), read: Arc::new(read) }
    }

    pub(crate) fn value(&self, object: &Value) -> String {
        (self.read)(object)
    }
}

/// Appends a label, unless it contains NUL. Such a label is invalid and cannot be selected, and would corrupt the
/// NUL-separated text.
fn push_label(text: &mut String, key: &str, value: &str) {
    if key.contains('\0') || value.contains('\0') {
        return;
    }
    text.push_str(key);
    text.push('\0');
    text.push_str(value);
    text.push('\0');
}

/// The selectable attributes of an object.
#[derive(Default)]
pub struct SelectableAttributes {
    pub uid_hash: u64,
    pub deleting: bool,
    /// A hash of the owner references, if there are any.
    pub owners: Option<NonZero<u64>>,
    /// The text of [`Labels`](super::Labels).
    pub labels: String,
    pub fields: Vec<String>,
}

impl SelectableAttributes {
    /// Extracts the attributes. Stored values were validated, so invalid JSON simply yields empty attributes.
    pub fn read(json: &Arc<stored::Document>, fields: &[Field]) -> Self {
        let Ok(object) = stored::parse(json) else {
            return SelectableAttributes::default();
        };

        let metadata = PartialObjectMetadata::of(&object).metadata();
        let mut labels = String::new();
        for (key, value) in metadata.labels().iter() {
            push_label(&mut labels, key, value);
        }

        let owners = metadata.owner_references();
        SelectableAttributes {
            uid_hash: shard::hash(metadata.uid()),
            deleting: metadata.deletion_timestamp().is_some(),
            owners: (!owners.is_empty()).then(|| NonZero::<u64>::MIN | xxh3_64(owners.raw().to_string().as_bytes())),
            labels,
            fields: fields.iter().map(|field| field.value(&object)).collect(),
        }
    }
}
