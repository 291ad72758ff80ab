//! The objects of a resource at a past revision: from memory if possible, and otherwise from the store in batches.

use std::sync::Arc;

use bytes::Bytes;
use tokio::time::{Duration, Instant, timeout_at};

use crate::context::PastKeys;
use crate::error::StoreError;
use crate::key::prefix_end;
use crate::resource::Resource;
use crate::slow_path::SlowPath;
use crate::snapshot::{ResourceState, Snapshot, SnapshotError};
use crate::watch::{Revisions, Scope};

/// Maximum objects in a batch, enough for the default page of kubectl and client-go.
const BATCH_OBJECTS_MAX: usize = 512;
/// For one batch of a reader that has no deadline.
pub(crate) const BATCH_TIMEOUT: Duration = Duration::from_secs(60);

impl Resource {
    /// Returns the objects at `revision` if that needs no read of the store. See also [`Resource::is_complete`].
    pub fn snapshot_in_memory(&self, revision: u64) -> Result<Option<Snapshot>, SnapshotError> {
        Ok(self.existing_snapshot(revision)?.or_else(|| self.rewind(revision)))
    }

    /// Returns all objects at `revision`, from the store unless that snapshot exists. Concurrent callers share a read.
    pub async fn snapshot_at(&self, revision: u64, deadline: Instant) -> Result<Snapshot, SnapshotError> {
        let _one_at_a_time = timeout_at(deadline, self.shared.loading.lock())
            .await
            .map_err(|_| StoreError::Deadline)?;

        if let Some(snapshot) = self
            .existing_snapshot(revision)?
            .filter(|snapshot| !snapshot.state.omits_values)
        {
            return Ok(snapshot);
        }

        let mut range = self.range_at(revision, &Scope::default(), "");
        let mut objects = Vec::new();
        while let Some(batch) = range.next_batch(usize::MAX, deadline).await? {
            objects.extend(batch.iter().cloned());
            // The resource may have been much larger at that revision than it is now.
            if self
                .shared
                .context
                .upgrade()
                .is_some_and(|context| context.memory.is_exhausted())
            {
                return Err(StoreError::HeapFull("the list does not fit into memory; use a limit").into());
            }
        }

        let snapshot = Snapshot::from_sorted(objects, revision);
        self.retain(&snapshot);
        Ok(snapshot)
    }

    /// Begins to read the key range of `scope` at `revision` from the store, from the key `start` on.
    pub fn range_at(&self, revision: u64, scope: &Scope, start: &str) -> PastRange {
        let prefix = &self.spec().prefix;
        let (first, end) = match (scope.key(self.spec().namespaced), &scope.namespace) {
            (Some(key), _) => (format!("{prefix}{key}"), format!("{prefix}{key}\0").into()),
            // '0' is the character after '/'.
            (None, Some(namespace)) => (format!("{prefix}{namespace}/"), format!("{prefix}{namespace}0").into()),
            (None, None) => (prefix.clone(), prefix_end(prefix.as_bytes())),
        };
        PastRange {
            resource: self.clone(),
            revision,
            next: first.max(format!("{prefix}{start}")).into(),
            end,
        }
    }

    /// Returns the current snapshot if nothing has changed since `revision`, or the one that a paged list retains.
    fn existing_snapshot(&self, revision: u64) -> Result<Option<Snapshot>, SnapshotError> {
        self.check_not_skipped(revision)?;
        let Ok(view) = self.view() else { return Ok(None) };

        // Fail even if the snapshot is still in memory, because conformance tests wait for a continue token to expire.
        let oldest = self.compact_revision();
        if revision < oldest {
            return Err(SnapshotError::Compacted { requested: revision, oldest });
        }

        let current = view.snapshot();
        if revision > current.revision {
            return Err(SnapshotError::Future { requested: revision, current: current.revision });
        }
        if current.state.changed <= revision {
            return Ok(Some(Snapshot { revision, ..current }));
        }
        Ok(self.shared.pins.retained(revision))
    }

    fn check_not_skipped(&self, requested: u64) -> Result<(), SnapshotError> {
        match self.end_of_skip(requested) {
            Some(oldest) => Err(SnapshotError::Compacted { requested, oldest }),
            None => Ok(()),
        }
    }

    /// Undoes the events after `revision` in a copy of the current state, if the ring has all of them.
    fn rewind(&self, revision: u64) -> Option<Snapshot> {
        // The state and the events are taken under the hub's lock, so that they belong together.
        let (mut state, events) = self.shared.hub.recent(|recent| {
            if revision < recent.horizon() {
                return None;
            }

            let state = ResourceState::clone(&self.contents()?.state.load());
            let events: Vec<_> = recent
                .in_ring(Revisions { after: revision, up_to: u64::MAX })
                .cloned()
                .collect();
            Some((state, events))
        })?;

        for event in events.iter().rev() {
            match event.before() {
                Some(before) => state.insert(before.clone()),
                None => state.remove(event.after()?.key()),
            };
        }

        Some(Snapshot {
            state: Arc::new(ResourceState { changed: revision, ..state }),
            revision,
        })
    }
}

/// A range of keys at a past revision, which is read from the store as far as the caller needs it.
pub struct PastRange {
    resource: Resource,
    revision: u64,
    /// The store keys in `next..end` have not been read.
    next: Bytes,
    end: Bytes,
}

impl PastRange {
    /// Reads up to `count` further objects, or returns `None` at the end.
    pub async fn next_batch(&mut self, count: usize, deadline: Instant) -> Result<Option<Snapshot>, SnapshotError> {
        if self.is_exhausted() {
            return Ok(None);
        }

        self.resource.check_not_skipped(self.revision)?;
        let context = self.resource.shared.context.upgrade().ok_or(StoreError::Deadline)?;
        let _turn = timeout_at(deadline, context.reads.for_lists.acquire())
            .await
            .map_err(|_| StoreError::Deadline)?;

        let count = count.clamp(1, BATCH_OBJECTS_MAX);
        let PastKeys { kvs, is_cut } = context
            .range_at(self.next.clone()..self.end.clone(), self.revision, count, deadline)
            .await?;
        self.next = match kvs.last() {
            // A zero byte gives the smallest key after the last one.
            Some(last) if is_cut => [&last.key, &b"\0"[..]].concat().into(),
            _ => self.end.clone(),
        };
        SlowPath::StoreRead.count_all(kvs.len());

        let mut objects = Vec::with_capacity(kvs.len());
        for kv in &kvs {
            let object = self
                .resource
                .decode_past(&kv.key, &kv.value, kv.create_revision, kv.mod_revision)?;
            objects.extend(object);
        }
        Ok(Some(Snapshot::from_sorted(objects, self.revision)))
    }

    /// Returns whether nothing is left to read. Otherwise the next batch may still be empty.
    pub fn is_exhausted(&self) -> bool {
        self.next >= self.end
    }

    /// Estimates the number of unread objects by the cached ones. To count them, a member would read them all.
    pub fn estimate_remaining(&self) -> usize {
        let objects = &self.resource.state_in_memory().objects;
        let rank = |key: &[u8]| self.resource.relative_key(key).map_or(objects.len(), |key| objects.rank(key));
        rank(&self.end).saturating_sub(rank(&self.next))
    }
}
