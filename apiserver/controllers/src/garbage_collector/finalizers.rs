//! The two finalizers with which a terminating owner waits for the garbage collector.

use futures_util::{FutureExt, StreamExt, stream};

use super::graph::Dependent;
use super::item::{GcItem, Source};
use super::owners::{OwnerState, departed_owners};
use super::{FOREGROUND, GarbageCollector, ORPHAN};
use crate::runtime::{Action, Outcome};
use crate::{ControllerError, caches};

/// The dependents of one owner that are orphaned at a time.
const CONCURRENT_WRITES: usize = 32;

impl GarbageCollector {
    /// Has an owner's dependents deleted, and then removes `foregroundDeletion`. Upstream:
    /// `processDeletingDependentsItem`.
    pub(super) async fn wait_for_dependents(&self, owner: &GcItem) -> Outcome {
        let cause = |dependent: &Dependent| format!("waits for the deletion of its dependent {}", dependent.key);
        if let Some(blocker) = self.graph.register_waiting(&owner.meta.uid, &owner.key) {
            return Ok(Action::Wait(cause(&blocker)));
        }

        caches::catch_up(&self.app).await?;
        let dependents = self.graph.dependents(&owner.meta.uid);
        for dependent in &dependents {
            if self.is_pending(dependent).await? {
                // The graph has not queued those that came late.
                dependents
                    .iter()
                    .for_each(|dependent| self.queue.add_unless_stuck(&dependent.key));
                return Ok(Action::Poll(cause(dependent)));
            }
        }

        // The dependent's mirror has not seen it yet, and may miss it entirely.
        if self.is_blocked_in_extensions(owner).await {
            return Ok(Action::Poll("waits for a dependent in an extension API server".to_owned()));
        }

        self.remove_finalizer(owner, FOREGROUND).await?;
        Ok(Action::Done)
    }

    /// Whether the owner must wait for a dependent. One that does not block it still needs its turn, because it would
    /// later find an owner that no longer waits, and stay for as long as other finalizers keep that owner.
    async fn is_pending(&self, dependent: &Dependent) -> Result<bool, ControllerError> {
        if dependent.blocks {
            return Ok(true);
        }
        if self.queue.is_stuck(&dependent.key) {
            return Ok(false);
        }
        Ok(self.find(&dependent.key).await?.is_some_and(|item| !item.is_deleting()))
    }

    /// Removes an owner from its dependents' references, and then removes its `orphan` finalizer.
    pub(super) async fn orphan_dependents(&self, owner: &GcItem) -> Outcome {
        caches::catch_up(&self.app).await?;
        self.orphan_in_extensions(owner).await?;

        // That can take long, and a resource that is being reloaded by now has no links.
        caches::catch_up(&self.app).await?;
        let dependents = stream::iter(self.graph.dependents(&owner.meta.uid));
        let mut writes = dependents
            .map(|dependent| self.orphan_stored(dependent, owner).boxed())
            .buffer_unordered(CONCURRENT_WRITES);

        // A dependent that cannot be written keeps the owner, but not the other dependents.
        let mut result = Ok(());
        while let Some(written) = writes.next().await {
            result = result.and(written);
        }
        result?;

        self.remove_finalizer(owner, ORPHAN).await?;
        Ok(Action::Done)
    }

    async fn orphan_stored(&self, dependent: Dependent, owner: &GcItem) -> Result<(), ControllerError> {
        match self.find(&dependent.key).await? {
            Some(item @ GcItem { source: Source::Store(_), .. }) => self.orphan(&item, owner).await,
            _ => Ok(()),
        }
    }

    /// Removes `owner` from a dependent's references.
    ///
    /// Owners that are gone are removed with it, as the dependent's own turn would do while `owner` exists. If that
    /// turn came later, it would find only those, and delete the dependent.
    pub(super) async fn orphan(&self, dependent: &GcItem, owner: &GcItem) -> Result<(), ControllerError> {
        let mut removed = vec![owner.meta.uid.as_str()];

        if dependent.meta.owner_references.len() > 1 && !dependent.is_deleting() {
            // The dependent may be newer than the cache of another owner.
            caches::catch_up(&self.app).await?;
            let states = self.owner_states(dependent).await?;
            if !states.contains(&OwnerState::Unknown) {
                removed.extend(departed_owners(dependent, &states));
            }
        }

        self.remove_owners(dependent, &removed).await.map(drop)
    }
}
