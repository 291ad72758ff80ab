//! Evicts the bodies of a resource's objects, and reads them back. Both happen in small steps between the events, and
//! neither watchers nor observers notice them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::time::Instant;

use crate::context::RANGE_BYTES_MAX;
use crate::memory::MemoryBudget;
use crate::memory::level::Level;
use crate::namespaces::Namespaces;
use crate::object::Object;
use crate::observer::Change;
use crate::past_objects::BATCH_TIMEOUT;
use crate::policy::{CachePolicy, Evictable};
use crate::resource::{DecodedValue, Resource};
use crate::snapshot::{ResourceState, Snapshot, SnapshotError};

impl Resource {
    /// Whether a reader may have to wait for the store.
    pub fn is_evicted(&self) -> bool {
        self.drops_bodies() || self.contents().is_none_or(|contents| contents.state.load().evicted_bytes > 0)
    }

    /// Whether [`Resource::evict`] has something to do.
    pub(crate) fn is_evictable(&self) -> bool {
        self.policy().evictable().is_some() && !self.is_uncached() && !self.drops_bodies()
    }

    /// Whether memory is tight and this resource can be evicted. An eviction waits for the lists that are sending the
    /// bodies, so new lists must not [pin](Resource::pin) them.
    pub fn awaits_eviction(&self) -> bool {
        let is_due = |memory: &MemoryBudget| {
            let level = memory.published.read().level;
            level > Level::Free && memory.is_significant(self.cached_bytes())
        };
        self.is_evictable() && self.shared.context.upgrade().is_some_and(|context| is_due(&context.memory))
    }

    pub(crate) fn evicted_bytes(&self) -> usize {
        self.state_in_memory().evicted_bytes
    }

    /// Drops what the resource's policy allows.
    pub async fn evict(&self) {
        tracing::debug!(prefix = self.spec().prefix, bytes = self.cached_bytes(), "evicting a resource");
        match self.policy().evictable() {
            // The eviction has a task of its own, so that it does not stop halfway if the caller is cancelled.
            Some(Evictable::Bodies) => drop(tokio::spawn(self.clone().evict_bodies()).await),
            Some(Evictable::Everything) => self.uncache(),
            None => {}
        }
    }

    /// New versions enter the cache without their bodies from now on.
    pub(crate) fn stop_keeping_bodies(&self) {
        if self.set_drops_bodies(true) {
            self.log_eviction();
        }
    }

    /// Drops the bodies of values that a load has read.
    pub(crate) fn evict_listed(&self, values: &mut [DecodedValue]) {
        for value in values {
            match value {
                DecodedValue::Object(object) => *object = self.kept_part(object.clone()),
                DecodedValue::Unreadable(value) => value.stored = None,
                DecodedValue::Foreign => {}
            }
        }
    }

    /// Whether an eviction can free this resource's bodies, or is doing so right now.
    pub(crate) fn can_free_bodies(&self) -> bool {
        self.is_evictable() || self.shared.evicting.try_lock().is_err()
    }

    async fn evict_bodies(self) {
        let _evicting = self.shared.evicting.lock().await;
        self.stop_keeping_bodies();
        self.shared.hub.clear_ring();
        self.drop_unreadable_values();

        let mut start = Some(String::new());
        // A restore of the bodies may begin between two steps, and then ends the eviction.
        while self.drops_bodies()
            && let Some(step) = start.and_then(|from| self.next_step(&from, Object::has_body))
        {
            let evicted = step.objects.iter().map(|object| Arc::new(object.without_body())).collect();
            self.exchange(step.objects, evicted);
            // The snapshots of continue tokens would keep the bodies in memory.
            self.shared.pins.release_all();

            start = step.next_key;
            tokio::task::yield_now().await;
        }
    }

    /// Reads the evicted bodies back, until they are evicted again.
    pub async fn restore_bodies(&self) -> Result<(), SnapshotError> {
        if self.policy() != CachePolicy::IfRoom(Evictable::Bodies) || !self.is_loaded() {
            return Ok(());
        }
        if self.set_drops_bodies(false) {
            tracing::info!(prefix = self.spec().prefix, "a resource fits into memory again");
        }

        let mut start = Some(String::new());
        while !self.drops_bodies()
            && let Some(step) = start.and_then(|from| self.next_step(&from, |object| !object.has_body()))
        {
            let whole = self
                .load_bodies(&step.snapshot, step.objects.clone(), Instant::now() + BATCH_TIMEOUT)
                .await?;
            self.exchange(step.objects, whole);

            start = step.next_key;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Returns whether the setting has changed. The lock waits for a writer that has seen the old one.
    fn set_drops_bodies(&self, drops_bodies: bool) -> bool {
        let _writer = self.shared.writer.lock();
        self.shared.drops_bodies.swap(drops_bodies, Ordering::Relaxed) != drops_bodies
    }

    /// Each step takes its own snapshot, so that the memory of the earlier ones is freed.
    fn next_step(&self, start: &str, is_due: impl Fn(&Object) -> bool) -> Option<Step> {
        let snapshot = self.view().ok()?.snapshot();
        let mut cursor = snapshot.cursor(Namespaces::All, start);
        let objects = cursor.next_batch(RANGE_BYTES_MAX, is_due);
        let next_key = cursor.next_object().map(|object| object.key().to_owned());
        Some(Step { snapshot, objects, next_key })
    }

    /// Replaces each of `old` that is still current by the same version in `new`.
    pub(crate) fn exchange(&self, old: Vec<Arc<Object>>, new: Vec<Arc<Object>>) {
        let _writer = self.shared.writer.lock();
        let Some(contents) = self.contents() else { return };
        let mut state = ResourceState::clone(&contents.state.load());

        let mut changes = Vec::new();
        for (old, new) in old.into_iter().zip(new) {
            let is_current = state.objects.get(old.key()).is_some_and(|current| Arc::ptr_eq(current, &old));
            // An eviction or a restore may have begun since `new` was made, and must not be undone.
            let is_in_wanted_form = new.has_body() != self.drops_bodies();
            if is_current && !Arc::ptr_eq(&old, &new) && is_in_wanted_form {
                state.insert(new.clone());
                changes.push(Change::new(new.revision(), Some(old), Some(new)));
            }
        }
        self.swap_unobserved(&contents, state, &changes);
    }
}

/// The objects that one step of an eviction or a restore exchanges.
struct Step {
    snapshot: Snapshot,
    objects: Vec<Arc<Object>>,
    /// Where the next step begins, or `None` after the last.
    next_key: Option<String>,
}
