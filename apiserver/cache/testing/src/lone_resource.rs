//! The set-up for a unit test of code that reads or observes one resource.

use std::ops::Deref;
use std::time::Duration;

use bytes::Bytes;
use kuorum_cache::{Cache, Resource, ResourceSpec, Txn, value};
use tokio::time::Instant;

use crate::InMemory;

const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);
const JSON_START: &str = r#"{"metadata":{"#;

/// A loaded resource in a store of its own. Its cache and its observers have each write when the call returns.
pub struct LoneResource {
    cache: Cache,
    resource: Resource,
}

impl LoneResource {
    pub fn namespaced() -> Self {
        Self::start(ResourceSpec {
            prefix: "/registry/g/things/".into(),
            namespaced: true,
            fields: Vec::new(),
        })
    }

    pub fn cluster_scoped() -> Self {
        Self::start(ResourceSpec {
            prefix: "/registry/g/things/".into(),
            namespaced: false,
            fields: Vec::new(),
        })
    }

    fn start(spec: ResourceSpec) -> Self {
        let cache = Cache::memory();
        let resource = cache.register(spec);
        cache.start();
        LoneResource { cache, resource }
    }

    /// Returns a handle for the code under test.
    pub fn resource(&self) -> Resource {
        self.resource.clone()
    }

    /// Writes an object that has only its name.
    pub async fn put(&self, namespace: &str, name: &str) {
        self.put_value(namespace, name, value::named(name)).await;
    }

    /// Writes an object whose compact `json` begins with metadata that is not empty.
    pub async fn put_json(&self, namespace: &str, name: &str, json: &str) {
        assert!(json.starts_with(JSON_START), "the resourceVersion has no place in {json}");
        self.put_value(namespace, name, value::pack(json.as_bytes(), JSON_START.len() as u32))
            .await;
    }

    /// Deletes an object, if it exists.
    pub async fn delete(&self, namespace: &str, name: &str) {
        self.commit(Txn::new().delete(self.resource.key(namespace, name))).await;
    }

    /// Loads the resource again, as a front-end does that has missed events.
    pub fn reload(&self) {
        self.cache
            .memory_backend()
            .expect("the store is in memory")
            .reload(&self.resource);
    }

    async fn put_value(&self, namespace: &str, name: &str, value: Bytes) {
        self.commit(Txn::new().put(self.resource.key(namespace, name), value)).await;
    }

    async fn commit(&self, txn: Txn) {
        let outcome = self.cache.commit(txn, Instant::now() + COMMIT_TIMEOUT).await;
        outcome.expect("the store has no fault");
    }
}

impl Deref for LoneResource {
    type Target = Resource;

    fn deref(&self) -> &Resource {
        &self.resource
    }
}
