//! Reads current objects wherever they are: in the cache, or else in the store.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use kuorum_proto::v1;
use tokio::time::Instant;

use crate::error::StoreError;
use crate::namespaces::Namespaces;
use crate::object::Object;
use crate::past_objects::BATCH_TIMEOUT;
use crate::resource::{DecodedValue, Resource};
use crate::slow_path::SlowPath;
use crate::snapshot::{Snapshot, SnapshotError};
use crate::transform::Unreadable;
use crate::watch::Scope;

/// A search in the store reads this many objects first, and then twice as many each time.
const FIRST_BATCH_OBJECTS: usize = 16;

/// What the cache alone can tell about an object.
pub enum Lookup {
    Found(Arc<Object>),
    Absent,
    /// Only the store can tell.
    Unknown,
}

impl Lookup {
    pub fn found(self) -> Option<Arc<Object>> {
        match self {
            Lookup::Found(object) => Some(object),
            Lookup::Absent | Lookup::Unknown => None,
        }
    }
}

impl Resource {
    fn cached_snapshot(&self) -> Option<Snapshot> {
        Some(self.view().ok()?.snapshot())
    }

    /// Returns what [`Resource::read`] would, unless that needs the store.
    pub fn look_up(&self, namespace: &str, name: &str) -> Lookup {
        match self.look_up_metadata(namespace, name) {
            Lookup::Found(object) if !object.has_body() => Lookup::Unknown,
            lookup => lookup,
        }
    }

    fn look_up_metadata(&self, namespace: &str, name: &str) -> Lookup {
        let Ok(view) = self.view() else { return Lookup::Unknown };
        match view.try_peek(namespace, name) {
            Ok(Some(object)) => Lookup::Found(object),
            Ok(None) => Lookup::Absent,
            // The key that decrypts the value may be on its way from a KMS plugin.
            Err(_) => Lookup::Unknown,
        }
    }

    /// Returns the current version of an object. Linearizable after a fence. An unreadable one is an error.
    pub async fn read(
        &self,
        namespace: &str,
        name: &str,
        deadline: Instant,
    ) -> Result<Option<Arc<Object>>, StoreError> {
        match self.read_metadata(namespace, name, deadline).await? {
            Some(evicted) if !evicted.has_body() => Box::pin(self.read_body(&evicted, deadline)).await,
            found => Ok(found),
        }
    }

    async fn read_body(&self, evicted: &Object, deadline: Instant) -> Result<Option<Arc<Object>>, StoreError> {
        // The object is looked up again in a snapshot, whose revision is one at which the store has that version.
        let snapshot = self.view()?.snapshot();
        let Some(object) = snapshot.get(evicted.key()).cloned() else {
            // It has just been deleted, or replaced by a value that cannot be read.
            return self.read_object_from_store(evicted.namespace(), evicted.name(), deadline).await;
        };
        Ok(self
            .load_bodies(&snapshot, vec![object], deadline)
            .await
            .map_err(transient)?
            .pop())
    }

    /// Like [`Resource::read`], but the object may lack its [body](Object::has_body).
    pub async fn read_metadata(
        &self,
        namespace: &str,
        name: &str,
        deadline: Instant,
    ) -> Result<Option<Arc<Object>>, StoreError> {
        match self.look_up_metadata(namespace, name) {
            Lookup::Found(object) => Ok(Some(object)),
            Lookup::Absent => Ok(None),
            Lookup::Unknown => Box::pin(self.read_object_from_store(namespace, name, deadline)).await,
        }
    }

    /// Like [`Resource::unreadable`], also for a resource that is not cached.
    pub async fn read_unreadable(
        &self,
        namespace: &str,
        name: &str,
        deadline: Instant,
    ) -> Result<Option<Unreadable>, StoreError> {
        Ok(match self.read_from_store(namespace, name, deadline).await? {
            Some(DecodedValue::Unreadable(value)) => Some(*value),
            _ => None,
        })
    }

    /// Passes the objects of `namespaces` from the key `start` on to `visit`, until it breaks. They are those of one
    /// revision, which is current after a fence, and may lack their [bodies](Object::has_body).
    pub async fn for_each(
        &self,
        namespaces: Namespaces<'_>,
        start: &str,
        mut visit: impl FnMut(&Arc<Object>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let mut visit_all = |objects: Snapshot| {
            let mut cursor = objects.cursor(namespaces, start);
            while let Some(object) = cursor.next_object() {
                visit(object)?;
            }
            ControlFlow::Continue(())
        };
        if let Some(snapshot) = self.cached_snapshot() {
            let _ = visit_all(snapshot);
            return Ok(());
        }

        let mut range = self.range_at(self.current_revision(), &Scope::of(namespaces), start);
        let mut count = FIRST_BATCH_OBJECTS;
        loop {
            let batch = range.next_batch(count, Instant::now() + BATCH_TIMEOUT).await;
            let Some(batch) = batch.map_err(transient)? else { break };
            if visit_all(batch).is_break() {
                break;
            }
            count = count.saturating_mul(2);
        }
        Ok(())
    }

    /// Returns the first `limit` objects of [`Resource::for_each`] for which `is_wanted` holds.
    pub async fn find(
        &self,
        namespaces: Namespaces<'_>,
        start: &str,
        limit: usize,
        is_wanted: impl Fn(&Object) -> bool,
    ) -> Result<Vec<Arc<Object>>, StoreError> {
        let mut found = Vec::new();
        let collect = |object: &Arc<Object>| {
            if is_wanted(object) {
                found.push(object.clone());
            }
            if found.len() < limit {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        };
        self.for_each(namespaces, start, collect).await?;
        Ok(found)
    }

    /// Returns the objects of `namespaces` whose metadata `is_wanted` accepts, with their bodies.
    pub async fn read_all(
        &self,
        namespaces: Namespaces<'_>,
        is_wanted: impl Fn(&Object) -> bool,
        deadline: Instant,
    ) -> Result<Vec<Arc<Object>>, StoreError> {
        let Some(snapshot) = self.cached_snapshot() else {
            return self.find_in_store(namespaces, is_wanted, deadline).await.map_err(transient);
        };

        let mut cursor = snapshot.cursor(namespaces, "");
        let mut wanted = Vec::new();
        while let Some(object) = cursor.next_object() {
            if is_wanted(object) {
                wanted.push(object.clone());
            }
        }

        self.check_room(wanted.iter().map(|object| object.evicted_bytes()).sum())?;
        self.load_bodies(&snapshot, wanted, deadline).await.map_err(transient)
    }

    async fn find_in_store(
        &self,
        namespaces: Namespaces<'_>,
        is_wanted: impl Fn(&Object) -> bool,
        deadline: Instant,
    ) -> Result<Vec<Arc<Object>>, SnapshotError> {
        let mut range = self.range_at(self.current_revision(), &Scope::of(namespaces), "");
        let mut wanted = Vec::new();
        let mut bytes = 0;
        while let Some(batch) = range.next_batch(usize::MAX, deadline).await? {
            for object in batch.iter().filter(|object| is_wanted(object)) {
                bytes += object.json_len();
                wanted.push(object.clone());
            }
            self.check_room(bytes)?;
        }
        Ok(wanted)
    }

    fn check_room(&self, bytes: usize) -> Result<(), StoreError> {
        match self.shared.context.upgrade() {
            Some(context) if bytes > context.memory.shares().transient() => {
                Err(StoreError::NoMemory(self.spec().prefix.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Counts the objects of `namespaces`.
    pub async fn count(&self, namespaces: Namespaces<'_>) -> Result<usize, StoreError> {
        if let Some(snapshot) = self.cached_snapshot() {
            return Ok(snapshot.cursor(namespaces, "").remaining());
        }

        let mut count = 0;
        let add = |_: &Arc<Object>| {
            count += 1;
            ControlFlow::Continue(())
        };
        self.for_each(namespaces, "", add).await?;
        Ok(count)
    }

    /// Returns whether there is an object in `namespaces`.
    pub async fn has_objects(&self, namespaces: Namespaces<'_>) -> Result<bool, StoreError> {
        Ok(!self.find(namespaces, "", 1, |_| true).await?.is_empty())
    }

    async fn read_object_from_store(
        &self,
        namespace: &str,
        name: &str,
        deadline: Instant,
    ) -> Result<Option<Arc<Object>>, StoreError> {
        match self.read_from_store(namespace, name, deadline).await? {
            Some(DecodedValue::Object(object)) => Ok(Some(object)),
            Some(DecodedValue::Unreadable(value)) => Err(value.error(&self.spec().prefix)),
            Some(DecodedValue::Foreign) | None => Ok(None),
        }
    }

    async fn read_from_store(
        &self,
        namespace: &str,
        name: &str,
        deadline: Instant,
    ) -> Result<Option<DecodedValue>, StoreError> {
        let current = self.read_key(self.key(namespace, name), deadline).await?;
        Ok(current.map(|kv| self.decode_value(&kv.key, &kv.value, kv.create_revision, kv.mod_revision)))
    }

    /// Reads the current value of a store key.
    pub(crate) async fn read_key(&self, key: String, deadline: Instant) -> Result<Option<v1::KeyValue>, StoreError> {
        SlowPath::StoreRead.count();
        let context = self.shared.context.upgrade().ok_or(StoreError::Deadline)?;
        let end = Bytes::from(format!("{key}\0"));
        // A load may have been ahead of the events.
        let revision = self.current_revision().max(self.state_in_memory().changed);
        let past = context
            .range_at(key.into()..end, revision, 1, deadline)
            .await
            .map_err(transient)?;
        Ok(past.kvs.into_iter().next())
    }
}

/// Makes the compaction of what was the current revision a transient error, because a retry will use a later one.
pub(crate) fn transient(error: SnapshotError) -> StoreError {
    match error {
        SnapshotError::Store(error) => error,
        error => StoreError::Unavailable(error.to_string()),
    }
}
