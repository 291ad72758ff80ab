//! Watches, which turn the changes of cached objects into keys of a queue.
//!
//! Their functions run in the task that applies the store's events, so they must be quick.

use std::sync::Arc;

use kuorum_cache::{Namespaces, Object, Observer, Resource};

use super::queue::Queue;

/// The objects in one step of a resync.
pub(super) const STEP_OBJECTS: usize = 256;

/// A change of one object. At least one of the versions is set.
#[derive(Clone, Copy)]
pub struct Change<'a> {
    pub before: Option<&'a Object>,
    pub after: Option<&'a Object>,
}

impl<'a> Change<'a> {
    /// Returns the object's last version.
    pub fn object(self) -> Option<&'a Object> {
        self.after.or(self.before)
    }

    /// Returns the object's `<namespace>/<name>` or `<name>`.
    pub fn key(self) -> Option<String> {
        self.object().map(|object| object.key().to_owned())
    }

    /// Returns the object if it is new, or is part of a resync.
    pub fn created(self) -> Option<&'a Object> {
        if self.before.is_none() { self.after } else { None }
    }

    pub fn deleted(self) -> Option<&'a Object> {
        if self.after.is_none() { self.before } else { None }
    }

    pub fn versions(self) -> impl Iterator<Item = &'a Object> {
        self.before.into_iter().chain(self.after)
    }
}

type Handler = Arc<dyn Fn(&Queue, Change<'_>) + Send + Sync>;

fn adding<I: IntoIterator<Item = String>>(keys: impl Fn(Change<'_>) -> I + Send + Sync + 'static) -> Handler {
    Arc::new(move |queue, change| keys(change).into_iter().for_each(|key| queue.add(&key)))
}

impl Queue {
    /// Adds the `keys` of each change of `resource`.
    ///
    /// In a resync, all objects of all watches pass as if they were new. It happens when the controller starts, and
    /// when the cache has missed changes of a watched resource.
    pub fn watch<I>(&self, resource: &Resource, keys: impl Fn(Change<'_>) -> I + Send + Sync + 'static)
    where
        I: IntoIterator<Item = String>,
    {
        self.watch_with(resource.clone(), adding(keys));
    }

    fn watch_with(&self, resource: Resource, handler: Handler) {
        resource.add_event_handler(Arc::new(Watch { queue: self.clone(), handler: handler.clone(), resyncs: true }));
        self.on_resync(Arc::new(move |queue, start| {
            // Without the objects the controller pauses, and begins again with a resync.
            let mut cursor = resource.view().ok()?.snapshot().cursor(Namespaces::All, start);
            for _ in 0..STEP_OBJECTS {
                handler(queue, Change { before: None, after: Some(cursor.next_object()?) });
            }
            Some(cursor.next_object()?.key().to_owned())
        }));
    }

    /// Like [`Queue::watch`], for `keys` that another watch adds in each resync. A resync skips these objects.
    pub fn watch_related<I>(&self, resource: &Resource, keys: impl Fn(Change<'_>) -> I + Send + Sync + 'static)
    where
        I: IntoIterator<Item = String>,
    {
        resource.add_event_handler(Arc::new(Watch { queue: self.clone(), handler: adding(keys), resyncs: true }));
    }

    /// Returns an event handler that adds the `keys` of each change, and has no part in resyncs.
    pub fn event_handler<I>(&self, keys: impl Fn(Change<'_>) -> I + Send + Sync + 'static) -> Arc<dyn Observer>
    where
        I: IntoIterator<Item = String>,
    {
        Arc::new(Watch { queue: self.clone(), handler: adding(keys), resyncs: false })
    }
}

struct Watch {
    queue: Queue,
    handler: Handler,
    resyncs: bool,
}

impl Observer for Watch {
    fn replaced(&self, _: &[Arc<Object>]) {
        if self.resyncs {
            self.queue.request_resync();
        }
    }

    fn replaced_more(&self, objects: &[Arc<Object>]) {
        self.replaced(objects);
    }

    /// Changes have been missed.
    fn unloaded(&self) {
        self.replaced(&[]);
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        // A front-end that does not lead need not decode the objects.
        if self.queue.is_open() {
            (self.handler)(
                &self.queue,
                Change {
                    before: before.map(Arc::as_ref),
                    after: after.map(Arc::as_ref),
                },
            );
        }
    }
}
