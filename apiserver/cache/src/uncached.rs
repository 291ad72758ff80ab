//! A resource that is served from the store. Its hub knows which keys have changed at which revisions, and its readers
//! fetch the objects.

use std::sync::Arc;

use kuorum_proto::v1;

use crate::object::Object;
use crate::resource::{CachePolicy, Residence, Resource};
use crate::watch::Event;

impl Resource {
    /// Drops the objects and their history. Watches go on. Only the task that applies events may call this.
    pub(crate) fn evict(&self) {
        self.log_uncached();
        self.shared.residence.send_replace(Residence::Uncached);
        self.clear();
        self.shared.hub.shrink_ring(0, u64::MAX);
    }

    /// Takes the place of a load at `revision`. All watches end.
    pub(crate) fn start_uncached(&self, revision: u64) {
        if !self.is_loaded() {
            self.log_uncached();
        }
        self.install(Vec::new(), revision);
        self.shared.residence.send_replace(Residence::Uncached);
    }

    fn log_uncached(&self) {
        if self.policy() == CachePolicy::IfRoom {
            let prefix = &self.spec().prefix;
            tracing::warn!(prefix, "a resource does not fit into memory; serving it from the store until it does");
        }
    }

    /// Wakes the watchers and the event handlers that `events` may concern.
    pub(crate) fn announce(&self, events: &[&v1::Event]) {
        let placeholder = |event: &&v1::Event| {
            let object = Arc::new(Object::placeholder(self.relative_key(&event.key)?, event.revision)?);
            let after = (event.kind() == v1::event::Kind::Put).then(|| object.clone());
            Some(Event::new(event.revision, Some(object), after))
        };
        let events: Vec<Event> = events.iter().filter_map(placeholder).collect();
        self.shared.hub.announce(&events);
        for handler in &*self.shared.event_handlers.read() {
            events.iter().for_each(|event| handler.changed(event.before(), event.after()));
        }
        self.shared.metrics.received(events.len());
    }
}
