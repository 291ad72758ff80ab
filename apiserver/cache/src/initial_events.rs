//! The objects with which a watch begins. Those that are not in memory are read as the client takes them.

use futures_util::{FutureExt, stream};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::namespaces::Namespaces;
use crate::past_objects::{BATCH_TIMEOUT, PastRange};
use crate::resource::Resource;
use crate::snapshot::{Snapshot, SnapshotCursor, SnapshotError};
use crate::watch::{Batches, Initial, Scope, Selection, WatchError};

/// The bodies that a watcher holds at a time.
const BATCH_BYTES: usize = 256 << 10;

impl Resource {
    pub(crate) fn initial_from_cache(&self, mut objects: SnapshotCursor, selection: &Selection) -> Initial {
        let snapshot = objects.snapshot();
        if snapshot.has_bodies() {
            return Initial {
                pinned: self.pin_cursor(&mut objects),
                objects: Some(objects),
                later_batches: None,
            };
        }

        let revision = snapshot.revision;
        // A single object is read at once, which releases the snapshot.
        let pinned = (objects.remaining() > 1).then(|| self.pin(snapshot));
        let unsent = Unsent {
            resource: self.clone(),
            objects,
            selection: selection.clone(),
        };
        let batches = stream::try_unfold(unsent, Unsent::next_batch);
        Initial { pinned, ..in_batches(revision, Box::pin(batches)) }
    }

    pub(crate) fn initial_from_store(&self, revision: u64, scope: &Scope) -> Initial {
        let read = async |mut range: PastRange| {
            let batch = range
                .next_batch(usize::MAX, Instant::now() + BATCH_TIMEOUT)
                .await
                .map_err(watch_error)?;
            Ok(batch.map(|batch| (batch, range)))
        };

        // Each read has its own task, so that a client that stops reading cannot keep its turn.
        let in_task = move |range| {
            AbortOnDropHandle::new(tokio::spawn(read(range))).map(|read| read.unwrap_or(Err(WatchError::Closed)))
        };
        let range = self.range_at(revision, scope, "");
        in_batches(revision, Box::pin(stream::try_unfold(range, in_task)))
    }
}

/// The rest of a snapshot with evicted bodies.
struct Unsent {
    resource: Resource,
    objects: SnapshotCursor,
    selection: Selection,
}

impl Unsent {
    async fn next_batch(mut self) -> Result<Option<(Snapshot, Self)>, WatchError> {
        if self.objects.remaining() == 0 {
            return Ok(None);
        }

        let wanted = self.objects.next_batch(BATCH_BYTES, |object| self.selection.may_select(object));
        if wanted.is_empty() {
            tokio::task::yield_now().await;
        }

        let snapshot = self.objects.snapshot();
        let loaded = self
            .resource
            .load_bodies(snapshot, wanted, Instant::now() + BATCH_TIMEOUT)
            .await;
        let batch = Snapshot::from_sorted(loaded.map_err(watch_error)?, snapshot.revision);
        if self.objects.remaining() == 0 {
            // This releases the snapshot while the client still reads the last batch.
            self.objects = no_objects(batch.revision);
        }
        Ok(Some((batch, self)))
    }
}

fn in_batches(revision: u64, batches: Batches) -> Initial {
    Initial {
        objects: Some(no_objects(revision)),
        later_batches: Some(batches),
        pinned: None,
    }
}

fn no_objects(revision: u64) -> SnapshotCursor {
    Snapshot::from_sorted(Vec::new(), revision).cursor(Namespaces::All, "")
}

fn watch_error(error: SnapshotError) -> WatchError {
    match error {
        SnapshotError::Compacted { requested, oldest } => WatchError::Expired { requested, oldest },
        SnapshotError::Future { .. } => WatchError::Closed,
        SnapshotError::Store(error) => error.into(),
    }
}
