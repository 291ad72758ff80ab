//! The values of a resource that cannot be decrypted or decoded. They are kept, and tried again when the keys change.

use std::ops::Bound;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::error::StoreError;
use crate::object::Object;
use crate::observer::Change;
use crate::resource::Resource;
use crate::snapshot::ResourceState;
use crate::transform::Unreadable;

impl Resource {
    /// Checks that an object's stored value is readable.
    ///
    /// # Errors
    /// [`StoreError::Unreadable`] if it is not.
    pub fn check_readable(&self, namespace: &str, name: &str) -> Result<(), StoreError> {
        let set = self.shared.unreadable.current.read();
        if set.is_empty() {
            return Ok(());
        }
        let key = if self.spec().namespaced { [namespace, "/", name].concat() } else { name.to_owned() };
        set.get(&*key).map_or(Ok(()), |unreadable| Err(unreadable.error(&self.spec().prefix)))
    }

    /// Like [`Resource::check_readable`], for all keys of a namespace, or of all namespaces if it is empty.
    ///
    /// # Errors
    /// [`StoreError::Unreadable`] for the first unreadable value.
    pub fn check_all_readable(&self, namespace: &str) -> Result<(), StoreError> {
        let set = self.shared.unreadable.current.read();
        if set.is_empty() {
            return Ok(());
        }
        let prefix = if namespace.is_empty() { String::new() } else { format!("{namespace}/") };
        let mut from = set.range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded));
        match from.next() {
            Some((key, unreadable)) if key.starts_with(&prefix) => Err(unreadable.error(&self.spec().prefix)),
            _ => Ok(()),
        }
    }

    /// Returns the unreadable value under a key, if any. An unsafe deletion uses its revision.
    pub fn unreadable(&self, namespace: &str, name: &str) -> Option<Unreadable> {
        let set = self.shared.unreadable.current.read();
        if set.is_empty() {
            return None;
        }
        let key = if self.spec().namespaced { [namespace, "/", name].concat() } else { name.to_owned() };
        set.get(&*key).cloned()
    }

    /// Returns whether the object would be encrypted differently if it were written now.
    pub fn is_stale(&self, object: &Object) -> bool {
        let Some(store) = self.shared.store.upgrade() else { return false };
        store.transformer.get().is_some_and(|t| t.is_stale(&self.spec().prefix, object.key_tag()))
    }

    /// Asks for [`Resource::retry_unreadable`], also for a value that is just being decoded or loaded.
    pub(crate) fn mark_for_retry(&self) {
        self.shared.unreadable.needs_retry.store(true, Ordering::SeqCst);
    }

    /// Adds the values that have become readable, if the resource is marked. Only the task that applies events may call
    /// this.
    pub(crate) fn retry_unreadable(&self) {
        if !self.is_cached() || !self.shared.unreadable.needs_retry.swap(false, Ordering::SeqCst) {
            return;
        }
        let values: Vec<Unreadable> = self.shared.unreadable.current.read().values().cloned().collect();
        let current = self.snapshot();
        let mut state = ResourceState { changed: current.revision, ..ResourceState::clone(&current.state) };
        let mut changes = Vec::new();
        for Unreadable { key: name, stored, create_revision, revision, .. } in values {
            let key = [&self.spec().prefix, &*name].concat();
            self.begin_to_fetch_key(&stored);
            if let Ok(object) = self.decode(&name, key.as_bytes(), &stored, (create_revision, revision)) {
                state.objects.insert(object.clone());
                changes.push(Change { revision, before: None, after: Some(object) });
            }
        }
        if !changes.is_empty() {
            self.shared.pins.release_all();
            self.publish_gap(state, &changes);
        }
    }

    fn begin_to_fetch_key(&self, stored: &bytes::Bytes) {
        let Some(store) = self.shared.store.upgrade() else { return };
        drop(store.transformer.get().map(|keys| keys.prepare(&self.spec().prefix, stored, Duration::ZERO)));
    }
}
