//! Looks up the objects that credentials reference: service accounts and the objects that tokens are bound to.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kuorum_cache::{Cache, Object, Resource, StoreError};
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::request::{Cause, Undecided};
use serde::Deserialize;
use tokio::time::Instant;

/// How long authentication may wait for the store.
const FENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// The kinds that credentials can reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    ServiceAccount,
    Pod,
    Secret,
    Node,
}

impl Kind {
    const ALL: [(Kind, &'static str); 4] = [
        (Kind::ServiceAccount, "/registry/core/serviceaccounts/"),
        (Kind::Pod, "/registry/core/pods/"),
        (Kind::Secret, "/registry/core/secrets/"),
        (Kind::Node, "/registry/core/nodes/"),
    ];
}

/// The metadata that authentication needs from an object.
#[derive(Clone, Debug)]
pub struct ObjectInfo {
    pub uid: String,
    /// The deletion timestamp as a Unix time, if the object is terminating.
    pub deleted_at: Option<i64>,
}

/// Reads the referenced objects from the front-end's cache.
pub struct Objects {
    cache: Cache,
    resources: [OnceLock<Resource>; 4],
}

impl Objects {
    pub fn new(cache: Cache) -> Self {
        Objects { cache, resources: Default::default() }
    }

    fn resource(&self, kind: Kind) -> Option<&Resource> {
        let (index, (_, prefix)) = Kind::ALL.iter().enumerate().find(|(_, (k, _))| *k == kind)?;
        let cell = &self.resources[index];
        if cell.get().is_none() {
            // Resources are registered once at startup, so the handle can be cached.
            let _ = cell.set(self.cache.resource(prefix)?);
        }
        cell.get()
    }

    /// Returns the cached object, which may be slightly stale. A miss proves nothing.
    pub fn get(&self, kind: Kind, namespace: &str, name: &str) -> Option<Arc<Object>> {
        self.resource(kind)?.view().ok()?.get(namespace, name)
    }

    /// Like [`Objects::get`], but also finds an object whose resource is still being loaded, or is not cached.
    pub async fn read(&self, kind: Kind, namespace: &str, name: &str) -> Result<Option<Arc<Object>>, Undecided> {
        self.ready().await?;
        let Some(resource) = self.resource(kind) else { return Ok(None) };
        let object = resource.read(namespace, name, Instant::now() + FENCE_TIMEOUT).await;
        // One that cannot be decrypted is not absent, so the credential may well be valid.
        object.map_err(StoreError::into_undecided)
    }

    /// Waits until the cache contains every write acknowledged so far by any front-end.
    pub async fn fence(&self) -> Result<(), Undecided> {
        let deadline = Instant::now() + FENCE_TIMEOUT;
        self.cache.fence(deadline).await.map(drop).map_err(StoreError::into_undecided)
    }

    /// Waits for the initial load of the cache. Before that, a miss proves nothing.
    pub async fn ready(&self) -> Result<(), Undecided> {
        if self.cache.ready() {
            return Ok(());
        }
        let loaded = tokio::time::timeout(FENCE_TIMEOUT, self.cache.wait_ready()).await;
        loaded.map_err(|_| Undecided::Unavailable(Cause::Loading, "the store's objects are not loaded yet".to_owned()))
    }
}

/// Decodes the metadata that authentication needs.
pub fn object_info(object: &Object) -> ObjectInfo {
    #[derive(Deserialize, Default)]
    struct Envelope {
        metadata: Metadata,
    }
    #[derive(Deserialize, Default)]
    #[serde(rename_all = "camelCase")]
    struct Metadata {
        #[serde(default)]
        uid: String,
        deletion_timestamp: Option<String>,
    }

    let envelope: Envelope = serde_json::from_slice(&object.json()).or_report_bug();
    let deleted_at = envelope.metadata.deletion_timestamp.map(|text| {
        // An unparsable timestamp counts as deleted long ago.
        kuorum_schema::time::Timestamp::parse(&text).map_or(0, |t| t.seconds)
    });
    ObjectInfo { uid: envelope.metadata.uid, deleted_at }
}
