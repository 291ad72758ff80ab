//! Reading and writing objects: decoding what is stored, encoding what is written, and the errors of both.

pub mod decode;
pub mod epoch;
pub mod identity;
pub mod ownership;
pub mod retry;
mod size;
pub mod transaction;
pub mod version;

use std::sync::Arc;

use bytes::Bytes;
use kuorum_cache::{Object, Resource, StoreError, Txn, value};
use kuorum_kinds::kind::Kind;
use kuorum_kinds::value as json;
use kuorum_schema::codec;
use serde_json::Value;

use crate::app::App;
use crate::call::Call;
use crate::conversion;
use crate::status::ApiError;

/// Where the objects of a call's kind are.
pub struct Objects<'a> {
    pub call: &'a Call<'a>,
    pub resource: Resource,
    /// The kind of the stored version: the call's own, or its sibling.
    pub stored: Arc<Kind>,
}

/// One stored object, decoded into the served version.
pub struct Current {
    pub object: Arc<Object>,
    /// Without what is only printed: see [`Objects::printed`].
    pub value: Value,
}

/// An object ready to be written.
pub struct Encoded {
    /// JSON of the stored version without resourceVersion.
    json: Vec<u8>,
    offset: u32,
}

impl Encoded {
    pub fn json(&self) -> &[u8] {
        &self.json
    }

    pub fn packed(&self) -> Bytes {
        value::pack(&self.json, self.offset)
    }
}

fn unreadable(object: &Object, why: &dyn std::fmt::Display) -> ApiError {
    ApiError::internal(format!("stored object {} cannot be read: {why}", object.key()))
}

impl<'a> Objects<'a> {
    pub fn of(call: &'a Call<'a>) -> Result<Self, ApiError> {
        let served = call.app.kinds.load();
        let stored = served.registry.storage_of(call.kind).clone();
        Ok(Objects { call, resource: call.app.resource(call.kind)?, stored })
    }

    /// Whether the served version is the stored one.
    pub fn same_version(&self) -> bool {
        Arc::ptr_eq(&self.stored, self.call.kind)
    }

    /// Where objects of this kind live: the request's namespace, none for cluster-scoped kinds.
    pub fn namespace(&self) -> &'a str {
        if self.resource.spec().namespaced { self.call.info.namespace } else { "" }
    }

    pub fn key(&self, name: &str) -> String {
        self.resource.key(self.namespace(), name)
    }

    /// Whether [`Objects::answer`] needs nothing but the encoded object.
    pub fn answers_as_encoded(&self) -> bool {
        self.same_version() && !self.call.kind.has_status_by_default()
    }

    /// Whether what is stored is what is served.
    pub fn reads_as_stored(&self) -> bool {
        self.same_version() && !self.call.kind.is_revised()
    }

    /// The cached object, in the served version and as if it came with a request: what is compared with it does.
    pub fn decode(&self, object: Arc<Object>) -> Result<Current, ApiError> {
        let kind = self.call.kind;
        let value = if kind.is_unstructured() {
            self.printed(&object)?
        } else {
            let decoded = match self.reads_as_stored() {
                true => codec::decode_json(object.json(), &kind.schema),
                false => codec::decode_value(&self.printed(&object)?, &kind.schema),
            };
            decoded.map_err(|e| unreadable(&object, &e))?.value
        };
        Ok(Current { object, value })
    }

    /// The cached object in the served version as clients see it, with the zero values that Go prints: for patches.
    pub fn printed(&self, object: &Object) -> Result<Value, ApiError> {
        let value = if self.reads_as_stored() {
            codec::parse(object.json())
        } else {
            conversion::shown(self.call.kind, object)
        };
        value.map_err(|e| unreadable(object, &e))
    }

    pub async fn encode(&self, object: &Value) -> Result<Encoded, ApiError> {
        let mut json = Vec::with_capacity(1024);
        let offset = if self.same_version() {
            codec::encode_stored(object, &self.stored.schema, &mut json)
        } else {
            let converted = conversion::between(self.call, self.call.kind, &self.stored, object.clone()).await?;
            codec::encode_stored(&converted, &self.stored.schema, &mut json)
        };
        Ok(Encoded { json, offset })
    }

    /// The object as it is answered: in the served version, at a revision (0: none, as after a dry run of a create).
    pub async fn answer(&self, object: &Value, encoded: &Encoded, revision: u64) -> Result<Bytes, ApiError> {
        if self.answers_as_encoded() {
            return Ok(if revision == 0 {
                Bytes::copy_from_slice(&encoded.json)
            } else {
                value::splice(&encoded.json, encoded.offset, revision)
            });
        }
        // As it is read back: with the defaults of the stored version, and without what that does not know.
        let kind = self.call.kind;
        let mut object = if kind.conversion_webhook().is_some() {
            let mut stored = conversion::revised(kind, codec::parse(&encoded.json).map_err(ApiError::internal)?);
            set_resource_version(&mut stored, revision);
            conversion::between(self.call, &self.stored, kind, stored).await?
        } else {
            let mut object = object.clone();
            kind.to_storage(&mut object);
            kind.from_storage(&mut object);
            object
        };
        set_resource_version(&mut object, revision);
        let mut out = Vec::with_capacity(encoded.json.len() + 32);
        codec::encode(&object, &self.call.kind.schema, &mut out);
        Ok(out.into())
    }

    /// A stored object as it is answered.
    pub fn answer_current(&self, current: &Current) -> Bytes {
        if self.reads_as_stored() {
            return current.object.shared_json();
        }
        let mut out = Vec::with_capacity(current.object.json().len());
        codec::encode(&current.value, &self.call.kind.schema, &mut out);
        out.into()
    }

    /// Whether writing `encoded` would change nothing: the value is the same, and is sealed as it would be now.
    pub fn is_unchanged(&self, encoded: &Encoded, current: &Object) -> bool {
        encoded.packed() == current.stored() && !self.resource.is_stale(current)
    }

    /// The write of an object.
    pub fn put(&self, key: String, encoded: &Encoded) -> Txn {
        let ttl_seconds = if self.stored.row.expires { self.call.app.config.event_ttl.as_secs() } else { 0 };
        Txn::new().put_with_ttl(key, encoded.packed(), ttl_seconds)
    }

    /// Brings the cache up to what was acknowledged before now.
    pub async fn fence(&self) -> Result<u64, ApiError> {
        fence(self.call.app, self.call.deadline).await
    }

    /// 409: the object is not the one that a client means, or not in the version. In the words of the real server's
    /// storage, with the key that the object has there.
    pub fn other_than(&self, what: &str, wanted: &str, actual: &str) -> ApiError {
        let (row, name) = (&self.call.kind.row, self.call.info.name());
        let key = self.etcd_key();
        let why = format!(
            "StorageError: invalid object, Code: 4, Key: {key}, ResourceVersion: 0, AdditionalErrorMsg: Precondition failed: {what} in precondition: {wanted}, {what} in object meta: {actual}"
        );
        ApiError::conflict(row.group, row.plural, name, why)
    }

    /// The key at which kube-apiserver keeps the object of the call in etcd.
    pub fn etcd_key(&self) -> String {
        etcd_key(self.call.kind, self.namespace(), self.call.info.name())
    }

    /// 404; 500 where there is something under this name that cannot be read.
    pub fn not_found(&self, name: &str) -> ApiError {
        if let Err(error) = self.resource.check_readable(self.namespace(), name) {
            return store_error(error);
        }
        ApiError::not_found(self.call.kind.row.group, self.call.kind.row.plural, name)
    }
}

/// The key at which kube-apiserver keeps an object in etcd: by the plural alone, but for what has names of old, and for
/// what its extension servers keep.
fn etcd_key(kind: &Kind, namespace: &str, name: &str) -> String {
    let row = &kind.row;
    let (group, plural) = (row.group, row.plural);
    let directory = match (group, plural) {
        ("", "endpoints") => "services/endpoints",
        ("", "nodes") => "minions",
        ("", "replicationcontrollers") => "controllers",
        ("", "services") => "services/specs",
        ("networking.k8s.io", "ingresses") => "ingress",
        _ => plural,
    };
    let parts = [if kind.is_of_extension_server() { group } else { "" }, directory, namespace, name];
    parts.iter().filter(|part| !part.is_empty()).fold("/registry".to_owned(), |key, part| format!("{key}/{part}"))
}

/// Brings the caches up to what was acknowledged before now.
pub async fn fence(app: &App, deadline: tokio::time::Instant) -> Result<u64, ApiError> {
    app.store.fence(deadline).await.map_err(store_error)
}

/// Waits for the first load, before which the caches would look empty. 503 after a second without a store.
pub async fn wait_loaded(app: &App, deadline: tokio::time::Instant) -> Result<(), ApiError> {
    while !app.store.ready() {
        let next_look = deadline.min(tokio::time::Instant::now() + std::time::Duration::from_secs(1));
        let timed_out = tokio::time::timeout_at(next_look, app.store.wait_ready()).await.is_err();
        if timed_out && (next_look == deadline || !app.store.available()) {
            return Err(not_loaded());
        }
    }
    Ok(())
}

pub fn not_loaded() -> ApiError {
    ApiError::unavailable("the store's objects are not loaded yet".to_owned(), 1)
}

/// Sets (0: removes) `metadata.resourceVersion`.
pub fn set_resource_version(object: &mut Value, revision: u64) {
    if let Some(meta) = json::child(object, "metadata") {
        if revision == 0 {
            json::remove(meta, "resourceVersion");
        } else {
            json::set(meta, "resourceVersion", revision.to_string());
        }
    }
}

/// What a failure of the store means to a client: never 500 for what time heals.
pub fn store_error(error: StoreError) -> ApiError {
    match &error {
        StoreError::Unavailable(_) => ApiError::unavailable(error.to_string(), 1),
        StoreError::Overloaded(_) => ApiError::too_many_requests(error.to_string(), 1),
        StoreError::OutcomeUnknown(_) | StoreError::Deadline => ApiError::timeout(error.to_string()),
        StoreError::TooLarge(_) => ApiError::too_large(error.to_string()),
        StoreError::NoSpace(_) => ApiError::plain_500("etcdserver: mvcc: database space exceeded"),
        StoreError::Unreadable { .. } | StoreError::Unsealable(_) => ApiError::internal(error),
        StoreError::Internal(_) => ApiError::internal(error),
    }
}

/// An object in its stored version, as the store takes it.
pub fn packed(kind: &Kind, object: &Value) -> Bytes {
    let mut json = Vec::new();
    let offset = codec::encode_stored(object, &kind.schema, &mut json);
    value::pack(&json, offset)
}

/// The cache's labels as selectors see them.
pub struct LabelView<'a>(pub kuorum_cache::Labels<'a>);

impl kuorum_schema::selector::Labels for LabelView<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)
    }

    fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter()
    }
}

/// An object without its empty texts, lists and maps, as Go's `omitempty` prints it.
pub fn without_empties(mut object: Value) -> Value {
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
    fn keys_as_refusals_show_them() {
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
            assert_eq!(etcd_key(kind, namespace, "x"), want);
        }
    }
}
