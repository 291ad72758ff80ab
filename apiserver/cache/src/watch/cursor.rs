//! A watcher's position in the events of its bucket. Behind the bucket, it catches up from the ring or the store. It
//! also reads those events from the store whose previous version it needs, if that was evicted.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::WatchError;
use super::bucket::{Bucket, BucketKey, BucketPoll, SharedChunk};
use super::event::{Batch, ChunkLimits, Event, Inspects, Revisions};
use super::hub::{Hub, Subscription};
use super::recent::Missed;
use super::sizes::EventSizes;
use crate::resource_metrics::ResourceMetrics;

/// From this many watchers in a bucket on, a pass that fills the ring for all of them is worth its cost.
const SHARED_PASS_WATCHERS_MIN: usize = 8;

/// What a watcher needs from its resource. The trait keeps this module independent of `resource`, which owns the hub.
pub(crate) trait WatchSource: Send + Sync {
    fn hub(&self) -> &Hub;
    fn current_revision(&self) -> u64;
    fn compact_revision(&self) -> u64;
    /// Fails if the store has left out `revision`.
    fn check_not_skipped(&self, revision: u64) -> Result<(), WatchError>;
    /// Reads the first events of `bucket` in `range` from the store.
    fn read(&self, bucket: BucketKey, range: Revisions) -> BoxFuture<'static, Result<Batch, WatchError>>;
    /// Tries to extend the hub's index back to `after`.
    fn extend_index(&self, after: u64) -> BoxFuture<'static, Result<(), WatchError>>;
    fn metrics(&self) -> &ResourceMetrics;
}

pub(super) struct EventCursor {
    source: Box<dyn WatchSource>,
    subscription: Subscription,
    inspects: Inspects,
    /// All events up to this revision have been returned, or are not for this watcher.
    revision: u64,
    /// The revision at which the watch began, until an event has passed it. If that was in the future, the store may
    /// yet skip it.
    unconfirmed_start: Option<u64>,
    /// A read has its own task, so that a client that stops reading cannot keep its turn.
    read: Option<AbortOnDropHandle<Result<Batch, WatchError>>>,
}

pub(super) enum Next {
    /// Events from the bucket, whose encoding [`EventCursor::share`] can offer to its other watchers.
    Live(Batch),
    Encoded(SharedChunk),
    Missed(Batch),
}

impl EventCursor {
    pub fn new(source: Box<dyn WatchSource>, subscription: Subscription, inspects: Inspects, after: u64) -> Self {
        EventCursor {
            source,
            subscription,
            inspects,
            revision: after,
            unconfirmed_start: Some(after),
            read: None,
        }
    }

    /// Polls for the next whole revisions. With a `format`, they may already be encoded in it.
    pub fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
        format: Option<u64>,
        limits: ChunkLimits,
    ) -> Poll<Result<Next, WatchError>> {
        let next = self.poll_unconfirmed(cx, format, limits);
        // A skip is known before the events beyond it, so this check must come last.
        self.confirm_start(self.revision)?;
        next
    }

    fn confirm_start(&mut self, reached: u64) -> Result<(), WatchError> {
        if let Some(start) = self.unconfirmed_start {
            self.source.check_not_skipped(start)?;
            self.unconfirmed_start = (reached <= start).then_some(start);
        }
        Ok(())
    }

    fn poll_unconfirmed(
        &mut self,
        cx: &mut Context<'_>,
        format: Option<u64>,
        limits: ChunkLimits,
    ) -> Poll<Result<Next, WatchError>> {
        loop {
            // The bucket has only the events after `joined`. Earlier ones come from the ring or the store.
            while self.revision < self.subscription.joined {
                let batch = self.poll_missed(cx);
                // If the hub was reset meanwhile, the batch may be of another history, and must not be delivered.
                if let Some(reason) = self.subscription.bucket.ended() {
                    return Poll::Ready(Err(self.explain(reason)));
                }

                let batch = ready!(batch)?;
                self.revision = batch.reached;
                if !batch.events.is_empty() {
                    return Poll::Ready(Ok(Next::Missed(batch)));
                }
            }

            let Subscription { bucket, slot, position, .. } = &mut self.subscription;
            match bucket.poll(cx, *slot, *position, format, limits) {
                BucketPoll::Empty => return Poll::Pending,
                BucketPoll::Finished => return Poll::Ready(Err(WatchError::Finished)),
                BucketPoll::Ended(reason) => return Poll::Ready(Err(self.explain(reason))),
                BucketPoll::Trimmed { caught_up } => self.fall_behind(caught_up),
                BucketPoll::Shared(shared) => {
                    *position = shared.to;
                    self.revision = shared.revision;
                    return Poll::Ready(Ok(Next::Encoded(shared)));
                }
                BucketPoll::Events(events) => {
                    if let Some(incomplete) = incomplete_range(&events, self.inspects) {
                        self.fall_behind(incomplete.after);
                        continue;
                    }

                    *position += events.len() as u64;
                    let reached = events.last().map_or(0, |event| event.revision());
                    self.revision = self.revision.max(reached);
                    return Poll::Ready(Ok(Next::Live(Batch { events, reached, read_ahead: None })));
                }
            }
        }
    }

    /// Skips to the end of the bucket. The events after `caught_up` are then read like those that a late watcher
    /// missed.
    fn fall_behind(&mut self, caught_up: u64) {
        self.revision = self.revision.max(caught_up);
        self.source.hub().rejoin(&mut self.subscription);
    }

    /// Offers the encoding of the last [`Next::Live`] to the bucket's other watchers.
    pub fn share(&self, batch: &Batch, format: u64, bytes: Bytes, sizes: EventSizes) {
        let to = self.subscription.position;
        let from = to - batch.events.len() as u64;
        let received = batch.events.first().and_then(|event| event.received());
        self.subscription.bucket.share(SharedChunk {
            format,
            from,
            to,
            bytes,
            sizes,
            revision: batch.reached,
            received,
        });
    }

    /// Records a chunk in the metrics. `received` is the arrival of its first event, if that was new to the watch.
    pub fn record(&self, sizes: &EventSizes, received: Option<Instant>) {
        match (sizes.events(), received) {
            (0, _) => {}
            (events, Some(received)) => self.source.metrics().dispatched(events, received.elapsed()),
            (events, None) => self.source.metrics().replayed(events),
        }
    }

    /// Moves to the newest revision and returns it, unless events are pending or the cache has not reached `start`.
    pub fn sync(&mut self, start: u64) -> Option<u64> {
        // Read the revision first, because its events are in the buckets by then. A returned event can be ahead of it.
        let current = self.source.current_revision();
        self.confirm_start(current).ok()?;
        let Subscription { bucket, position, joined, .. } = &self.subscription;
        let has_started = current >= start || self.revision > start;
        let has_missed_events = self.revision < *joined;
        if !has_started || has_missed_events || !bucket.is_end(*position) {
            return None;
        }

        self.revision = self.revision.max(current);
        Some(self.revision)
    }

    /// Polls for the next events before the watcher joined its bucket. The batch may be empty and make no progress.
    fn poll_missed(&mut self, cx: &mut Context<'_>) -> Poll<Result<Batch, WatchError>> {
        let read = match &mut self.read {
            Some(read) => read,
            None => {
                let Subscription { key, bucket, joined, .. } = &self.subscription;
                let hub = self.source.hub();
                let after = self.revision;
                let read = match hub.recent(|recent| recent.missed(key, Revisions { after, up_to: *joined })) {
                    Missed::InRing(batch) => match incomplete_range(&batch.events, self.inspects) {
                        Some(range) => tokio::spawn(self.source.read(key.clone(), range)),
                        None => return Poll::Ready(Ok(batch)),
                    },
                    // A pass that extends the index reads the events of the whole resource. It is worth that if the
                    // index can pick out this bucket's events, or if many watchers will find theirs in the ring
                    // afterwards.
                    Missed::Unindexed(_) if hub.is_indexed(key) || is_one_of_many(key, bucket) => {
                        let try_again = move |()| Batch { events: Vec::new(), reached: after, read_ahead: None };
                        tokio::spawn(self.source.extend_index(after).map_ok(try_again))
                    }
                    Missed::Unindexed(range) | Missed::InStore(range) => {
                        tokio::spawn(self.source.read(key.clone(), range))
                    }
                };
                self.read.insert(AbortOnDropHandle::new(read))
            }
        };
        let batch = ready!(Pin::new(read).poll(cx)).unwrap_or(Err(WatchError::Closed));
        self.read = None;

        if let Err(WatchError::Expired { .. }) = batch {
            self.source.metrics().watcher_terminated();
        }
        Poll::Ready(batch)
    }

    /// Spares the client an attempt to resume a closed watch from a compacted revision.
    fn explain(&self, reason: WatchError) -> WatchError {
        let requested = self.revision;
        let oldest = self.source.compact_revision();
        if reason == WatchError::Closed && requested < oldest {
            WatchError::Expired { requested, oldest }
        } else {
            reason
        }
    }
}

/// Returns whether many other watchers are likely to have missed the same revisions. The bucket of a label or shard
/// counts even with one watcher, because the agents of all nodes, or a controller's replicas, may each have their own.
fn is_one_of_many(key: &BucketKey, bucket: &Bucket) -> bool {
    matches!(key, BucketKey::Label { .. } | BucketKey::Shard(_)) || bucket.watchers() >= SHARED_PASS_WATCHERS_MIN
}

/// Returns the revisions of `events` if they must be read from the store.
fn incomplete_range(events: &[Arc<Event>], inspects: Inspects) -> Option<Revisions> {
    let range = Revisions {
        after: events.first()?.revision() - 1,
        up_to: events.last()?.revision(),
    };
    events.iter().any(|event| event.is_incomplete_for(inspects)).then_some(range)
}

impl Drop for EventCursor {
    fn drop(&mut self) {
        self.source.hub().unsubscribe(&self.subscription);
    }
}
