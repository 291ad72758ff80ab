//! A resource of which no object is in memory, because of [`Evictable::Everything`](crate::Evictable). Its readers use
//! the store, as they do for a past revision. Its events lack the previous version.

use std::sync::Arc;

use kuorum_proto::v1;

use crate::object::Object;
use crate::observer::Change;
use crate::policy::CachePolicy;
use crate::resource::Resource;

impl Resource {
    pub(crate) fn log_eviction(&self) {
        if let CachePolicy::IfRoom(_) = self.policy() {
            let prefix = &self.spec().prefix;
            tracing::warn!(prefix, "a resource does not fit into memory; serving it from the store until it does");
        }
    }

    /// Passes `events` on to the watchers and the event handlers.
    pub(crate) fn relay(&self, events: &[&v1::Event]) {
        // A load reads at the member's revision, which can be ahead of the session. Earlier events are skipped.
        let newest = self.shared.hub.recent(|recent| recent.newest());
        let new_events = events.iter().filter(|event| event.revision > newest);
        let changes: Vec<Change> = new_events.filter_map(|event| self.change_of(event)).collect();

        self.shared
            .hub
            .publish(&changes, || self.shared.event_handlers.changed(&changes));
        self.shared.metrics.received(changes.len());
    }

    /// An unreadable value passes as a deletion, for which each watcher reads the store, and finds the error there.
    fn change_of(&self, event: &v1::Event) -> Option<Change> {
        let whole = match event.kind() {
            v1::event::Kind::Put => self
                .decode_uncached(&event.key, &event.value, event.create_revision, event.revision)
                .ok()
                .flatten(),
            v1::event::Kind::Delete => None,
        };

        let is_creation = whole.is_some() && event.create_revision == event.revision;
        let before = if is_creation {
            None
        } else {
            Some(Object::unknown(self.relative_key(&event.key)?))
        };
        Some(Change {
            revision: event.revision,
            before: before.map(Arc::new),
            after: whole.clone(),
            whole,
        })
    }
}
