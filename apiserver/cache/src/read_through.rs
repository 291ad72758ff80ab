//! Reads single objects from the store while their resource is not loaded yet.

use std::sync::Arc;

use bytes::Bytes;
use tokio::time::Instant;

use crate::error::StoreError;
use crate::object::Object;
use crate::resource::Resource;
use crate::snapshot::SnapshotError;

impl Resource {
    /// Returns what [`Resource::get`] would return if the resource were loaded. Linearizable after a fence.
    pub async fn read(
        &self,
        namespace: &str,
        name: &str,
        deadline: Instant,
    ) -> Result<Option<Arc<Object>>, StoreError> {
        if self.is_loaded() {
            return Ok(self.get(namespace, name));
        }
        Box::pin(self.read_from_store(self.key(namespace, name), deadline)).await
    }

    async fn read_from_store(&self, key: String, deadline: Instant) -> Result<Option<Arc<Object>>, StoreError> {
        let store = self.shared.store.upgrade().ok_or(StoreError::Deadline)?;
        let end = Bytes::from(format!("{key}\0"));
        let kvs = store.range_at(key.into()..end, store.progress.revision(), 1, deadline).await;
        let kvs = kvs.map_err(|error| match error {
            SnapshotError::Store(error) => error,
            error => StoreError::Unavailable(error.to_string()),
        })?;
        kvs.first().map_or(Ok(None), |kv| self.decode_uncached(&kv.key, &kv.value, kv.create_revision, kv.mod_revision))
    }
}
