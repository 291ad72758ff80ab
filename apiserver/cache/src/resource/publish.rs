//! Makes a new state of a resource visible to its observers, readers, event handlers and watchers, in this order. The
//! callers hold the writer's lock.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::time::Instant;

use super::contents::Contents;
use super::{DecodedValue, Resource};
use crate::invariants::debit;
use crate::memory::TooLarge;
use crate::object::{Object, cached_bytes};
use crate::observer::Change;
use crate::snapshot::ResourceState;
use crate::transform::Resolved;
use crate::watch::WatchError;

impl Resource {
    /// Replaces all objects, and ends the watches. `publish` must make the new contents those of the resource, which it
    /// does under the hub's lock. After an error, the observers lack some of the objects.
    pub(super) fn show(
        &self,
        values: Vec<DecodedValue>,
        revision: u64,
        started: Instant,
        publish: impl FnOnce(&Arc<Contents>),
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

        let contents = Arc::new(Contents::new(&self.spec().fields, &objects, unreadable, revision));
        let replaced = self.observed_contents();
        // Indexes that are in use must never look incomplete. Others are built in steps, for as long as they fit.
        let context = self.shared.context.upgrade();
        let budget = if self.is_loaded() {
            None
        } else {
            self.index_budget(context.as_deref())
        };

        // The hub's lock is also taken by the task that applies the events of other resources, so this comes before it.
        let observed = self.shared.observers.replace_in_steps(&objects, budget);
        self.reset_hub(revision, || publish(&contents));
        self.shared.metrics.initialized(revision, started.elapsed());
        self.account_for_all(replaced, &objects);
        observed.and_then(|()| self.shared.event_handlers.replace_in_steps(&objects, budget))
    }

    /// Frees what has been derived from `contents`, which readers can no longer get.
    pub(super) fn forget(&self, contents: Option<Arc<Contents>>) {
        self.shared.observers.unloaded();
        self.shared.event_handlers.unloaded();
        self.account_for_all(contents, &[]);
    }

    fn account_for_all(&self, replaced: Option<Arc<Contents>>, objects: &[Arc<Object>]) {
        let replaced = replaced.map(|contents| contents.state.load_full()).unwrap_or_default();
        self.shared.pins.release_all();
        self.account_for(replaced.objects.iter(), objects.iter());
        self.revise_estimate(replaced.objects.iter(), objects.iter());
        self.shared.freed_bytes.store(0, Ordering::Relaxed);
    }

    /// Returns the memory of the `removed` objects.
    fn account_for<'a>(
        &self,
        removed: impl Iterator<Item = &'a Arc<Object>> + Clone,
        added: impl Iterator<Item = &'a Arc<Object>> + Clone,
    ) -> usize {
        let removed_bytes = cached_bytes(removed.clone());
        let bytes = self.cached_bytes() + cached_bytes(added.clone());
        self.shared.subtotal.set(debit("cached objects", bytes, removed_bytes));
        self.shared.pins.record(removed, added);
        removed_bytes
    }

    /// Publishes a state in which a value has become unreadable, or has ceased to be so. No event can tell that, so all
    /// watches end. Their clients resume from the store, which has the event or the error.
    pub(crate) fn publish_gap(
        &self,
        contents: &Contents,
        mut state: ResourceState,
        changes: &[Change],
        resolved: &Resolved,
    ) {
        state.omits_values = contents.unreadable.len() > resolved.len();
        self.reset_hub(state.changed, || self.swap(contents, state, changes, resolved));
    }

    pub(super) fn reset_hub(&self, revision: u64, publish: impl FnOnce()) {
        self.shared.hub.reset(revision, WatchError::Closed, || {
            publish();

            // The reads in progress may be of another history with the same revisions.
            self.shared.event_reads.forget_all();
            self.shared.body_reads.forget_all();
        });
    }

    /// Publishes a new state, with the changes that led to it from the last one.
    pub(crate) fn publish(&self, contents: &Contents, state: ResourceState, changes: Vec<Change>) {
        self.shared.metrics.advanced(state.changed);
        self.shared
            .hub
            .publish(&changes, || self.swap(contents, state, &changes, &Resolved::new()));
        self.shared.metrics.received(changes.len());
    }

    fn swap(&self, contents: &Contents, state: ResourceState, changes: &[Change], resolved: &Resolved) {
        self.shared.observers.changed(changes);
        contents.swap(Arc::new(state), changes);
        let freed_bytes = self.account_for(removed(changes), added(changes));
        self.shared.freed_bytes.fetch_add(freed_bytes, Ordering::Relaxed);
        self.charge(changes);

        contents.unreadable.remove(resolved);
        self.shared.event_handlers.changed(changes);
    }

    /// Replaces the state for readers only, by one with other forms of the same versions.
    pub(crate) fn swap_unobserved(&self, contents: &Contents, state: ResourceState, changes: &[Change]) {
        contents.swap(Arc::new(state), changes);
        self.account_for(removed(changes), added(changes));
        self.revise_estimate(removed(changes), added(changes));
    }
}

fn removed(changes: &[Change]) -> impl Iterator<Item = &Arc<Object>> + Clone {
    changes.iter().filter_map(|change| change.before.as_ref())
}

fn added(changes: &[Change]) -> impl Iterator<Item = &Arc<Object>> + Clone {
    changes.iter().filter_map(|change| change.after.as_ref())
}
