//! Turns the stored values of a resource into objects.

use std::sync::Arc;

use bytes::Bytes;
use kuorum_proto::v1;
use tokio::time::Instant;

use super::Resource;
use crate::error::StoreError;
use crate::memory::OBJECT_OVERHEAD_BYTES;
use crate::object::{Object, cached_bytes};
use crate::transform::{ENCRYPTED_PREFIX, KeyTag, TransformerError, Unreadable};

/// The result of decoding a stored value.
pub(crate) enum DecodedValue {
    Object(Arc<Object>),
    /// Boxed, because a load holds a value for each object.
    Unreadable(Box<Unreadable>),
    /// The key does not name an object of this resource.
    Foreign,
}

impl DecodedValue {
    /// Returns about how much memory the value takes in addition to the cache.
    pub fn unshared_bytes(&self) -> usize {
        match self {
            DecodedValue::Object(object) if Arc::strong_count(object) > 1 => 0,
            DecodedValue::Object(object) => cached_bytes([object].into_iter()),
            DecodedValue::Unreadable(value) => value.stored.as_ref().map_or(0, Bytes::len) + OBJECT_OVERHEAD_BYTES,
            DecodedValue::Foreign => 0,
        }
    }
}

impl Resource {
    /// Returns the value of an event, with its protobuf message if that is wanted. A delete has none.
    pub(crate) fn decode_new_value(&self, event: &v1::Event) -> Option<DecodedValue> {
        if event.kind() == v1::event::Kind::Delete {
            return None;
        }

        let value = self.decode_value(&event.key, &event.value, event.create_revision, event.revision);
        if let DecodedValue::Object(object) = &value
            && let Some(schema) = self.shared.eager_schema.get()
            && object.is_encoded_eagerly()
            && !self.drops_bodies()
        {
            let previous = self.view().ok().and_then(|view| view.peek_key(object.key()));
            object.message_after(previous.as_deref().filter(|previous| previous.has_body()), schema);
        }
        Some(value)
    }

    /// Decrypts and decodes a stored value.
    pub(crate) fn decode_value(&self, key: &[u8], value: &Bytes, created: u64, modified: u64) -> DecodedValue {
        let spec = &self.shared.spec;
        let Some(name) = self.relative_key(key).filter(|name| name.contains('/') == spec.namespaced) else {
            tracing::error!(key = %String::from_utf8_lossy(key), "store key does not name an object; ignoring it");
            return DecodedValue::Foreign;
        };

        let reason = match self.decode(name, key, value, created, modified) {
            Ok(object) => return DecodedValue::Object(object),
            Err(error) => error.to_string(),
        };
        tracing::error!(
            key = name,
            prefix = spec.prefix,
            reason,
            "stored value is unreadable; requests for it fail until it is repaired or deleted"
        );

        // The value is a slice of a larger message, which a clone would keep in memory.
        let stored = (!self.drops_bodies()).then(|| Bytes::copy_from_slice(value));
        DecodedValue::Unreadable(Box::new(Unreadable {
            key: name.into(),
            revision: modified,
            reason,
            since: Instant::now(),
            create_revision: created,
            stored,
        }))
    }

    /// `name` is `key` without the resource's prefix.
    pub(crate) fn decode(
        &self,
        name: &str,
        key: &[u8],
        value: &Bytes,
        created: u64,
        modified: u64,
    ) -> Result<Arc<Object>, TransformerError> {
        let (plaintext, key_tag) = self.decrypt(key, value)?;
        let object = Object::decode(name, &plaintext, created, modified, &self.spec().fields)?;
        Ok(Arc::new(object.with_key_tag(key_tag)))
    }

    /// Decrypts a stored value, returning its plaintext and key tag.
    fn decrypt(&self, key: &[u8], stored: &Bytes) -> Result<(Bytes, KeyTag), TransformerError> {
        let context = self.shared.context.upgrade();
        let Some(transformer) = context.as_ref().and_then(|context| context.transformer.get()) else {
            if stored.starts_with(ENCRYPTED_PREFIX) {
                return Err("identity transformer tried to read encrypted data".into());
            }
            return Ok((stored.clone(), 0));
        };

        let (plaintext, key_tag) = transformer.decrypt(&self.spec().prefix, key, stored)?;
        Ok((plaintext.map_or_else(|| stored.clone(), Bytes::from), key_tag))
    }

    /// Like [`Resource::decode_value`], for an uncached version. An unreadable value is an error.
    pub(crate) fn decode_uncached(
        &self,
        key: &[u8],
        value: &Bytes,
        created: u64,
        modified: u64,
    ) -> Result<Option<Arc<Object>>, StoreError> {
        match self.decode_value(key, value, created, modified) {
            DecodedValue::Object(object) => Ok(Some(object)),
            DecodedValue::Unreadable(unreadable) => Err(unreadable.error(&self.shared.spec.prefix)),
            DecodedValue::Foreign => Ok(None),
        }
    }

    /// Like [`Resource::decode_uncached`], but a version that is still current is shared with the cache.
    pub(crate) fn decode_past(
        &self,
        key: &[u8],
        value: &Bytes,
        created: u64,
        modified: u64,
    ) -> Result<Option<Arc<Object>>, StoreError> {
        match self.relative_key(key).and_then(|key| self.view().ok()?.get_key(key)) {
            Some(current) if current.revision() == modified => Ok(Some(current)),
            _ => self.decode_uncached(key, value, created, modified),
        }
    }

    /// Like [`Resource::kept_part`], but returns the cache's own copy if it has one.
    pub(crate) fn share_if_unchanged(&self, object: Arc<Object>) -> Arc<Object> {
        let kept = self.kept_part(object);
        let cached = self.view().ok().and_then(|view| view.peek_key(kept.key()));
        cached.filter(|cached| cached.is_copy_of(&kept)).unwrap_or(kept)
    }

    /// Returns as much of an object as the resource keeps in memory.
    pub(crate) fn kept_part(&self, object: Arc<Object>) -> Arc<Object> {
        if self.drops_bodies() && object.has_body() {
            Arc::new(object.without_body())
        } else {
            object
        }
    }
}
