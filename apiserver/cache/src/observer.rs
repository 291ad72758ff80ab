//! Observers, which derive indexes from a resource or react to its changes.

use std::sync::Arc;

use parking_lot::RwLock;

use crate::object::Object;

/// Receives every change of a resource, in order. With [`Resource::observe`](crate::Resource::observe) it is notified
/// before readers see the change, so a fence also covers the observer. With
/// [`Resource::add_event_handler`](crate::Resource::add_event_handler) it is notified afterwards. It runs in the task
/// that applies events, so it must be fast and must not block.
///
/// Unless the resource is always cached, its objects may lack their [bodies](Object::has_body).
pub trait Observer: Send + Sync {
    /// Replaces the full set of objects. Called at registration, after the initial load, and after a gap in the
    /// events.
    fn replaced(&self, objects: &[Arc<Object>]);

    /// Reports a change to one object. At least one of `before` and `after` is set.
    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>);
}

/// The previous and new state of one object.
pub(crate) struct Change {
    pub revision: u64,
    pub before: Option<Arc<Object>>,
    pub after: Option<Arc<Object>>,
    /// The new version for watchers, if the cache does not keep its body.
    pub whole: Option<Arc<Object>>,
}

impl Change {
    pub fn new(revision: u64, before: Option<Arc<Object>>, after: Option<Arc<Object>>) -> Self {
        Change { revision, before, after, whole: None }
    }
}

/// The observers of a resource that are notified at the same moment.
#[derive(Default)]
pub(crate) struct Observers(RwLock<Vec<Arc<dyn Observer>>>);

impl Observers {
    pub fn add(&self, observer: Arc<dyn Observer>) {
        self.0.write().push(observer);
    }

    pub fn replaced<'a>(&self, objects: impl Iterator<Item = &'a Arc<Object>>) {
        let observers = self.0.read();
        if !observers.is_empty() {
            let objects: Vec<Arc<Object>> = objects.cloned().collect();
            observers.iter().for_each(|observer| observer.replaced(&objects));
        }
    }

    pub fn changed(&self, changes: &[Change]) {
        for observer in &*self.0.read() {
            for change in changes {
                observer.changed(change.before.as_ref(), change.after.as_ref());
            }
        }
    }
}
