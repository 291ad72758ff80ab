//! Starts watches, from the current state or after a revision. A start never waits for a read of the store.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::past_objects::PastRange;
use crate::pinned::Pinned;
use crate::read_through::BATCH_TIMEOUT;
use crate::resource::Resource;
use crate::snapshot::{Snapshot, SnapshotCursor, SnapshotError};
use crate::watch::{
    Batch, Batches, BucketKey, Filter, Hub, Revisions, Scope, WatchError, WatchSource, WatchStart, Watcher,
    watch_selection,
};

impl Resource {
    /// Begins a watch of the objects in `scope` for which `filter` holds. Waits for the initial load until `deadline`.
    pub async fn watch(
        &self,
        start: WatchStart,
        scope: Scope,
        filter: Option<Filter>,
        deadline: Instant,
    ) -> Result<Watcher, WatchError> {
        self.wait_loaded(deadline).await?;
        self.check_start(start, &scope)?;
        let namespaced = self.spec().namespaced;
        let (subscription, (current, cached)) = self.shared.hub.subscribe(&scope, namespaced, || {
            let initial =
                |snapshot: &Snapshot| (start == WatchStart::State).then(|| self.scope_cursor(snapshot, &scope));
            match self.if_cached(Resource::snapshot) {
                Some(snapshot) => (snapshot.revision, Some(initial(&snapshot))),
                None => (self.current_revision(), None),
            }
        });
        let is_cached = cached.is_some();
        let initial = match cached {
            None if start == WatchStart::State => {
                let none_yet = Snapshot::from_sorted(Vec::new(), current).cursor("", "");
                (Some(none_yet), Some(batches(self.range_at(current, &scope, ""))))
            }
            cached => (cached.flatten(), None),
        };
        let after = match start {
            WatchStart::State => current,
            WatchStart::After(revision) => revision,
        };
        let mut selection = watch_selection(scope, filter, namespaced);
        // A watch from a future revision skips events that others get, and so may one that starts during a load.
        selection.shareable &= after <= current && is_cached;
        Ok(Watcher::new(Box::new(self.clone()), subscription, selection, initial, after))
    }

    fn check_start(&self, start: WatchStart, scope: &Scope) -> Result<(), WatchError> {
        let namespace = scope.namespace.as_deref().unwrap_or("");
        match (start, &scope.name) {
            (WatchStart::State, Some(name)) => self.check_readable(namespace, name)?,
            (WatchStart::State, None) => self.check_all_readable(namespace)?,
            (WatchStart::After(requested), _) => {
                let oldest = self.compact_revision();
                if requested < oldest && requested < self.shared.hub.recent(|recent| recent.horizon()) {
                    return Err(WatchError::Expired { requested, oldest });
                }
            }
        }
        Ok(())
    }

    /// Returns a cursor over the objects of a scope: one object, one node, one namespace, or all.
    fn scope_cursor(&self, snapshot: &Snapshot, scope: &Scope) -> SnapshotCursor {
        match scope.key(self.spec().namespaced) {
            Some(key) => snapshot.cursor_for_key(&key),
            None => (self.node_cursor(snapshot, scope, ""))
                .unwrap_or_else(|| snapshot.cursor(scope.namespace.as_deref().unwrap_or(""), "")),
        }
    }
}

/// Each read has its own task, so that a client that stops reading cannot keep its turn.
fn batches(range: PastRange) -> Batches {
    let read = async |mut range: PastRange| match range.next_batch(usize::MAX, Instant::now() + BATCH_TIMEOUT).await {
        Ok(batch) => Ok(batch.map(|batch| (batch, range))),
        Err(SnapshotError::Compacted { requested, oldest }) => Err(WatchError::Expired { requested, oldest }),
        Err(SnapshotError::Future { .. }) => Err(WatchError::Closed),
        Err(SnapshotError::Store(error)) => Err(error.into()),
    };
    let in_task = move |range| {
        AbortOnDropHandle::new(tokio::spawn(read(range))).map(|read| read.unwrap_or(Err(WatchError::Closed)))
    };
    Box::pin(futures_util::stream::try_unfold(range, in_task))
}

impl WatchSource for Resource {
    fn hub(&self) -> &Hub {
        &self.shared.hub
    }

    fn current_revision(&self) -> u64 {
        Resource::current_revision(self)
    }

    fn compact_revision(&self) -> u64 {
        Resource::compact_revision(self)
    }

    fn pin(&self, cursor: &mut SnapshotCursor) -> Option<Pinned> {
        self.pin_cursor(cursor)
    }

    fn read(&self, bucket: BucketKey, range: Revisions) -> BoxFuture<'static, Result<Batch, WatchError>> {
        Box::pin(self.clone().replay(bucket, range))
    }

    fn extend_index(&self, after: u64) -> BoxFuture<'static, Result<(), WatchError>> {
        Box::pin(self.clone().index_since(after))
    }

    fn watcher_terminated(&self) {
        self.shared.metrics.watcher_terminated();
    }
}
