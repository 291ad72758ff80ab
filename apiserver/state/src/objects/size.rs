//! The object size limit. The store could hold larger objects, but clients must be able to write back what they read,
//! and they expect kube-apiserver's limits: etcd's request size and the etcd client's message size.

use kuorum_apiserver_http::status::ApiError;
use kuorum_cache::Object;
use kuorum_schema::Value;
use kuorum_schema::fields::take_managed_fields;
use kuorum_schema::protobuf;
use kuorum_schema::request::Limit;

use super::{EncodedObject, ObjectStorage};

/// The largest message that etcd's client sends.
const MESSAGE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Overhead of an etcd request besides the object and three copies of its key: lengths, a revision and an ID.
const FRAME_BYTES: usize = 64;

/// The store's value size limit, minus room for deletion metadata and encryption. Objects are stored as JSON, where an
/// escaped character takes six bytes.
const JSON_BYTES_MAX: usize = 6 * 1024 * 1024 - 4096;

impl ObjectStorage<'_> {
    /// Rejects an object that is too large. `managedFields` are dropped first to make it fit, unless
    /// `keep_managed_fields` is set.
    ///
    /// An object that is no larger than `old` always fits: a delete can push an object over the limit, and its
    /// finalizers must still be removable.
    pub async fn enforce_size_limit(
        &self,
        object: &mut Value,
        encoded: &mut EncodedObject,
        old: Option<&Object>,
        keep_managed_fields: bool,
    ) -> Result<(), ApiError> {
        let Err(error) = self.check_size(encoded) else { return Ok(()) };
        if old.is_some_and(|old| encoded.json.len() <= old.stored_json_len()) {
            return Ok(());
        }
        if keep_managed_fields || take_managed_fields(object).is_none() {
            return Err(error);
        }

        *encoded = self.encode(object).await?;
        self.check_size(encoded)
    }

    fn check_size(&self, encoded: &EncodedObject) -> Result<(), ApiError> {
        let json = encoded.json();
        let request_bytes_max = self.request.app.cache.request_bytes_max().min(MESSAGE_BYTES_MAX);
        // No object is larger in protobuf than in JSON.
        if json.len() + FRAME_BYTES <= request_bytes_max / 2 {
            return Ok(());
        }

        let object_bytes = if self.stored.is_served_by_extension_server() {
            json.len()
        } else {
            self.protobuf_bytes(json)
        };
        let bytes = object_bytes + 3 * self.etcd_key().len() + FRAME_BYTES;
        if bytes > MESSAGE_BYTES_MAX {
            return Err(ApiError::plain_500(format!(
                "rpc error: code = ResourceExhausted desc = trying to send message larger than max ({bytes} vs. {MESSAGE_BYTES_MAX})"
            )).caused_by(Limit::ObjectSize));
        }

        if bytes > request_bytes_max {
            return Err(ApiError::plain_500("etcdserver: request is too large").caused_by(Limit::ObjectSize));
        }
        if json.len() > JSON_BYTES_MAX {
            return Err(ApiError::too_large(format!("the object exceeds the limit of {JSON_BYTES_MAX} bytes as JSON")));
        }
        Ok(())
    }

    /// Returns the object's size in protobuf, which is how kube-apiserver stores it.
    fn protobuf_bytes(&self, json: &[u8]) -> usize {
        let mut message = Vec::with_capacity(json.len());
        if let Ok(object) = serde_json::from_slice::<Value>(json) {
            protobuf::encode(&object, &self.stored.schema, &mut message);
        }
        message.len()
    }
}
