//! Takes a resource that does not fit into memory back to the state that it has before its first load.

use std::sync::atomic::Ordering;

use super::{Residence, Resource};
use crate::policy::Evictable;

/// The keys that front-ends keep for themselves. They are few, and no reader expects to wait for them.
const INTERNAL_PREFIX: &str = "/registry/kuorum/";

impl Resource {
    /// Whether the resource is fully served without any object in memory, and so is never unloaded.
    pub(crate) fn may_be_uncached(&self) -> bool {
        self.policy().evictable() == Some(Evictable::Everything)
    }

    pub(crate) fn may_be_unloaded(&self) -> bool {
        !self.may_be_uncached() && !self.spec().prefix.starts_with(INTERNAL_PREFIX)
    }

    /// Drops all objects and what observers have built from them, and ends the watches. The backend loads the resource
    /// again once it fits.
    pub fn unload(&self) {
        let Some(store) = self.shared.store.upgrade() else { return };
        let polls_excluded = store.unloads.exclude_polls();
        let _writer = self.shared.writer.lock();
        if !self.may_be_unloaded() || self.shared.is_unregistered.load(Ordering::Relaxed) {
            return;
        }

        if !self.is_unloaded() {
            tracing::error!(
                prefix = self.spec().prefix,
                "a resource does not fit into memory; it is unloaded, and this front-end is not ready until it does"
            );
        }
        self.set_residence(Residence::Unloaded);
        drop(polls_excluded);

        self.shared.is_installed.store(false, Ordering::Relaxed);
        self.reset_to_empty(self.current_revision());
        // A list that is being sent would keep all objects in memory.
        self.shared.pins.evict_all();
    }
}
