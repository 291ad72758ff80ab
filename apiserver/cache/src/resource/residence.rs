//! The states of a resource, and every transition between them. `docs/decisions/memory.md` has a diagram.

use std::sync::Arc;

use kuorum_proto::v1;
use tokio::time::Instant;

use super::contents::Contents;
use super::{DecodedValue, Resource};
use crate::error::StoreError;
use crate::memory::TooLarge;
use crate::policy::Evictable;

/// The keys that front-ends keep for themselves. They are few, and no reader expects to wait for them.
const INTERNAL_PREFIX: &str = "/registry/kuorum/";

/// Where the objects of a resource are read. It changes only under the writer's lock.
#[derive(Clone)]
pub(super) enum Residence {
    /// A load is due. Objects and pages are read from the store, and there are no watches.
    Loading(Staged),
    /// Like `Loading`, but the objects have not fit into memory, so the front-end is closed.
    Unloaded(Staged),
    /// All objects are in memory, with or without their bodies.
    Cached(Arc<Contents>),
    /// No object is in memory. All are read from the store, and watches work.
    Uncached,
    /// The store has dropped the resource. This state is final.
    Unregistered,
}

/// The objects that a load has shown to the observers. Readers get them once they have caught up with the events.
type Staged = Option<Arc<Contents>>;

impl Resource {
    /// Returns whether the resource is fully served, and follows the events.
    pub fn is_loaded(&self) -> bool {
        matches!(*self.shared.residence.borrow(), Residence::Cached(_) | Residence::Uncached)
    }

    /// Returns whether the resource waits for a load, which may still turn out not to fit.
    pub fn is_loading(&self) -> bool {
        matches!(*self.shared.residence.borrow(), Residence::Loading(_))
    }

    /// Returns whether the resource is not loaded, because it does not fit into memory.
    pub fn is_unloaded(&self) -> bool {
        matches!(*self.shared.residence.borrow(), Residence::Unloaded(_))
    }

    pub(crate) fn is_uncached(&self) -> bool {
        matches!(*self.shared.residence.borrow(), Residence::Uncached)
    }

    /// Returns the objects that readers may see.
    pub(crate) fn contents(&self) -> Option<Arc<Contents>> {
        match &*self.shared.residence.borrow() {
            Residence::Cached(contents) => Some(contents.clone()),
            _ => None,
        }
    }

    /// Returns the objects that the observers know, and that the accounts include.
    pub(crate) fn observed_contents(&self) -> Option<Arc<Contents>> {
        match &*self.shared.residence.borrow() {
            Residence::Cached(contents) => Some(contents.clone()),
            Residence::Loading(staged) | Residence::Unloaded(staged) => staged.clone(),
            Residence::Uncached | Residence::Unregistered => None,
        }
    }

    /// Waits until [`Resource::is_loaded`].
    ///
    /// # Errors
    /// [`StoreError::NotLoaded`] at the deadline, or if the resource is unregistered.
    pub async fn wait_loaded(&self, deadline: Instant) -> Result<(), StoreError> {
        let _ = tokio::time::timeout_at(deadline, self.loaded()).await;
        if self.is_loaded() { Ok(()) } else { Err(self.not_loaded().into()) }
    }

    /// Waits until the resource is loaded or unregistered.
    pub async fn loaded(&self) {
        self.wait_while(|residence| matches!(residence, Residence::Loading(_) | Residence::Unloaded(_)))
            .await;
    }

    /// Like [`Resource::loaded`], but also returns if the resource turns out not to fit.
    pub async fn load_attempted(&self) {
        self.wait_while(|residence| matches!(residence, Residence::Loading(_))).await;
    }

    async fn wait_while(&self, condition: fn(&Residence) -> bool) {
        let mut residence = self.shared.residence.subscribe();
        // The sender lives as long as `self`.
        let _ = residence.wait_for(|residence| !condition(residence)).await;
    }

    /// Whether the resource is fully served without any object in memory, and so is never unloaded.
    pub(crate) fn may_be_uncached(&self) -> bool {
        self.policy().evictable() == Some(Evictable::Everything)
    }

    pub(crate) fn may_be_unloaded(&self) -> bool {
        !self.may_be_uncached() && !self.spec().prefix.starts_with(INTERNAL_PREFIX)
    }

    /// Makes the resource `Cached` with these objects, which are in strict key order, and with the events that have
    /// followed them. All watches end. If the indexes do not fit, the resource is unloaded instead. The load began at
    /// `started`.
    pub(crate) fn replace(&self, values: Vec<DecodedValue>, revision: u64, backlog: &[v1::Event], started: Instant) {
        let writer = self.shared.writer.lock();
        if self.is_unregistered() {
            return;
        }

        let was_cached = self.contents().is_some();
        // A cached resource goes on serving. Any other stays hidden until it has caught up with the backlog.
        let publish = |contents: &Arc<Contents>| {
            if was_cached {
                self.enter(Residence::Cached(contents.clone()));
            } else {
                self.enter(Residence::Loading(Some(contents.clone())));
            }
        };
        if self.show(values, revision, started, publish).is_ok() {
            self.catch_up(backlog);
        } else {
            drop(writer);
            self.unload();
        }
    }

    /// Builds the indexes of a background load. Readers see its objects only after [`Resource::finish_load`].
    pub(crate) fn stage(&self, values: Vec<DecodedValue>, revision: u64, started: Instant) -> Result<(), TooLarge> {
        let _writer = self.shared.writer.lock();
        let Some(state) = self.absent_state() else { return Ok(()) };
        self.show(values, revision, started, |contents| self.enter(state(Some(contents.clone()))))
            .inspect_err(|TooLarge| self.leave_for(state(None), revision))
    }

    /// Drops what a load has staged, or the next one would need room beside it.
    pub(crate) fn abandon_load(&self) {
        let _writer = self.shared.writer.lock();
        if let Some(state) = self.absent_state() {
            self.leave_for(state(None), self.current_revision());
        }
    }

    /// Returns the current variant, if it is one of those that wait for a load.
    fn absent_state(&self) -> Option<fn(Staged) -> Residence> {
        match *self.shared.residence.borrow() {
            Residence::Loading(_) => Some(Residence::Loading),
            Residence::Unloaded(_) => Some(Residence::Unloaded),
            Residence::Cached(_) | Residence::Uncached | Residence::Unregistered => None,
        }
    }

    /// Makes a staged resource `Cached`, with the events that have arrived during its load.
    pub(crate) fn finish_load(&self, backlog: &[v1::Event]) {
        let _writer = self.shared.writer.lock();
        self.catch_up(backlog);
    }

    fn catch_up(&self, backlog: &[v1::Event]) {
        // An unload since the staging has dropped the objects.
        let Some(contents) = self.observed_contents() else { return };
        if !backlog.is_empty() {
            self.apply(&contents, &Vec::from_iter(backlog));
        }
        self.enter(Residence::Cached(contents));
    }

    /// Closes the front-end, and drops the objects. The backend loads them again once they fit.
    pub fn unload(&self) {
        if self.may_be_unloaded() {
            self.take_away(Residence::Unloaded(None));
        }
    }

    /// Drops the objects after a gap in the events, so that they are loaded in the background, as during a start.
    pub(crate) fn load_again(&self) {
        self.take_away(Residence::Loading(None));
    }

    fn take_away(&self, next: Residence) {
        let Some(context) = self.shared.context.upgrade() else { return };
        let polls_excluded = context.unloads.exclude_polls();
        let _writer = self.shared.writer.lock();
        if self.is_unregistered() {
            return;
        }

        // Requests and controllers must know of it before any index is emptied.
        let closes = matches!(next, Residence::Unloaded(_));
        context.unloads.record_loss(&self.spec().prefix, closes);
        drop(polls_excluded);

        self.leave_for(next, self.current_revision());
        // A list that is being sent would keep all objects in memory.
        self.shared.pins.abort_all();
    }

    /// Makes a cached resource `Uncached`. Its watches go on.
    pub(crate) fn uncache(&self) {
        let _writer = self.shared.writer.lock();
        if let Some(contents) = self.contents() {
            self.log_eviction();
            self.shared.hub.publish(&[], || self.enter(Residence::Uncached));
            self.forget(Some(contents));
            self.shared.hub.clear_ring();
        }
    }

    /// Takes the place of a load at `revision`. All watches end.
    pub(crate) fn start_uncached(&self, revision: u64) {
        let _writer = self.shared.writer.lock();
        if !self.is_loaded() {
            self.log_eviction();
        }
        self.leave_for(Residence::Uncached, revision);
    }

    /// The watchers still get their last events, because they may not be able to resume.
    pub(crate) fn unregister(&self) {
        let _writer = self.shared.writer.lock();
        let contents = self.observed_contents();
        self.enter(Residence::Unregistered);
        self.shared.hub.finish();
        self.shared.hub.clear_ring();
        self.forget(contents);
    }

    fn is_unregistered(&self) -> bool {
        matches!(*self.shared.residence.borrow(), Residence::Unregistered)
    }

    /// Enters a state without objects, and ends all watches.
    fn leave_for(&self, next: Residence, revision: u64) {
        let contents = self.observed_contents();
        self.reset_hub(revision, || self.enter(next));
        self.forget(contents);
    }

    fn enter(&self, next: Residence) {
        let is_absent = matches!(next, Residence::Loading(_) | Residence::Unloaded(_));
        self.shared.residence.send_replace(next);
        if !is_absent && let Some(context) = self.shared.context.upgrade() {
            context.unloads.record_return(&self.spec().prefix);
        }
    }
}
