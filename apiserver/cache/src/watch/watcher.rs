//! A watcher: a cursor over a resource's events that encodes them in the client's format. Upstream: `cacheWatcher`.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use kuorum_schema::bug;
use tokio::sync::OwnedSemaphorePermit;

use super::bucket::SharedChunk;
use super::cursor::{EventCursor, Next, WatchSource};
use super::event::{Batch, ChunkLimits, Event, EventType, whole_revisions};
use super::hub::Subscription;
use super::sizes::EventSizes;
use super::{Selection, WatchError};
use crate::namespaces::Namespaces;
use crate::object::Object;
use crate::pinned::{Abort, Pinned};
use crate::snapshot::{Snapshot, SnapshotCursor};

/// A chunk ends after about this many objects or events, even if none was selected: a filter may be slow, and the
/// caller must get a chance to yield.
const EXAMINED_MAX: usize = 256;

/// Encodes watch events for a client.
pub trait Format: Send + Sync {
    /// Identifies the encoding. Watchers with equal ids may share encoded bytes, so the output must depend only on the
    /// event.
    fn id(&self) -> u64;

    /// Appends one event.
    fn line(&self, kind: EventType, object: &Object, out: &mut Vec<u8>);
}

/// `{"type":"ADDED","object":{…}}` and a newline, with the object as it is stored.
pub struct JsonLines;

impl Format for JsonLines {
    fn id(&self) -> u64 {
        0
    }

    fn line(&self, kind: EventType, object: &Object, out: &mut Vec<u8>) {
        let head: &[u8] = match kind {
            EventType::Added => b"{\"type\":\"ADDED\",\"object\":",
            EventType::Modified => b"{\"type\":\"MODIFIED\",\"object\":",
            EventType::Deleted => b"{\"type\":\"DELETED\",\"object\":",
        };
        out.extend_from_slice(head);
        object.write_json(out);
        out.extend_from_slice(b"}\n");
    }
}

/// A batch of encoded events for the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// Empty when nothing in a stretch of events was selected.
    pub bytes: Bytes,
    pub sizes: EventSizes,
    /// All events up to this revision have been delivered. 0 for initial objects.
    pub revision: u64,
    /// Set to the initial state's revision if this chunk completes the initial objects.
    pub initial_end: Option<u64>,
}

/// One client's watch.
pub struct Watcher {
    /// If set, only events announced by [`Watcher::poll_stage`] are delivered.
    staging: bool,
    selection: Selection,
    initial: Option<SnapshotCursor>,
    /// The batches that follow `initial`, if the resource is evicted.
    later_batches: Option<Batches>,
    /// Charges `initial` until it has been delivered.
    pinned: Option<Pinned>,
    /// What remains of a batch that did not fit into one chunk.
    backlog: VecDeque<Arc<Event>>,
    read_ahead: Option<OwnedSemaphorePermit>,
    cursor: EventCursor,
    /// Events up to this revision are not for this watcher.
    after: u64,
    /// Events up to this revision had arrived before the watch began.
    history_end: u64,
}

/// The objects of one revision, in parts.
pub(crate) type Batches = BoxStream<'static, Result<Snapshot, WatchError>>;

/// The objects that a watcher sends as initial events.
#[derive(Default)]
pub(crate) struct Initial {
    pub objects: Option<SnapshotCursor>,
    pub later_batches: Option<Batches>,
    pub pinned: Option<Pinned>,
}

impl Watcher {
    pub(crate) fn new(
        resource: Box<dyn WatchSource>,
        subscription: Subscription,
        selection: Selection,
        initial: Initial,
        after: u64,
    ) -> Self {
        let history_end = subscription.joined;
        let cursor = EventCursor::new(resource, subscription, selection.inspects(), after);
        Watcher {
            staging: false,
            selection,
            initial: initial.objects,
            later_batches: initial.later_batches,
            pinned: initial.pinned,
            backlog: VecDeque::new(),
            read_ahead: None,
            cursor,
            after,
            history_end,
        }
    }

    /// Returns the objects that are still to be filtered and sent as initial events.
    pub fn initial(&self) -> Option<&SnapshotCursor> {
        self.initial.as_ref()
    }

    /// Returns the objects that are still to be sent as initial events. It has none if a filter selects among them, which
    /// may be slow.
    pub fn unfiltered_initial(&self) -> impl Iterator<Item = Arc<Object>> {
        let mut cursor = self.initial.clone().filter(|_| self.selection.filter.is_none());
        std::iter::from_fn(move || cursor.as_mut()?.next_object().cloned())
    }

    /// Returns whether the initial objects are read from the store, in which case their number is unknown.
    pub fn reads_initial_from_store(&self) -> bool {
        self.later_batches.is_some()
    }

    /// Returns a handle that reports when the watch must end because its initial events pin too much memory.
    pub fn abort(&self) -> Abort {
        self.pinned.as_ref().map(Pinned::abort).unwrap_or_default()
    }

    /// Polls for the next chunk. At most one task may poll a watcher.
    pub fn poll_chunk(
        &mut self,
        cx: &mut Context<'_>,
        format: &dyn Format,
        limits: ChunkLimits,
    ) -> Poll<Result<Chunk, WatchError>> {
        if self.initial.is_some() {
            if self.staging && self.needs_batch() {
                return Poll::Pending;
            }
            ready!(self.poll_batch(cx))?;
            return Poll::Ready(Ok(self.initial_chunk(format, limits)));
        }

        let mut examined = 0;
        loop {
            let chunk = ready!(self.poll_events(cx, format, limits, &mut examined))?;
            if !chunk.bytes.is_empty() || examined >= EXAMINED_MAX {
                return Poll::Ready(Ok(chunk));
            }
        }
    }

    fn needs_batch(&self) -> bool {
        self.later_batches.is_some() && self.initial.as_ref().is_some_and(|cursor| cursor.remaining() == 0)
    }

    /// Ready when `initial` has an object, or has had the last one.
    fn poll_batch(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), WatchError>> {
        while self.needs_batch()
            && let Some(batches) = &mut self.later_batches
        {
            match ready!(batches.poll_next_unpin(cx)) {
                Some(batch) => self.initial = Some(batch?.cursor(Namespaces::All, "")),
                None => self.later_batches = None,
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Encodes the next events.
    fn poll_events(
        &mut self,
        cx: &mut Context<'_>,
        format: &dyn Format,
        limits: ChunkLimits,
        examined: &mut usize,
    ) -> Poll<Result<Chunk, WatchError>> {
        if self.backlog.is_empty() {
            if self.staging {
                return Poll::Pending;
            }

            let shared_format = self.selection.shareable.then(|| format.id());
            match ready!(self.cursor.poll_next(cx, shared_format, limits))? {
                Next::Encoded(SharedChunk { bytes, sizes, revision, received, .. }) => {
                    self.cursor.record(&sizes, received);
                    return Poll::Ready(Ok(Chunk { bytes, sizes, revision, initial_end: None }));
                }
                Next::Live(batch) if batch.events.len() <= limits.events => {
                    *examined += batch.events.len();
                    let chunk = self.encode(&batch.events, batch.reached, format);
                    // If the encoder has hit a bug, the bytes may be wrong, and must not reach other watchers.
                    if let Some(format) = shared_format
                        && bug::check().is_ok()
                    {
                        self.cursor.share(&batch, format, chunk.bytes.clone(), chunk.sizes);
                    }
                    return Poll::Ready(Ok(chunk));
                }
                Next::Live(batch) | Next::Missed(batch) => self.set_backlog(batch),
            }
        }

        let events = self.take_backlog(limits);
        *examined += events.len();
        let revision = events.last().map_or(0, |event| event.revision());
        Poll::Ready(Ok(self.encode(&events, revision, format)))
    }

    /// Encodes the selected ones of `events`, which are complete up to `revision`.
    fn encode(&self, events: &[Arc<Event>], revision: u64, format: &dyn Format) -> Chunk {
        let selected: Vec<_> = events
            .iter()
            .filter(|event| event.revision() > self.after)
            .filter_map(|event| event.for_watcher(|object| self.selection.selects(object)))
            .collect();
        let bytes: usize = selected.iter().map(|(_, object)| object.json_len() + LINE_OVERHEAD_BYTES).sum();
        let mut out = Vec::with_capacity(bytes);
        let mut sizes = EventSizes::default();
        for (kind, object) in selected {
            sizes.add(write_line(format, kind, object, &mut out));
        }

        let new = events.first().filter(|event| event.revision() > self.history_end);
        self.cursor.record(&sizes, new.and_then(|event| event.received()));
        Chunk { bytes: Bytes::from(out), sizes, revision, initial_end: None }
    }

    fn set_backlog(&mut self, batch: Batch) {
        self.backlog = batch.events.into();
        self.read_ahead = batch.read_ahead;
    }

    fn take_backlog(&mut self, limits: ChunkLimits) -> Vec<Arc<Event>> {
        let events = whole_revisions(self.backlog.iter().take(limits.events), limits);
        self.backlog.drain(..events.len());
        if self.backlog.is_empty() {
            // An idle watcher keeps neither the capacity nor the permit.
            self.backlog = VecDeque::new();
            self.read_ahead = None;
        }
        events
    }

    /// Returns the objects of the next chunks, for a caller that must prepare them before they can be selected or
    /// encoded. Call it first, and again whenever [`Watcher::poll_chunk`] is pending.
    pub fn poll_stage(&mut self, cx: &mut Context<'_>) -> Poll<Result<Vec<Arc<Object>>, WatchError>> {
        let is_first = !std::mem::replace(&mut self.staging, true);
        ready!(self.poll_batch(cx))?;

        // The first call returns only the initial objects, if there are any, and never waits for an event.
        if !is_first
            && self.initial.is_none()
            && let Next::Live(batch) | Next::Missed(batch) =
                ready!(self.cursor.poll_next(cx, None, ChunkLimits::default()))?
        {
            self.set_backlog(batch);
        }

        let mut initial = self.initial.clone();
        let mut objects: Vec<_> = std::iter::from_fn(|| initial.as_mut()?.next_object().cloned()).collect();
        let is_filtered = self.selection.filter.is_some();
        for event in &self.backlog {
            objects.extend(event.objects(is_filtered).cloned());
        }
        Poll::Ready(Ok(objects))
    }

    /// The async form of [`Watcher::poll_chunk`].
    pub async fn chunk(&mut self, format: &dyn Format, limits: ChunkLimits) -> Result<Chunk, WatchError> {
        poll_fn(|cx| self.poll_chunk(cx, format, limits)).await
    }

    /// Returns the revision for a bookmark: all events up to it have been delivered. `None` while events are pending.
    pub fn synced_revision(&mut self) -> Option<u64> {
        if self.initial.is_none() && self.backlog.is_empty() {
            self.cursor.sync(self.after)
        } else {
            None
        }
    }

    fn initial_chunk(&mut self, format: &dyn Format, limits: ChunkLimits) -> Chunk {
        let mut out = Vec::new();
        let mut sizes = EventSizes::default();
        let mut remaining = limits.events;
        let mut initial_end = None;

        if let Some(cursor) = &mut self.initial {
            // The loop gets one more round than there are objects, so that this chunk also finds the end.
            remaining = remaining.min(cursor.remaining() + 1);

            // A filter may be slow, and a narrow shard passes over nearly all objects.
            let mut examinable = if self.selection.filter.is_some() || self.selection.scope.shard.is_some() {
                EXAMINED_MAX
            } else {
                usize::MAX
            };

            while remaining > 0 && out.len() < limits.bytes && examinable > 0 {
                examinable -= 1;
                let Some(object) = cursor.next_object() else {
                    initial_end = self.later_batches.is_none().then(|| cursor.snapshot().revision());
                    break;
                };

                if self.selection.selects(object) {
                    if out.is_empty() {
                        // The last object of a chunk exceeds the limit.
                        let line_bytes = object.json_len() + LINE_OVERHEAD_BYTES;
                        out.reserve(line_bytes.saturating_mul(remaining).min(limits.bytes + line_bytes));
                    }
                    sizes.add(write_line(format, EventType::Added, object, &mut out));
                    remaining -= 1;
                }
            }
        }

        self.cursor.record(&sizes, None);
        if initial_end.is_some() {
            self.initial = None;
            self.pinned = None;
        }
        Chunk { bytes: Bytes::from(out), sizes, revision: 0, initial_end }
    }
}

/// Approximate size of the event envelope around an object.
const LINE_OVERHEAD_BYTES: usize = 40;

/// Appends an event, and returns its size.
fn write_line(format: &dyn Format, kind: EventType, object: &Object, out: &mut Vec<u8>) -> usize {
    let start = out.len();
    format.line(kind, object, out);
    out.len() - start
}
