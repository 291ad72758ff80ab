//! Reads the bodies of evicted objects from the store. Objects with adjacent keys take one read, and callers that need
//! the same objects at the same time share it.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, timeout_at};

use crate::context::{BODY_READS_MAX, RANGE_BYTES_MAX};
use crate::error::StoreError;
use crate::object::Object;
use crate::past_objects::BATCH_TIMEOUT;
use crate::resource::Resource;
use crate::slow_path::SlowPath;
use crate::snapshot::{Snapshot, SnapshotError};

/// The reads of one caller that are in progress at a time.
const CONCURRENT_READS: usize = 8;
/// Leaves room for keys and encryption, so that a run fits into one response of the store.
const RUN_BYTES_MAX: usize = RANGE_BYTES_MAX / 4;

/// Objects with adjacent keys.
type Run = Vec<Arc<Object>>;

impl Resource {
    /// Returns `objects` with their bodies. They must be from `snapshot`, and the caller must have room for their
    /// [`Object::json_len`].
    pub async fn load_bodies(
        &self,
        snapshot: &Snapshot,
        mut objects: Vec<Arc<Object>>,
        deadline: Instant,
    ) -> Result<Vec<Arc<Object>>, SnapshotError> {
        if snapshot.has_bodies() {
            return Ok(objects);
        }

        let reads = stream::iter(runs(snapshot, &objects)).map(|run| self.join_read(run, snapshot.revision).boxed());
        let loading = reads.buffered(CONCURRENT_READS).try_concat().boxed();
        let loaded = timeout_at(deadline, loading).await.map_err(|_| StoreError::Deadline)??;

        for (evicted, whole) in objects.iter_mut().filter(|object| !object.has_body()).zip(loaded) {
            *evicted = whole;
        }
        Ok(objects)
    }

    async fn join_read(&self, run: Run, revision: u64) -> Result<Run, SnapshotError> {
        // The same versions have the same bodies at any revision, so callers share a read by the objects' addresses.
        // The read holds the objects, which keeps those addresses from being reused.
        let versions = run.iter().map(|object| Arc::as_ptr(object).addr()).collect();
        let read = self.clone().read_run(run.clone(), revision);
        let shared = self.shared.body_reads.join(versions, read);
        shared.await.ok_or(StoreError::Deadline)?
    }

    async fn read_run(self, run: Run, revision: u64) -> Result<Run, SnapshotError> {
        let context = self.shared.context.upgrade().ok_or(StoreError::Deadline)?;
        let bytes: usize = run.iter().map(|object| object.json_len()).sum();
        // A large run takes several permits, so that the semaphore bounds the bytes in transit as well as the reads.
        let turns = (1 + bytes / RUN_BYTES_MAX).min(BODY_READS_MAX);
        let _turns = context.reads.for_bodies.acquire_many(turns as u32).await;
        let prefix = &self.spec().prefix;

        let mut loaded = Vec::with_capacity(run.len());
        // The store cuts a large response short, so a run can take several reads.
        while loaded.len() < run.len() {
            let loaded_before = loaded.len();
            let missing = &run[loaded_before..];
            let first = &missing[0];
            let last = &missing[missing.len() - 1];

            let start = Bytes::from(format!("{prefix}{}", first.key()));
            let end = Bytes::from(format!("{prefix}{}\0", last.key()));
            let deadline = Instant::now() + BATCH_TIMEOUT;
            let past = context.range_at(start..end, revision, missing.len(), deadline).await?;
            SlowPath::StoreRead.count_all(past.kvs.len());

            // The range also has the keys of unreadable values, which the cache omits. They are skipped.
            for kv in &past.kvs {
                if let Some(next) = run.get(loaded.len())
                    && self.relative_key(&kv.key) == Some(next.key())
                    && kv.mod_revision == next.revision()
                {
                    loaded.extend(self.decode_uncached(&kv.key, &kv.value, kv.create_revision, kv.mod_revision)?);
                }
            }

            if loaded.len() == loaded_before {
                return Err(StoreError::Unavailable(format!("it no longer has {prefix}{first:?}")).into());
            }
        }
        Ok(loaded)
    }
}

/// Groups those of `objects` that lack their bodies.
fn runs(snapshot: &Snapshot, objects: &[Arc<Object>]) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    let mut next_rank = 0;
    let mut run_bytes = 0;

    for object in objects.iter().filter(|object| !object.has_body()) {
        let rank = snapshot.state.objects.rank(object.key());
        match runs.last_mut() {
            Some(run) if rank == next_rank && run_bytes < RUN_BYTES_MAX => run.push(object.clone()),
            _ => {
                runs.push(vec![object.clone()]);
                run_bytes = 0;
            }
        }

        next_rank = rank + 1;
        run_bytes += object.json_len();
    }
    runs
}
