//! Observers, which derive indexes from a resource or react to its changes.

use std::sync::Arc;

use crate::object::Object;

/// Receives every change of a resource, in order. With [`Resource::observe`](crate::Resource::observe) it is notified
/// before readers see the change, so a fence also covers the observer. With
/// [`Resource::add_event_handler`](crate::Resource::add_event_handler) it is notified afterwards. It runs in the task
/// that applies events, so it must be fast and must not block.
///
/// A resource that is not cached looks empty. Its event handlers get a [placeholder](Object::is_placeholder) in place of
/// each version, and also as the version before a creation.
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
}
