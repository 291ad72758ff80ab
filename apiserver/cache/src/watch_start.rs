//! Starts watches, from the current state or after a revision. A start never waits for a read of the store.

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::error::StoreError;
use crate::resource::{Resource, View};
use crate::resource_metrics::ResourceMetrics;
use crate::snapshot::{Snapshot, SnapshotCursor};
use crate::watch::{
    Batch, BucketKey, Filter, Hub, Initial, Revisions, Scope, Selection, WatchError, WatchSource, WatchStart, Watcher,
};

/// The state of a resource at the moment of a subscription.
struct Origin {
    current: u64,
    is_cached: bool,
    /// The cached objects, if the watch begins with them.
    objects: Option<SnapshotCursor>,
}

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
        if let WatchStart::After(revision) = start {
            self.check_not_expired(revision)?;
        }

        let namespaced = self.spec().namespaced;
        let mut selection = Selection::new(scope, filter, namespaced);
        let (subscription, origin) = self
            .shared
            .hub
            .subscribe(selection.bucket_key(namespaced), || self.origin(start, &selection.scope));
        let Origin { current, is_cached, objects } =
            origin.inspect_err(|_| self.shared.hub.unsubscribe(&subscription))?;

        let (after, initial) = match (start, objects) {
            (WatchStart::After(revision), _) => (revision, Initial::default()),
            (WatchStart::State, Some(objects)) => (current, self.initial_from_cache(objects, &selection)),
            (WatchStart::State, None) => (current, self.initial_from_store(current, &selection.scope)),
        };

        // Encoded chunks are shared only among watchers that send all events of their bucket. A watch from a future
        // revision skips some, and so may one that starts while the resource is not cached.
        selection.shareable &= after <= current && is_cached;
        Ok(Watcher::new(Box::new(self.clone()), subscription, selection, initial, after))
    }

    /// Runs under the hub's lock, so that what it checks holds for the state with which the watch begins.
    fn origin(&self, start: WatchStart, scope: &Scope) -> Result<Origin, StoreError> {
        let view = match self.view() {
            Ok(view) => view,
            Err(_) if self.is_uncached() => {
                return Ok(Origin {
                    current: self.current_revision(),
                    is_cached: false,
                    objects: None,
                });
            }
            // An unload that comes after the subscription ends the watch. After an earlier one, it would get no events.
            Err(not_loaded) => return Err(not_loaded.into()),
        };

        let snapshot = view.snapshot();
        let objects = match start {
            WatchStart::State => {
                self.check_scope_readable(scope)?;
                Some(self.scope_cursor(&view, &snapshot, scope))
            }
            WatchStart::After(_) => None,
        };
        Ok(Origin { current: snapshot.revision(), is_cached: true, objects })
    }

    fn check_not_expired(&self, requested: u64) -> Result<(), WatchError> {
        WatchSource::check_not_skipped(self, requested)?;

        // A compacted revision can still be served if the ring has all events since.
        let oldest = self.compact_revision();
        if requested < oldest && requested < self.shared.hub.recent(|recent| recent.horizon()) {
            return Err(WatchError::Expired { requested, oldest });
        }
        Ok(())
    }

    /// Returns a cursor over the objects of a scope: one object, one node, one namespace, or all.
    fn scope_cursor(&self, view: &View<'_>, snapshot: &Snapshot, scope: &Scope) -> SnapshotCursor {
        if let Some(key) = scope.key(self.spec().namespaced) {
            return snapshot.cursor_for_key(&key);
        }

        view.node_cursor(snapshot, scope, "")
            .unwrap_or_else(|| snapshot.cursor(scope.namespaces(), ""))
    }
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

    fn check_not_skipped(&self, requested: u64) -> Result<(), WatchError> {
        match self.end_of_skip(requested) {
            Some(oldest) => Err(WatchError::Expired { requested, oldest }),
            None => Ok(()),
        }
    }

    fn read(&self, bucket: BucketKey, range: Revisions) -> BoxFuture<'static, Result<Batch, WatchError>> {
        Box::pin(self.clone().replay(bucket, range))
    }

    fn extend_index(&self, after: u64) -> BoxFuture<'static, Result<(), WatchError>> {
        Box::pin(self.clone().index_since(after))
    }

    fn metrics(&self) -> &ResourceMetrics {
        &self.shared.metrics
    }
}
