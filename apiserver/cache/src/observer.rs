//! Observers, which derive indexes from a resource or react to its changes.

mod backlog;

use std::sync::Arc;

use parking_lot::RwLock;

use crate::memory::{MemoryBudget, TooLarge};
use crate::object::{Object, cached_bytes};
pub(crate) use backlog::Backlog;

/// The size of the objects in one step of [`replace_in_steps`], under a small memory limit.
const STEP_BYTES_MIN: usize = 256 << 10;

/// Receives every change of a resource, in order. With [`Resource::observe`](crate::Resource::observe) it is notified
/// before readers see the change, so a fence also covers the observer. With
/// [`Resource::add_event_handler`](crate::Resource::add_event_handler) it is notified afterwards. It runs in the task
/// that applies events, so it must be fast and must not block.
///
/// Unless the resource is always cached, its objects may lack their [bodies](Object::has_body).
pub trait Observer: Send + Sync {
    /// Replaces the full set of objects. Called at registration, after a load, and after a gap in the events.
    fn replaced(&self, objects: &[Arc<Object>]);

    /// Reports that the objects are not in memory until the next [`Observer::replaced`]. They still exist. The observer
    /// must free what it has built from them, and its readers must not conclude that there are none.
    fn unloaded(&self);

    /// Continues [`Observer::replaced`]. An observer that has no objects yet gets them in steps, between which the heap
    /// is measured.
    fn replaced_more(&self, objects: &[Arc<Object>]) {
        for object in objects {
            self.changed(None, Some(object));
        }
    }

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

    /// Puts `observer` in the place of its backlog.
    pub fn take_over(&self, backlog: &Arc<Backlog>, observer: Arc<dyn Observer>) {
        backlog.pass_to(&*observer);
        let mut observers = self.0.write();
        observers.retain(|other| !std::ptr::addr_eq(Arc::as_ptr(other), Arc::as_ptr(backlog)));
        observers.push(observer);
    }

    pub fn replace_in_steps(&self, objects: &[Arc<Object>], budget: Option<&MemoryBudget>) -> Result<(), TooLarge> {
        let observers = self.0.read();
        observers
            .iter()
            .try_for_each(|observer| replace_in_steps(&**observer, objects, budget))
    }

    pub fn unloaded(&self) {
        self.0.read().iter().for_each(|observer| observer.unloaded());
    }

    pub fn changed(&self, changes: &[Change]) {
        for observer in &*self.0.read() {
            for change in changes {
                observer.changed(change.before.as_ref(), change.after.as_ref());
            }
        }
    }
}

/// Passes `objects` to an observer, whose index can be several times as large as they are. With a `budget`, it does so
/// in steps, and gives up if memory runs out.
pub(crate) fn replace_in_steps(
    observer: &dyn Observer,
    objects: &[Arc<Object>],
    budget: Option<&MemoryBudget>,
) -> Result<(), TooLarge> {
    let Some(budget) = budget else {
        observer.replaced(objects);
        return Ok(());
    };

    // To measure the heap takes longer than a small step.
    let step_bytes = STEP_BYTES_MIN.max(budget.shares().significant_resource());
    let mut passed = step_len(objects, step_bytes);
    let mut passed_bytes = cached_bytes(objects[..passed].iter());
    observer.replaced(&objects[..passed]);

    while passed < objects.len() {
        if !budget.has_room_for(passed_bytes) {
            return Err(TooLarge);
        }

        let rest = &objects[passed..];
        let step = &rest[..step_len(rest, step_bytes)];
        observer.replaced_more(step);
        passed += step.len();
        passed_bytes += cached_bytes(step.iter());
    }
    Ok(())
}

fn step_len(objects: &[Arc<Object>], step_bytes: usize) -> usize {
    let mut bytes = 0;
    let has_space = |object: &&Arc<Object>| {
        let has_space = bytes < step_bytes;
        bytes += cached_bytes([*object].into_iter());
        has_space
    };
    objects.iter().take_while(has_space).count()
}
