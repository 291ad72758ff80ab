//! The only way to read a resource's cache. A resource without its objects has no view, and so never looks empty.

use std::marker::PhantomData;
use std::sync::Arc;

use kuorum_schema::bug::OrReportBug;

use super::Resource;
use super::contents::Contents;
use crate::error::{NotLoaded, StoreError};
use crate::object::Object;
use crate::snapshot::{Snapshot, SnapshotCursor};
use crate::watch::Scope;

/// All current objects of a resource. Reads are linearizable after a [`Cache::fence`](crate::Cache::fence).
pub struct View<'a> {
    resource: &'a Resource,
    pub(crate) contents: Arc<Contents>,
    /// The revision up to which the contents were complete when they were taken.
    revision: u64,
    /// Contents get no more events after an unload or a reload, so a task must not keep a view while it waits.
    _is_not_send: PhantomData<*const ()>,
}

impl Resource {
    /// # Errors
    /// If the objects are not in memory. [`Resource::read`] and its relatives then use the store.
    pub fn view(&self) -> Result<View<'_>, NotLoaded> {
        // The revision is read first, so that the contents have all changes up to it.
        let revision = self.current_revision();
        let contents = self.contents().ok_or_else(|| self.not_loaded())?;
        Ok(View {
            resource: self,
            contents,
            revision,
            _is_not_send: PhantomData,
        })
    }

    pub(crate) fn not_loaded(&self) -> NotLoaded {
        NotLoaded { prefix: self.spec().prefix.clone() }
    }
}

impl View<'_> {
    /// Returns the current version of an object, unless its body is evicted.
    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<Object>> {
        self.peek(namespace, name).filter(|object| object.has_body())
    }

    /// As [`View::get`], by `<namespace>/<name>` (or `<name>`).
    pub fn get_key(&self, key: &str) -> Option<Arc<Object>> {
        self.peek_key(key).filter(|object| object.has_body())
    }

    /// Like [`View::get`], but also returns an object without its [body](Object::has_body).
    pub fn peek(&self, namespace: &str, name: &str) -> Option<Arc<Object>> {
        self.with_key(namespace, name, |key| self.peek_key(key))
    }

    /// Like [`View::peek`], but `None` proves that the object did not exist.
    ///
    /// # Errors
    /// [`StoreError::Unreadable`] if its value cannot be read.
    pub fn try_peek(&self, namespace: &str, name: &str) -> Result<Option<Arc<Object>>, StoreError> {
        let found = self.with_key(namespace, name, |key| self.contents.find(key));
        found.transpose().map_err(|value| value.error(&self.resource.spec().prefix))
    }

    fn with_key<T>(&self, namespace: &str, name: &str, read: impl FnOnce(&str) -> T) -> T {
        if !self.resource.spec().namespaced {
            return read(name);
        }

        let mut key = smallvec::SmallVec::<u8, 128>::with_capacity(namespace.len() + 1 + name.len());
        key.extend_from_slice_copy(namespace.as_bytes());
        key.push(b'/');
        key.extend_from_slice_copy(name.as_bytes());
        read(std::str::from_utf8(&key).or_report_bug())
    }

    pub fn peek_key(&self, key: &str) -> Option<Arc<Object>> {
        self.contents.index.read().get(key).map(|entry| entry.0.clone())
    }

    /// Returns all current objects in O(1), also those without a body.
    pub fn snapshot(&self) -> Snapshot {
        let state = self.contents.state.load_full();
        Snapshot { revision: self.revision.max(state.changed), state }
    }

    /// Returns a cursor over the objects of `snapshot` on the scope's node and in its namespace, from the key `start`
    /// on. Returns `None` if the scope names no node, or if the index has changed since the snapshot.
    pub fn node_cursor(&self, snapshot: &Snapshot, scope: &Scope, start: &str) -> Option<SnapshotCursor> {
        let (field, node) = scope.field.as_ref()?;
        let nodes = self.contents.nodes.read();
        let objects = nodes.get(*field, node)?;

        // The index changes together with the state, under the lock that is held here. It fits only that state.
        if !Arc::ptr_eq(&snapshot.state, &self.contents.state.load()) {
            return None;
        }
        Some(snapshot.cursor_in(&objects, scope.namespaces(), start))
    }
}
