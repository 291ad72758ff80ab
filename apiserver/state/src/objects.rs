//! Access to stored objects: decoding, encoding for storage, and the mapping of store errors.

pub mod charge;
pub mod conditions;
pub mod decode;
pub mod epoch;
mod growth;
mod guard_inputs;
pub mod identity;
pub mod managed_fields;
pub mod retry;
mod size;
pub mod transaction;
pub mod version;

use std::sync::Arc;

use bytes::Bytes;
use kuorum_apiserver_http::status::ApiError;
use kuorum_cache::{Object, Resource, StoreError, Txn, value};
use kuorum_diagnostics::steps::Step;
use kuorum_kinds::hooks::Written;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta_mut;
use kuorum_schema::Value;
use kuorum_schema::codec;

use crate::app::App;
use crate::context::{Request, ResourceRequest};
use crate::conversion;
use crate::response::served_json::lacks_defaults;

/// The storage of a request's kind.
pub struct ObjectStorage<'a> {
    pub request: &'a ResourceRequest<'a>,
    /// It may not be loaded yet, or not be cached.
    resource: Resource,
    /// The kind in its storage version, which may be the requested version.
    pub stored: Arc<Kind>,
}

/// One stored object, decoded into the served version.
pub struct CurrentObject {
    pub object: Arc<Object>,
    /// Omits the zero values that Go serializes; see [`ObjectStorage::as_serialized`].
    pub value: Value,
}

/// An object ready to be written.
pub struct EncodedObject {
    /// The JSON in the storage version, without `resourceVersion`.
    json: Vec<u8>,
    offset: u32,
}

impl EncodedObject {
    pub fn json(&self) -> &[u8] {
        &self.json
    }

    pub fn pack(&self) -> Bytes {
        value::pack(&self.json, self.offset)
    }

    /// Whether `object` has this stored value.
    pub fn equals(&self, object: &Object) -> bool {
        self.json.len() == object.stored_json_len() && self.pack() == object.stored()
    }
}

fn unreadable(object: &Object, reason: &dyn std::fmt::Display) -> ApiError {
    ApiError::internal(format!("stored object {} cannot be read: {reason}", object.key()))
}

impl<'a> ObjectStorage<'a> {
    pub fn new(request: &'a ResourceRequest<'a>) -> Result<Self, ApiError> {
        let served = request.app.kinds.load();
        let stored = served.registry.storage_of(request.kind).clone();
        Ok(ObjectStorage {
            request,
            resource: request.app.resource(request.kind)?,
            stored,
        })
    }

    /// Returns the same storage for a copy of the request.
    pub fn for_copy<'c>(&self, request: &'c ResourceRequest<'c>) -> ObjectStorage<'c> {
        ObjectStorage {
            request,
            resource: self.resource.clone(),
            stored: self.stored.clone(),
        }
    }

    /// Whether the requested version is the storage version.
    pub fn is_storage_version(&self) -> bool {
        Arc::ptr_eq(&self.stored, self.request.kind)
    }

    /// The request's namespace, or an empty string for cluster-scoped kinds.
    pub fn namespace(&self) -> &'a str {
        if self.resource.spec().namespaced {
            self.request.info.namespace
        } else {
            ""
        }
    }

    /// Returns an object of the request's namespace, which is current after a fence.
    pub async fn get(&self, name: &str) -> Result<Option<Arc<Object>>, ApiError> {
        self.get_in(self.namespace(), name).await
    }

    async fn get_in(&self, namespace: &str, name: &str) -> Result<Option<Arc<Object>>, ApiError> {
        self.resource
            .read(namespace, name, self.request.deadline)
            .await
            .map_err(store_error)
    }

    /// Returns the cached version of an object. It may be stale, or missing although the object exists.
    pub fn cached(&self, name: &str) -> Option<Arc<Object>> {
        self.resource.view().ok()?.get(self.namespace(), name)
    }

    /// Returns about how much [`ObjectStorage::get`] would read from the store, or 0 if that is unknown.
    pub fn evicted_bytes(&self, name: &str) -> usize {
        if !self.resource.is_evicted() {
            return 0;
        }
        let cached = self.resource.view().ok().and_then(|view| view.peek(self.namespace(), name));
        cached.map_or(0, |object| object.evicted_bytes())
    }

    pub fn key(&self, name: &str) -> String {
        self.key_in(self.namespace(), name)
    }

    pub fn key_in(&self, namespace: &str, name: &str) -> String {
        self.resource.key(namespace, name)
    }

    /// Whether a stored object can be served without conversion or defaulting.
    pub fn reads_as_stored(&self, object: &Object) -> bool {
        let kind = self.request.kind;
        self.is_storage_version() && !kind.is_revised() && !lacks_defaults(kind, object)
    }

    /// Decodes a cached object into the served version in the same way as a request body, so that the two can be
    /// compared.
    pub fn decode(&self, object: Arc<Object>) -> Result<CurrentObject, ApiError> {
        let kind = self.request.kind;
        let value = match (kind.is_unstructured(), self.reads_as_stored(&object)) {
            (true, _) => Ok(self.as_serialized(&object)?),
            (false, true) => object.decoded(&kind.schema),
            (false, false) => {
                codec::decode_value(&self.as_serialized(&object)?, &kind.schema).map(|decoded| decoded.value)
            }
        };
        Ok(CurrentObject { value: value.map_err(|e| unreadable(&object, &e))?, object })
    }

    /// Returns the object as clients see it, including the zero values that Go serializes.
    pub fn as_serialized(&self, object: &Object) -> Result<Value, ApiError> {
        // An object that was written in a version with another schema may lack defaults.
        let is_complete = self.request.kind.custom.as_ref().is_none_or(|version| version.has_one_schema());
        let value = if self.reads_as_stored(object) && is_complete {
            object.value()
        } else {
            conversion::in_served_version(self.request.kind, object).map_err(|e| unreadable(object, &e))?
        };
        if value.is_null() {
            return Err(unreadable(object, &"invalid JSON"));
        }

        // An object that is older than its CRD may have outlived an earlier CRD of the same name, with another schema.
        // If the kind is revised, the conversion above has already pruned it.
        let predates_crd = self.request.crd_revision.is_some_and(|revision| object.revision() < revision);
        let is_stale = predates_crd && !self.request.kind.is_revised();
        Ok(if is_stale {
            conversion::prune_and_default(self.request.kind, value)
        } else {
            value
        })
    }

    pub async fn encode(&self, object: &Value) -> Result<EncodedObject, ApiError> {
        let mut json = Vec::with_capacity(8 << 10);
        let offset = if self.is_storage_version() {
            codec::encode_stored(object, &self.stored.schema, &mut json)
        } else {
            let converted =
                conversion::convert_between(self.request, self.request.kind, &self.stored, object.clone()).await?;
            codec::encode_stored(&converted, &self.stored.schema, &mut json)
        };
        Ok(EncodedObject { json, offset })
    }

    /// Like [`Self::encode`], for an object that replaces `old`. Of `spec` and `status`, only the one that is `written`
    /// may lose what the requested version cannot express.
    pub async fn encode_update(
        &self,
        object: &Value,
        old: &Object,
        written: Option<Written<'_>>,
    ) -> Result<EncodedObject, ApiError> {
        let Some(restore) = self.request.kind.descriptor.hooks.restore_stored else {
            return self.encode(object).await;
        };

        let mut converted = object.clone();
        let mut json = Vec::new();
        self.request.kind.to_storage(&mut converted);
        restore(&mut converted, &old.decoded(&self.stored.schema).map_err(|e| unreadable(old, &e))?, written);
        let offset = codec::encode_stored(&converted, &self.stored.schema, &mut json);
        Ok(EncodedObject { json, offset })
    }

    /// Returns the response JSON for a written object, in the served version. A `revision` of 0 omits
    /// `resourceVersion`, as for a dry-run create.
    pub async fn response_json(
        &self,
        object: &Value,
        encoded: &EncodedObject,
        revision: u64,
    ) -> Result<Bytes, ApiError> {
        if self.is_storage_version() && !self.request.kind.has_status_by_default() {
            return Ok(if revision == 0 {
                Bytes::copy_from_slice(&encoded.json)
            } else {
                value::splice(&encoded.json, encoded.offset, revision)
            });
        }

        // Round-trip through the storage version, which applies its defaults and drops fields that it lacks.
        let kind = self.request.kind;
        let mut object = if kind.conversion_webhook().is_some() {
            let mut stored =
                conversion::prune_and_default(kind, codec::parse(&encoded.json).map_err(ApiError::internal)?);
            set_resource_version(&mut stored, revision);
            conversion::convert_between(self.request, &self.stored, kind, stored).await?
        } else {
            let mut object = object.clone();
            kind.to_storage(&mut object);
            kind.from_storage(&mut object);
            object
        };
        set_resource_version(&mut object, revision);

        let mut out = Vec::with_capacity(encoded.json.len() + 32);
        codec::encode(&object, &self.request.kind.schema, &mut out);
        Ok(out.into())
    }

    /// Returns the response JSON for a stored object.
    pub fn current_response_json(&self, current: &CurrentObject) -> Bytes {
        if self.reads_as_stored(&current.object) {
            return current.object.shared_json();
        }
        let mut out = Vec::with_capacity(current.object.json_len());
        codec::encode(&current.value, &self.request.kind.schema, &mut out);
        out.into()
    }

    /// Whether writing `encoded` would be a no-op: the value is the same and is already encrypted with the current key.
    pub fn is_unchanged(&self, encoded: &EncodedObject, current: &Object) -> bool {
        encoded.equals(current) && !self.resource.is_stale(current)
    }

    /// Builds the put of an object, with a TTL for events.
    pub fn put(&self, key: String, encoded: &EncodedObject) -> Txn {
        let ttl_seconds = if self.stored.descriptor.expires {
            self.request.app.config.event_ttl.as_secs()
        } else {
            0
        };
        Txn::new().put_with_ttl(key, encoded.pack(), ttl_seconds)
    }

    /// Waits until the cache contains every write acknowledged so far.
    pub async fn fence(&self) -> Result<u64, ApiError> {
        fence(self.request.app, self.request.deadline).await
    }

    /// Builds the 409 for a failed UID or `resourceVersion` precondition, with kube-apiserver's message and etcd key.
    pub fn precondition_failed(&self, field: &str, expected: &str, actual: &str, dry_run: bool) -> ApiError {
        let descriptor = &self.request.kind.descriptor;
        let name = self.request.info.name();
        let mut key = self.etcd_key();
        if dry_run {
            // Upstream then checks above the layer that adds the prefix.
            key.replace_range(..self.request.app.config.etcd_prefix.as_str().len(), "/");
        }

        let reason = format!(
            "StorageError: invalid object, Code: 4, Key: {key}, ResourceVersion: 0, AdditionalErrorMsg: Precondition failed: {field} in precondition: {expected}, {field} in object meta: {actual}"
        );
        ApiError::conflict(descriptor.group, descriptor.plural, name, reason)
    }

    /// The etcd key that kube-apiserver would use for the requested object.
    pub fn etcd_key(&self) -> String {
        etcd_key(&self.request.app.config.etcd_prefix, self.request.kind, self.namespace(), self.request.info.name())
    }

    pub fn not_found(&self, name: &str) -> ApiError {
        ApiError::not_found(self.request.kind.descriptor.group, self.request.kind.descriptor.plural, name)
    }
}

/// Returns the etcd key that kube-apiserver would use.
fn etcd_key(prefix: &kuorum_cache::Prefix, kind: &Kind, namespace: &str, name: &str) -> String {
    let directory = kind.etcd_directory();
    let parts = [directory.as_str(), namespace, name];
    prefix.as_str().to_owned() + &parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
}

/// Waits until the caches contain every write acknowledged so far.
pub async fn fence(app: &App, deadline: tokio::time::Instant) -> Result<u64, ApiError> {
    let _step = Step::Fence.begin();
    app.cache.fence(deadline).await.map_err(store_error)
}

/// Waits for the initial load, before which the caches would look empty. Fails after a second without a store.
pub async fn wait_loaded(request: &Request) -> Result<(), ApiError> {
    let app = &request.app;
    let deadline = request.deadline;
    while !app.is_loaded() {
        let next_check = deadline.min(tokio::time::Instant::now() + std::time::Duration::from_secs(1));
        let timed_out = tokio::time::timeout_at(next_check, app.wait_loaded()).await.is_err();
        if timed_out && (next_check == deadline || !app.cache.available()) {
            return Err(app.not_loaded(request.priority()).into());
        }
    }

    app.wait_deferred_briefly().await;
    Ok(())
}

/// Sets `metadata.resourceVersion`, or removes it if `revision` is 0.
pub fn set_resource_version(object: &mut Value, revision: u64) {
    object_meta_mut(object)
        .resource_version_mut()
        .set((revision != 0).then(|| revision.to_string()));
}

/// Maps a store error to an API error. Transient errors never become a 500.
pub fn store_error(error: StoreError) -> ApiError {
    let cause = error.cause();
    match &error {
        StoreError::Unavailable(_) => ApiError::unavailable(cause, error.to_string(), 1),
        StoreError::Overloaded(_) | StoreError::HeapFull(_) | StoreError::NotLoaded(_) => {
            ApiError::too_many_requests(cause, error.to_string(), 1)
        }
        StoreError::Deadline => ApiError::deadline_exceeded(),
        StoreError::OutcomeUnknown(_) => ApiError::timeout(cause, error.to_string()),
        StoreError::TooLarge(_) => ApiError::too_large(error.to_string()).caused_by(cause),
        StoreError::NoSpace(_) => ApiError::no_space(),
        StoreError::NoMemory(_) | StoreError::Refused(_) => {
            ApiError::failure(cause, http::StatusCode::INSUFFICIENT_STORAGE, "InsufficientStorage", error.to_string())
        }
        StoreError::OverPrefixQuota(reason) => ApiError::over_prefix_quota(reason),
        StoreError::Unreadable { .. } | StoreError::EncryptionFailed(_) | StoreError::Internal(_) => {
            ApiError::internal(&error).caused_by(cause).explained(error.to_string())
        }
    }
}

/// Encodes an object, already in its storage version, as a store value.
pub fn encode_for_store(kind: &Kind, object: &Value) -> Bytes {
    let mut json = Vec::new();
    let offset = codec::encode_stored(object, &kind.schema, &mut json);
    value::pack(&json, offset)
}

/// Removes an object's empty strings, lists and maps, like Go's `omitempty`.
pub fn omit_empty(mut object: Value) -> Value {
    if let Value::Object(members) = &mut object {
        members.retain(|_, value| match value {
            Value::String(text) => !text.is_empty(),
            Value::Array(items) => !items.is_empty(),
            Value::Object(members) => !members.is_empty(),
            _ => true,
        });
    }
    object
}

#[cfg(test)]
mod tests {
    use kuorum_kinds::registry::Registry;

    use super::*;

    #[test]
    fn etcd_keys_match_kube_apiserver() {
        let registry = Registry::builtin().unwrap();
        for (group, plural, namespace, want) in [
            ("", "pods", "default", "/registry/pods/default/x"),
            ("", "services", "default", "/registry/services/specs/default/x"),
            ("", "nodes", "", "/registry/minions/x"),
            ("apps", "deployments", "default", "/registry/deployments/default/x"),
            (
                "apiextensions.k8s.io",
                "customresourcedefinitions",
                "",
                "/registry/apiextensions.k8s.io/customresourcedefinitions/x",
            ),
        ] {
            let kind = registry.resource(group, "v1", plural).unwrap();
            assert_eq!(etcd_key(&kuorum_cache::Prefix::default(), kind, namespace, "x"), want);
        }
    }
}
