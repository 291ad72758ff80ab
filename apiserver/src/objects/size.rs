//! The size at which objects stop. The store would take larger ones, but a client must be able to send back what it has
//! read, and expects the limits of the real server: what etcd takes in one request, and what its client sends.

use kuorum_cache::Object;
use kuorum_schema::fields::take_managed;
use kuorum_schema::protobuf;
use serde_json::Value;

use super::{Encoded, Objects};
use crate::status::ApiError;

/// etcd's `--max-request-bytes`.
const REQUEST_BYTES_MAX: usize = 3 * 1024 * 1024 / 2;
/// The largest message that etcd's client sends.
const MESSAGE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// What a request has besides the object and its key (which is there three times): lengths, a revision, an id.
const FRAME_BYTES: usize = 64;

/// The store's limit on a value, less room for what a delete and encryption add. Objects are stored as JSON, in which
/// an escaped character has six bytes.
const JSON_BYTES_MAX: usize = 6 * 1024 * 1024 - 4096;

const _: () = assert!(REQUEST_BYTES_MAX < MESSAGE_BYTES_MAX);

impl Objects<'_> {
    /// Refuses an object that is too large. Its owners may be what is too much: they are forgotten first, unless the
    /// request is about them (`keep_owners`).
    ///
    /// An object that is no larger than `old` always fits: a delete can mark an object beyond the limit, and its
    /// finalizers must still be removable.
    pub async fn fit(
        &self,
        object: &mut Value,
        encoded: &mut Encoded,
        old: Option<&Object>,
        keep_owners: bool,
    ) -> Result<(), ApiError> {
        let Err(refusal) = self.check_size(encoded) else { return Ok(()) };
        if old.is_some_and(|old| encoded.packed().len() <= old.stored().len()) {
            return Ok(());
        }
        if keep_owners || take_managed(object).is_none() {
            return Err(refusal);
        }
        *encoded = self.encode(object).await?;
        self.check_size(encoded)
    }

    fn check_size(&self, encoded: &Encoded) -> Result<(), ApiError> {
        let json = encoded.json();
        // No object is larger in protobuf than in JSON.
        if json.len() + FRAME_BYTES <= REQUEST_BYTES_MAX / 2 {
            return Ok(());
        }
        let key = self.etcd_key().len();
        let bytes = if self.stored.is_of_extension_server() { json.len() } else { self.protobuf_bytes(json) }
            + 3 * key
            + FRAME_BYTES;
        if bytes > MESSAGE_BYTES_MAX {
            return Err(ApiError::plain_500(format!(
                "rpc error: code = ResourceExhausted desc = trying to send message larger than max ({bytes} vs. {MESSAGE_BYTES_MAX})"
            )));
        }
        if bytes > REQUEST_BYTES_MAX {
            return Err(ApiError::plain_500("etcdserver: request is too large"));
        }
        if json.len() > JSON_BYTES_MAX {
            return Err(ApiError::too_large(format!("the object exceeds the limit of {JSON_BYTES_MAX} bytes as JSON")));
        }
        Ok(())
    }

    /// How large the object is as the real server stores it.
    fn protobuf_bytes(&self, json: &[u8]) -> usize {
        let mut message = Vec::with_capacity(json.len());
        if let Ok(object) = serde_json::from_slice::<Value>(json) {
            protobuf::encode(&object, &self.stored.schema, &mut message);
        }
        message.len()
    }
}
