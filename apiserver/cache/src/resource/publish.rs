//! Makes a new state of a resource visible to its observers, readers, event handlers and watchers, in this order.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{ByKey, DecodedValue, Residence, Resource};
use crate::invariants::debit;
use crate::memory::{TooLarge, cached_bytes};
use crate::node_index::NodeIndex;
use crate::object::Object;
use crate::observer::{Change, Observers};
use crate::snapshot::ResourceState;
use crate::watch::WatchError;

impl Resource {
    /// Replaces all objects, at a load or after a gap in the events. `values` must be in strict key order. If the
    /// observers of a first load do not fit, the resource is unloaded.
    pub(crate) fn replace(&self, values: Vec<DecodedValue>, revision: u64) {
        let _is_unloaded = self.replace_or_unload(values, revision, || self.set_residence(Residence::Cached));
    }

    /// Like [`Resource::replace`], but the resource counts as cached only after [`Resource::finish_load`].
    pub(crate) fn install(&self, values: Vec<DecodedValue>, revision: u64) -> Result<(), TooLarge> {
        self.replace_or_unload(values, revision, || self.shared.is_installed.store(true, Ordering::Relaxed))
    }

    /// If the objects fit, it calls `on_success` before any event can change them.
    fn replace_or_unload(
        &self,
        values: Vec<DecodedValue>,
        revision: u64,
        on_success: impl FnOnce(),
    ) -> Result<(), TooLarge> {
        let writer = self.shared.writer.lock();
        let outcome = self.replace_state(values, revision, |swap| self.reset_hub(revision, swap));
        if outcome.is_ok() {
            on_success();
        } else {
            drop(writer);
            self.unload();
        }
        outcome
    }

    /// Drops all objects without ending the watches. As for the functions below, the caller holds the writer's lock.
    pub(crate) fn clear(&self) {
        let _always_fits =
            self.replace_state(Vec::new(), self.current_revision(), |swap| self.shared.hub.publish(&[], swap));
    }

    /// Restarts the resource at `revision`, without objects. All watches end.
    pub(crate) fn reset_to_empty(&self, revision: u64) {
        let _always_fits = self.replace_state(Vec::new(), revision, |swap| self.reset_hub(revision, swap));
    }

    /// `under_hub_lock` must call its argument. After an error, observers lack some of the objects.
    #[expect(clippy::mutable_key_type, reason = "hash and order are those of the key, which does not change")]
    fn replace_state(
        &self,
        values: Vec<DecodedValue>,
        revision: u64,
        under_hub_lock: impl FnOnce(Box<dyn FnOnce() + '_>),
    ) -> Result<(), TooLarge> {
        let mut objects = Vec::with_capacity(values.len());
        let mut unreadable = Vec::new();
        for value in values {
            match value {
                DecodedValue::Object(object) => objects.push(self.kept_part(object)),
                DecodedValue::Unreadable(value) => unreadable.push(*value),
                DecodedValue::Foreign => {}
            }
        }

        let index: HashSet<ByKey> = objects.iter().cloned().map(ByKey).collect();
        let nodes = NodeIndex::new(&self.shared.spec.fields, &objects);
        let state = Arc::new(ResourceState::new(objects.clone(), revision));
        let replaced = self.shared.state.load_full();
        self.shared.pins.release_all();

        // The writer's lock keeps events out. The hub's is also taken by the task that applies those of other resources.
        let observed = self.show_all(&self.shared.observers, &objects);
        under_hub_lock(Box::new(|| {
            let mut current = self.shared.index.write();
            let mut current_nodes = self.shared.nodes.write();
            *current = index;
            *current_nodes = nodes;
            self.shared.unreadable.replace(unreadable);
            self.shared.state.store(state.clone());
        }));
        let outcome = observed.and_then(|()| self.show_all(&self.shared.event_handlers, &objects));

        self.shared.subtotal.set(cached_bytes(objects.iter()));
        self.shared.pins.record(replaced.objects.iter(), objects.iter());
        self.shared.freed_bytes.store(0, Ordering::Relaxed);
        outcome
    }

    /// Passes all objects to `observers`. A first load does so in steps, and gives up if memory runs out. A reload
    /// cannot, because the observers' indexes are in use and must never look incomplete.
    fn show_all(&self, observers: &Observers, objects: &[Arc<Object>]) -> Result<(), TooLarge> {
        if self.is_loaded() {
            observers.replace_in_steps(objects, None)
        } else {
            self.with_budget(|budget| observers.replace_in_steps(objects, budget))
        }
    }

    /// Publishes a state whose last change cannot be delivered as an event. All watches end.
    pub(crate) fn publish_gap(&self, state: ResourceState, changes: &[Change]) {
        let revision = state.changed;
        let state = Arc::new(state);
        self.reset_hub(revision, || self.swap(state, changes));
    }

    fn reset_hub(&self, revision: u64, publish: impl FnOnce()) {
        self.shared.hub.reset(revision, WatchError::Closed, || {
            publish();

            // The reads in progress may be of another history with the same revisions.
            self.shared.event_reads.forget_all();
            self.shared.body_reads.forget_all();

            let has_unreadable = !self.shared.unreadable.is_empty();
            self.shared.had_unreadable.store(has_unreadable, Ordering::Relaxed);
        });
    }

    /// Publishes a new state, with the changes that led to it from the last one.
    pub(crate) fn publish(&self, state: ResourceState, changes: Vec<Change>) {
        let state = Arc::new(state);
        self.shared.hub.publish(&changes, || self.swap(state, &changes));
        self.shared.metrics.received(changes.len());
    }

    fn swap(&self, state: Arc<ResourceState>, changes: &[Change]) {
        self.shared.observers.changed(changes);
        let freed_bytes = self.swap_unobserved(state, changes);
        self.shared.event_handlers.changed(changes);
        self.shared.freed_bytes.fetch_add(freed_bytes, Ordering::Relaxed);
    }

    /// Replaces the state for readers only. Returns the size of the objects that it no longer has.
    pub(crate) fn swap_unobserved(&self, state: Arc<ResourceState>, changes: &[Change]) -> usize {
        {
            let mut index = self.shared.index.write();
            let mut nodes = self.shared.nodes.write();
            for change in changes {
                nodes.update(change.before.as_ref(), change.after.as_ref());
                match (&change.before, &change.after) {
                    (_, Some(object)) => drop(index.replace(ByKey(object.clone()))),
                    (Some(object), None) => drop(index.remove(object.key())),
                    (None, None) => {}
                }
            }

            // Swap inside the lock, so that a get never returns a newer object than a subsequent list.
            self.shared.state.store(state);
        }

        let removed = changes.iter().filter_map(|change| change.before.as_ref());
        let added = changes.iter().filter_map(|change| change.after.as_ref());

        // A repaired value is removed after the swap, so that readers always find either it or its object.
        self.shared
            .unreadable
            .remove_repaired(added.clone().map(|object| (object.key(), object.revision())));

        let removed_bytes = cached_bytes(removed.clone());
        let bytes = self.cached_bytes() + cached_bytes(added.clone());
        self.shared.subtotal.set(debit("cached objects", bytes, removed_bytes));
        self.shared.pins.record(removed, added);
        removed_bytes
    }

    /// Frees the capacity that a resource needed when it was much larger.
    pub(crate) fn shrink_index(&self) {
        let mut index = self.shared.index.write();
        let objects = index.len();
        index.shrink_to(4 * objects);
    }
}
