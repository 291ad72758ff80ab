//! Starts watches from the current state, from the ring, or from the store's past events if the ring is too short.

use std::sync::Arc;

use kuorum_proto::v1;
use tokio::time::Instant;

use crate::error::StoreError;
use crate::pinned::Pinned;
use crate::resource::Resource;
use crate::snapshot::{Snapshot, SnapshotError};
use crate::watch::{
    BucketKey, Event, Filter, Hub, Lookup, Scope, WatchError, WatchSource, WatchStart, Watcher, watch_selection,
};

/// Maximum size of the past events that a new watch may load into memory. Beyond this the watch expires and the
/// client relists.
pub(crate) const REPLAY_BYTES_MAX: usize = 32 << 20;
/// A watcher that has missed more revisions than this reads the whole range, instead of each of them.
const SINGLE_READS_MAX: usize = 64;

impl Resource {
    /// Begins a watch of the objects in `scope` for which `filter` holds.
    pub async fn watch(
        &self,
        start: WatchStart,
        scope: Scope,
        filter: Option<Filter>,
        deadline: Instant,
    ) -> Result<Watcher, WatchError> {
        let namespaced = self.spec().namespaced;
        if start == WatchStart::State {
            match (&scope.name, &scope.namespace) {
                (Some(name), namespace) => self.check_readable(namespace.as_deref().unwrap_or(""), name),
                (None, namespace) => self.check_all_readable(namespace.as_deref().unwrap_or("")),
            }?;
        }
        let after = match start {
            WatchStart::State => u64::MAX,
            WatchStart::After(revision) => revision,
        };
        let (mut subscription, (cached, initial)) = self.shared.hub.subscribe(&scope, namespaced, after, || {
            let snapshot = self.snapshot();
            (snapshot.state.changed, (start == WatchStart::State).then(|| self.scope_cursor(&snapshot, &scope)))
        });
        let (horizon, bucket) = (subscription.horizon, subscription.key.clone());
        // The watcher already has everything up to `skip`, from its initial objects or its start revision.
        let skip = if initial.is_some() { cached } else { after };
        let mut selection = watch_selection(scope, filter, namespaced);
        // A watch from a future revision skips events that others get.
        selection.shareable &= skip <= cached;
        let recent = std::mem::take(&mut subscription.backlog);
        let mut watcher = Watcher::new(Box::new(self.clone()), subscription, selection, initial, skip);
        if let WatchStart::After(revision) = start
            && revision < horizon
        {
            let missed = self.missed_events(&bucket, revision, horizon, deadline).await?;
            watcher.replay_past(missed.into_iter().chain(recent));
        } else {
            watcher.replay_ring(&recent);
        }
        Ok(watcher)
    }

    /// Returns a cursor over the objects of a scope: one object, one node, one namespace, or all.
    fn scope_cursor(&self, snapshot: &Snapshot, scope: &Scope) -> crate::snapshot::SnapshotCursor {
        let namespace = scope.namespace.as_deref().unwrap_or("");
        let key = match (&scope.name, self.spec().namespaced, namespace) {
            (Some(name), false, _) => name.clone(),
            (Some(_), true, "") | (None, _, _) => {
                return self.node_cursor(snapshot, scope, "").unwrap_or_else(|| snapshot.cursor(namespace, ""));
            }
            (Some(name), true, namespace) => [namespace, "/", name].concat(),
        };
        snapshot.cursor_for_key(&key)
    }

    /// Reads the events in `(after, up_to]` that may match `bucket` from the store.
    async fn missed_events(
        &self,
        bucket: &BucketKey,
        after: u64,
        up_to: u64,
        deadline: Instant,
    ) -> Result<Vec<Arc<Event>>, WatchError> {
        let lookup = || self.shared.hub.past(|past| past.lookup(bucket, after, up_to));
        let mut found = lookup();
        if let Lookup::UnknownUpTo(_) = found {
            let indexing = tokio::time::timeout_at(deadline, self.shared.indexing.lock());
            let _indexing = indexing.await.map_err(|_| StoreError::Deadline)?;
            if let Lookup::UnknownUpTo(unknown) = lookup() {
                let events = self.index_past_events(after, unknown, deadline).await?;
                if unknown == up_to {
                    return Ok(events);
                }
            }
            found = lookup();
        }
        // The store may have compacted revisions that are still indexed.
        let oldest = self.shared.store.upgrade().map_or(0, |store| store.progress.compacted());
        match found {
            _ if after < oldest => Err(WatchError::Expired { requested: after, oldest }),
            Lookup::Refused => Err(WatchError::Expired { requested: after, oldest: up_to }),
            Lookup::Revisions(revisions) if revisions.len() <= SINGLE_READS_MAX => {
                let mut events = Vec::new();
                for revision in revisions {
                    events.extend(self.past_events(revision - 1, revision, deadline).await?);
                    if events.iter().map(|event| event.versions_bytes()).sum::<usize>() > REPLAY_BYTES_MAX {
                        return Err(WatchError::Expired { requested: after, oldest });
                    }
                }
                Ok(events)
            }
            _ => self.past_events(after, up_to, deadline).await,
        }
    }

    /// Like [`Resource::past_events`], and tells the hub's index the outcome.
    async fn index_past_events(
        &self,
        after: u64,
        up_to: u64,
        deadline: Instant,
    ) -> Result<Vec<Arc<Event>>, WatchError> {
        let events = self.past_events(after, up_to, deadline).await;
        self.shared.hub.past(|past| match &events {
            Ok(events) => past.prepend(after, up_to, events),
            Err(WatchError::Expired { .. }) => past.refuse(after, up_to),
            Err(WatchError::Store(_)) => {}
        });
        events
    }

    /// Reads the events in `(after, up_to]` from the store.
    async fn past_events(&self, after: u64, up_to: u64, deadline: Instant) -> Result<Vec<Arc<Event>>, WatchError> {
        let expired = |oldest| WatchError::Expired { requested: after, oldest };
        let Some(store) = self.shared.store.upgrade() else {
            return Err(expired(up_to));
        };
        let events = match store.events(&self.spec().prefix, after, up_to, deadline).await {
            Ok(events) => events,
            Err(SnapshotError::Store(error)) => return Err(WatchError::Store(error)),
            Err(SnapshotError::Compacted { oldest, .. }) => return Err(expired(oldest)),
            Err(SnapshotError::Future { current, .. }) => return Err(expired(current)),
        };
        let events = events.iter().filter_map(|event| self.decode_past_event(event).transpose());
        events.map(|event| event.map(Arc::new).map_err(WatchError::Store)).collect()
    }

    fn decode_past_event(&self, event: &v1::Event) -> Result<Option<Event>, StoreError> {
        let before = match event.prev_revision {
            0 => None,
            revision => self.decode_uncached(&event.key, &event.prev_value, event.create_revision, revision)?,
        };
        let after = match event.kind() {
            v1::event::Kind::Put => {
                self.decode_uncached(&event.key, &event.value, event.create_revision, event.revision)?
            }
            v1::event::Kind::Delete => None,
        };
        Ok((before.is_some() || after.is_some()).then(|| Event::new(0, event.revision, before, after)))
    }
}

impl WatchSource for Resource {
    fn hub(&self) -> &Hub {
        &self.shared.hub
    }

    fn current_revision(&self) -> u64 {
        Resource::current_revision(self)
    }

    fn pin(&self, snapshot: &Snapshot) -> Pinned {
        Resource::pin(self, snapshot)
    }

    fn pin_bytes(&self, bytes: usize) -> Option<Pinned> {
        self.shared.store.upgrade().map(|store| store.pins.pin_bytes(bytes))
    }

    fn watcher_terminated(&self) {
        self.shared.metrics.watcher_terminated();
    }
}
