//! Reads the events that late watchers have missed from the store, in batches of bounded size.

use std::sync::Arc;

use kuorum_platform::log_throttle::Throttle;
use kuorum_proto::v1;
use tokio::time::{Duration, sleep};

use crate::context::{Context, PastEvents};
use crate::error::StoreError;
use crate::node_index::node_field;
use crate::resource::Resource;
use crate::snapshot::SnapshotError;
use crate::watch::{Batch, BucketKey, Event, RecentEvents, Revisions, WatchError};

/// The size of a watcher's batch, which is about what it may have queued for its client anyway.
const BATCH_BYTES: usize = 64 << 10;
/// The size of the batch of a watcher that has a permit to read ahead.
const READ_AHEAD_BYTES: usize = 1 << 20;
/// The size of a batch for the index.
const INDEXING_BATCH_BYTES: usize = 2 << 20;
/// The pause after a read that found the store unavailable.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A pass for the index is abandoned after this many such reads.
const INDEXING_FAILURES_MAX: usize = 5;

/// During an outage, the reads of all late watchers fail.
static FAILURE_LOG: Throttle = Throttle::new(Duration::from_secs(60));

impl Resource {
    /// Reads the first events of `bucket` in `range`. While the store is unavailable, the batch makes no progress.
    pub(crate) async fn replay(self, bucket: BucketKey, range: Revisions) -> Result<Batch, WatchError> {
        let context = self.shared.context.upgrade().ok_or(WatchError::Closed)?;
        let is_long = range.up_to - range.after > 1;
        let read_ahead = if is_long {
            context.reads.read_ahead.clone().try_acquire_owned().ok()
        } else {
            None
        };
        let bytes = if read_ahead.is_some() { READ_AHEAD_BYTES } else { BATCH_BYTES };

        // The read is of the whole resource, so that late watchers of different buckets can share it.
        let read = self.clone().read_batch(context, range, bytes);
        let shared = self.shared.event_reads.join((range, bytes), read);
        let batch = shared.await.ok_or(WatchError::Closed)??;

        let events = batch.events.iter().filter(|event| bucket.matches(event)).cloned().collect();
        Ok(Batch { events, reached: batch.reached, read_ahead })
    }

    /// Reads the first events of the whole resource in `range`.
    async fn read_batch(self, context: Arc<Context>, range: Revisions, bytes: usize) -> Result<Arc<Batch>, WatchError> {
        let _turn = context.reads.for_watchers.acquire().await;
        let past = self.read_events(&context, range, bytes).await?;

        let mut events = Vec::new();
        for event in &past.events {
            events.extend(self.decode_event(event)?);
            tokio::task::coop::consume_budget().await;
        }
        Ok(Arc::new(Batch { events, reached: past.reached, read_ahead: None }))
    }

    /// Extends the hub's index and ring back to `after`. Watchers that resume together share each pass.
    pub(crate) async fn index_since(self, after: u64) -> Result<(), WatchError> {
        let indexing = self.shared.indexing.clone().lock_owned().await;
        let Some(range) = self.shared.hub.recent(|recent| recent.unindexed(after)) else {
            return Ok(());
        };

        // The pass has its own task, because others need its result even if this watcher leaves.
        let pass = tokio::spawn(async move {
            let _indexing = indexing;
            self.index(range).await
        });
        pass.await.unwrap_or(Err(WatchError::Closed))
    }

    async fn index(&self, mut range: Revisions) -> Result<(), WatchError> {
        let context = self.shared.context.upgrade().ok_or(WatchError::Closed)?;
        let mut older =
            RecentEvents::new(node_field(&self.spec().fields), context.memory.index_limit.clone(), range.after);
        let mut failures = 0;

        while range.after < range.up_to {
            let _turn = context.reads.for_indexes.acquire().await;
            let past = self.read_events(&context, range, INDEXING_BATCH_BYTES).await?;
            // A read that makes no progress has found the store unavailable.
            if past.reached == range.after {
                failures += 1;
            }
            if failures == INDEXING_FAILURES_MAX {
                return Ok(());
            }

            for event in &past.events {
                match self.decode_event(event) {
                    Ok(Some(event)) => older.push(event),
                    Ok(None) => {}
                    Err(_) => older.push_unreadable(event.revision),
                }
                tokio::task::coop::consume_budget().await;
            }

            older.trim(|_| {});
            range.after = past.reached;
        }

        self.shared.hub.recent(|recent| recent.prepend(older, range.up_to));
        Ok(())
    }

    /// An unavailable store is not an error, because after any error a client would list the resource again.
    async fn read_events(&self, context: &Context, range: Revisions, bytes: usize) -> Result<PastEvents, WatchError> {
        let Revisions { after, up_to } = range;
        match context.events(&self.spec().prefix, after, up_to, bytes).await {
            Ok(past) => Ok(past),
            Err(SnapshotError::Compacted { requested, oldest }) => Err(WatchError::Expired { requested, oldest }),
            Err(error) => {
                if let Some(suppressed) = FAILURE_LOG.admit() {
                    let prefix = &self.spec().prefix;
                    tracing::warn!(prefix, %error, suppressed, "cannot read past events; retrying");
                }
                sleep(RETRY_PAUSE).await;
                Ok(PastEvents { events: Vec::new(), reached: after })
            }
        }
    }

    fn decode_event(&self, event: &v1::Event) -> Result<Option<Arc<Event>>, StoreError> {
        let before = match event.prev_revision {
            0 => None,
            revision => self.decode_uncached(&event.key, &event.prev_value, event.create_revision, revision)?,
        };

        let after = match event.kind() {
            v1::event::Kind::Put => {
                self.decode_past(&event.key, &event.value, event.create_revision, event.revision)?
            }
            v1::event::Kind::Delete => None,
        };
        if before.is_none() && after.is_none() {
            return Ok(None);
        }

        let decoded = Event::new(event.revision, before, after).owning_after(self.is_evicted());
        Ok(Some(Arc::new(decoded)))
    }
}
