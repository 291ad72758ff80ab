//! The values of a resource that cannot be decrypted or decoded. They are kept, and tried again when the keys change.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::error::StoreError;
use crate::namespaces::Namespaces;
use crate::object::Object;
use crate::observer::Change;
use crate::past_objects::BATCH_TIMEOUT;
use crate::resource::{Contents, Resource};
use crate::snapshot::{ResourceState, Snapshot};
use crate::transform::{Resolved, Unreadable};
use crate::watch::Scope;

impl Resource {
    /// Checks that an object's stored value is readable.
    ///
    /// # Errors
    /// [`StoreError::Unreadable`] if it is not.
    pub fn check_readable(&self, namespace: &str, name: &str) -> Result<(), StoreError> {
        match self.unreadable(namespace, name) {
            Some(unreadable) => Err(unreadable.error(&self.spec().prefix)),
            None => Ok(()),
        }
    }

    /// Like [`Resource::check_readable`], for all keys in `namespaces`.
    ///
    /// # Errors
    /// [`StoreError::Unreadable`] for the first unreadable value.
    pub fn check_all_readable(&self, namespaces: Namespaces<'_>) -> Result<(), StoreError> {
        let Some(contents) = self.contents_with_unreadable() else {
            return Ok(());
        };
        match contents.unreadable.under(&namespaces.key_prefix(), 1).first() {
            Some(unreadable) => Err(unreadable.error(&self.spec().prefix)),
            None => Ok(()),
        }
    }

    /// Like [`Resource::check_readable`], for all keys that `scope` may select.
    pub(crate) fn check_scope_readable(&self, scope: &Scope) -> Result<(), StoreError> {
        let Some(key) = scope.key(self.spec().namespaced) else {
            return self.check_all_readable(scope.namespaces());
        };
        match self
            .contents_with_unreadable()
            .and_then(|contents| contents.unreadable.get(&key))
        {
            Some(unreadable) => Err(unreadable.error(&self.spec().prefix)),
            None => Ok(()),
        }
    }

    /// Returns the unreadable value under a key, if any. An unsafe deletion uses its revision.
    pub fn unreadable(&self, namespace: &str, name: &str) -> Option<Unreadable> {
        let contents = self.contents_with_unreadable()?;
        if self.spec().namespaced {
            contents.unreadable.get(&[namespace, "/", name].concat())
        } else {
            contents.unreadable.get(name)
        }
    }

    /// Returns the unreadable values whose [keys](Unreadable::key) begin with `prefix`.
    pub fn unreadable_under(&self, prefix: &str) -> Vec<Unreadable> {
        self.contents_with_unreadable()
            .map_or_else(Vec::new, |contents| contents.unreadable.under(prefix, usize::MAX))
    }

    /// Counts the unreadable values that came with the load, or were written at `revision` or earlier.
    pub(crate) fn count_unreadable(&self, revision: u64) -> usize {
        self.contents_with_unreadable()
            .map_or(0, |contents| contents.unreadable.count_through(revision.max(contents.loaded_at)))
    }

    fn contents_with_unreadable(&self) -> Option<Arc<Contents>> {
        self.observed_contents().filter(|contents| contents.unreadable.len() > 0)
    }

    /// Whether `snapshot` is known to have every object of `scope`. If not, only the store can tell.
    pub fn is_complete(&self, snapshot: &Snapshot, scope: &Scope) -> bool {
        // Which values are omitted is known only for the current state, so that must still be current afterwards.
        !snapshot.state.omits_values
            || (self.check_scope_readable(scope).is_ok() && Arc::ptr_eq(&snapshot.state, &self.state_in_memory()))
    }

    /// Returns whether the object would be encrypted differently if it were written now.
    pub fn is_stale(&self, object: &Object) -> bool {
        let Some(context) = self.shared.context.upgrade() else {
            return false;
        };
        context
            .transformer
            .get()
            .is_some_and(|t| t.is_stale(&self.spec().prefix, object.key_tag()))
    }

    /// Asks for [`Resource::retry_unreadable`], also for a value that is just being decoded or loaded.
    pub(crate) fn mark_for_retry(&self) {
        self.shared.needs_retry.store(true, Ordering::SeqCst);
    }

    /// Adds the values that have become readable, if the resource is marked.
    pub(crate) fn retry_unreadable(&self) {
        if self.contents().is_none() || !self.shared.needs_retry.swap(false, Ordering::SeqCst) {
            return;
        }

        let values = self.unreadable_under("");
        if values.iter().any(|value| value.stored.is_none()) {
            tokio::spawn(self.clone().retry_from_store(values));
        } else {
            let repaired = values
                .iter()
                .filter_map(|value| self.decode_again(value, value.stored.as_ref()?));
            self.repair(repaired.collect());
        }
    }

    /// A pass that cannot run or finish is left to the next call of [`Resource::retry_unreadable`].
    async fn retry_from_store(self, values: Vec<Unreadable>) {
        let Ok(_only_pass) = self.shared.retrying.try_lock() else {
            return self.mark_for_retry();
        };

        let mut repaired = Vec::new();
        for value in values {
            let key = [&self.spec().prefix, &*value.key].concat();
            let current = match self.read_key(key, Instant::now() + BATCH_TIMEOUT).await {
                Ok(current) => current,
                Err(error) => {
                    tracing::warn!(prefix = self.spec().prefix, %error, "cannot fetch an unreadable value; retrying");
                    self.mark_for_retry();
                    break;
                }
            };

            let unchanged = current.filter(|kv| kv.mod_revision == value.revision);
            repaired.extend(unchanged.and_then(|kv| self.decode_again(&value, &kv.value)));
        }
        self.repair(repaired);
    }

    fn decode_again(&self, value: &Unreadable, stored: &Bytes) -> Option<Arc<Object>> {
        self.begin_to_fetch_key(stored);
        let key = [&self.spec().prefix, &*value.key].concat();
        let object = self
            .decode(&value.key, key.as_bytes(), stored, value.create_revision, value.revision)
            .ok()?;
        Some(self.kept_part(object))
    }

    /// Adds those of `objects` whose values are still unreadable.
    fn repair(&self, objects: Vec<Arc<Object>>) {
        let _writer = self.shared.writer.lock();
        let Ok(view) = self.view() else { return };
        let current = view.snapshot();
        let mut state = ResourceState {
            changed: current.revision,
            ..ResourceState::clone(&current.state)
        };

        let mut changes = Vec::new();
        let mut resolved = Resolved::new();
        for object in objects {
            let unreadable = view.contents.unreadable.get(object.key());
            if let Some(value) = unreadable.filter(|value| value.revision == object.revision()) {
                resolved.insert(value.key);
                state.insert(object.clone());
                changes.push(Change::new(object.revision(), None, Some(object)));
            }
        }

        if !changes.is_empty() {
            self.shared.pins.release_all();
            self.publish_gap(&view.contents, state, &changes, &resolved);
        }
    }

    pub(crate) fn drop_unreadable_values(&self) {
        if let Some(contents) = self.observed_contents() {
            contents.unreadable.drop_stored();
        }
    }

    fn begin_to_fetch_key(&self, stored: &Bytes) {
        let Some(context) = self.shared.context.upgrade() else { return };
        if let Some(transformer) = context.transformer.get() {
            // The call begins the fetch. Its future would only wait for the result.
            drop(transformer.prepare(&self.spec().prefix, stored, Duration::ZERO));
        }
    }
}
