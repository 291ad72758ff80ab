//! A watcher: a cursor over a resource's events that encodes them in the client's format. Upstream: `cacheWatcher`.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use bytes::Bytes;

use super::bucket::{BucketPoll, SharedChunk};
use super::event::{Event, EventType};
use super::hub::{Hub, Subscription};
use super::{Filter, Scope};
use crate::object::Object;
use crate::pinned::{Eviction, Pinned};
use crate::snapshot::{Snapshot, SnapshotCursor};

/// What a watcher needs from its resource. The trait keeps this module independent of `resource`, which owns the hub.
pub(crate) trait WatchSource: Send + Sync {
    fn hub(&self) -> &Hub;
    fn current_revision(&self) -> u64;
    fn pin(&self, snapshot: &Snapshot) -> Pinned;
    /// Returns `None` if the store has been dropped.
    fn pin_bytes(&self, bytes: usize) -> Option<Pinned>;
    /// Counts a watcher that was terminated for being too slow.
    fn watcher_terminated(&self);
}

/// A chunk ends after about this many objects or events, even if none was selected: a filter may be slow, and the caller
/// must get a chance to yield.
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
        object.json_text().write(out);
        out.extend_from_slice(b"}\n");
    }
}

/// Size limits of a chunk. A chunk always takes at least one event.
#[derive(Clone, Copy, Debug)]
pub struct ChunkLimits {
    pub events: usize,
    pub bytes: usize,
}

impl Default for ChunkLimits {
    /// Large enough that framing and TLS cost little per event, small enough that a slow client holds little.
    fn default() -> Self {
        ChunkLimits { events: 256, bytes: 64 << 10 }
    }
}

/// A batch of encoded events for the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// Empty when nothing in a stretch of events was selected.
    pub bytes: Bytes,
    /// All events up to this revision have been delivered. 0 for initial objects.
    pub revision: u64,
    /// Set to the initial state's revision if this chunk completes the initial objects.
    pub initial_end: Option<u64>,
}

/// Why a watch ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchEnd {
    /// The watcher was too slow, or the events have a gap: the client must list again. 410 Expired.
    #[error("the watcher fell behind")]
    Expired,
}

/// One client's watch.
pub struct Watcher {
    /// If set, only events announced by [`Watcher::poll_stage`] are delivered.
    staging: bool,
    resource: Box<dyn WatchSource>,
    subscription: Subscription,
    selection: Selection,
    initial: Option<SnapshotCursor>,
    backlog: VecDeque<Arc<Event>>,
    /// Charges `initial`, or a `backlog` from the store, until it has been delivered.
    pinned: Option<Pinned>,
    /// Events of the ring that come after `backlog`. A watcher that stalls does not keep them alive.
    recent: VecDeque<Weak<Event>>,
    /// Events up to this revision are not for this watcher.
    after: u64,
    /// The revision of the last event that was delivered.
    delivered: u64,
}

pub(crate) struct Selection {
    scope: Scope,
    filter: Option<Filter>,
    /// Whether the watcher selects exactly its bucket's events, so that encoded chunks can be shared.
    pub(crate) shareable: bool,
}

/// Builds a watcher's selection. It is shareable if there is no filter and the bucket key expresses the whole scope.
pub(crate) fn watch_selection(scope: Scope, filter: Option<Filter>, namespaced: bool) -> Selection {
    let indexed = match (&scope.namespace, &scope.name, &scope.field) {
        (_, None, None) => true,
        (None, None, Some(_)) => true,
        (namespace, Some(_), None) => namespace.is_some() == namespaced,
        _ => false,
    };
    let shareable = indexed && filter.is_none();
    Selection { scope, filter, shareable }
}

impl Selection {
    fn selects(&self, object: &Object) -> bool {
        self.scope.matches(object) && self.filter.as_ref().is_none_or(|filter| filter(object))
    }
}

impl Watcher {
    pub(crate) fn new(
        resource: Box<dyn WatchSource>,
        subscription: Subscription,
        selection: Selection,
        initial: Option<SnapshotCursor>,
        after: u64,
    ) -> Self {
        let pinned =
            initial.as_ref().filter(|cursor| cursor.remaining() > 0).map(|cursor| resource.pin(cursor.snapshot()));
        let (backlog, recent) = Default::default();
        Watcher {
            resource,
            subscription,
            selection,
            initial,
            backlog,
            pinned,
            recent,
            after,
            delivered: 0,
            staging: false,
        }
    }

    /// Starts with events from the ring, without keeping them alive.
    pub(crate) fn replay_ring(&mut self, events: &[Arc<Event>]) {
        self.recent = events.iter().map(Arc::downgrade).collect();
    }

    /// Starts with events read from the store, and charges them to the budget for pinned versions.
    pub(crate) fn replay_past(&mut self, events: impl Iterator<Item = Arc<Event>>) {
        self.backlog = events.filter(|event| self.subscription.key.matches(event)).collect();
        self.pinned = self.resource.pin_bytes(self.backlog.iter().map(|event| event.versions_bytes()).sum());
    }

    /// Returns a handle that reports when the watch must end because its initial or past events pin too much memory.
    pub fn eviction(&self) -> Eviction {
        self.pinned.as_ref().map(Pinned::eviction).unwrap_or_default()
    }

    /// Moves the next chunk of `recent` to `backlog`.
    fn fill_backlog(&mut self) -> Result<(), WatchEnd> {
        let (limits, mut bytes) = (ChunkLimits::default(), 0);
        while self.backlog.len() < limits.events
            && bytes < limits.bytes
            && let Some(event) = self.recent.front()
        {
            let Some(event) = event.upgrade() else {
                self.resource.watcher_terminated();
                return Err(WatchEnd::Expired);
            };
            bytes += event.after().or(event.before()).map_or(0, |object| object.json_len());
            self.backlog.push_back(event);
            self.recent.pop_front();
        }
        if self.recent.is_empty() {
            self.recent.shrink_to_fit();
        }
        Ok(())
    }

    /// Polls for the next chunk. At most one task may poll a watcher.
    pub fn poll_chunk(
        &mut self,
        cx: &mut Context<'_>,
        format: &dyn Format,
        limits: ChunkLimits,
    ) -> Poll<Result<Chunk, WatchEnd>> {
        let chunk = self.poll_lines(cx, format, limits);
        if self.initial.is_none() && self.backlog.is_empty() {
            self.pinned = None;
        }
        let chunk = std::task::ready!(chunk)?;
        self.delivered = self.delivered.max(chunk.revision);
        Poll::Ready(Ok(chunk))
    }

    fn poll_lines(
        &mut self,
        cx: &mut Context<'_>,
        format: &dyn Format,
        limits: ChunkLimits,
    ) -> Poll<Result<Chunk, WatchEnd>> {
        if self.initial.is_some() {
            return Poll::Ready(Ok(self.initial_chunk(format, limits)));
        }
        let mut examined = 0;
        loop {
            if self.backlog.is_empty() && !self.staging {
                self.fill_backlog()?;
            }
            if self.backlog.is_empty() {
                break;
            }
            let before = self.backlog.len();
            let chunk = self.backlog_chunk(format, limits);
            examined += before - self.backlog.len();
            if !chunk.bytes.is_empty() || examined >= EXAMINED_MAX {
                return Poll::Ready(Ok(chunk));
            }
        }
        if self.staging {
            return Poll::Pending;
        }
        let Subscription { bucket, slot, position, .. } = &mut self.subscription;
        let mut events = Vec::new();
        loop {
            let format_id = self.selection.shareable.then(|| format.id());
            match bucket.poll(cx, *slot, *position, format_id, (limits.events, limits.bytes), &mut events) {
                BucketPoll::Empty => return Poll::Pending,
                BucketPoll::Expired => {
                    self.resource.watcher_terminated();
                    return Poll::Ready(Err(WatchEnd::Expired));
                }
                BucketPoll::Shared(shared) => {
                    *position = shared.to;
                    if !shared.bytes.is_empty() {
                        let chunk = Chunk { bytes: shared.bytes, revision: shared.revision, initial_end: None };
                        return Poll::Ready(Ok(chunk));
                    }
                }
                BucketPoll::Events => {
                    let from = *position;
                    *position += events.len() as u64;
                    let bytes = encode_events(&events, &self.selection, self.after, format);
                    let revision = events.last().map_or(0, |event| event.revision());
                    if let Some(format) = format_id {
                        bucket.share(SharedChunk { format, from, to: *position, bytes: bytes.clone(), revision });
                    }
                    examined += events.len();
                    if !bytes.is_empty() || examined >= EXAMINED_MAX {
                        return Poll::Ready(Ok(Chunk { bytes, revision, initial_end: None }));
                    }
                    events.clear();
                }
            }
        }
    }

    /// Returns the objects of the next chunks, for a caller that must prepare them before they can be selected or
    /// encoded. Call it first, and again whenever [`Watcher::poll_chunk`] is pending.
    pub fn poll_stage(&mut self, cx: &mut Context<'_>) -> Poll<Result<Vec<Arc<Object>>, WatchEnd>> {
        let is_first = !std::mem::replace(&mut self.staging, true);
        if !self.recent.is_empty() {
            self.fill_backlog()?;
        } else if !is_first {
            let (Subscription { bucket, slot, position, .. }, limits) =
                (&mut self.subscription, ChunkLimits::default());
            let mut events = Vec::new();
            match bucket.poll(cx, *slot, *position, None, (limits.events, limits.bytes), &mut events) {
                BucketPoll::Empty => return Poll::Pending,
                BucketPoll::Expired => return Poll::Ready(Err(WatchEnd::Expired)),
                BucketPoll::Events | BucketPoll::Shared(_) => *position += events.len() as u64,
            }
            self.backlog.extend(events);
        }
        let mut initial = self.initial.clone();
        let mut objects: Vec<_> = std::iter::from_fn(|| initial.as_mut()?.next_object().cloned()).collect();
        objects.extend(self.backlog.iter().flat_map(|event| event.objects(self.selection.filter.is_some())).cloned());
        Poll::Ready(Ok(objects))
    }

    /// The async form of [`Watcher::poll_chunk`].
    pub async fn chunk(&mut self, format: &dyn Format, limits: ChunkLimits) -> Result<Chunk, WatchEnd> {
        poll_fn(|cx| self.poll_chunk(cx, format, limits)).await
    }

    /// Returns the revision for a bookmark: all events up to it have been delivered. `None` while events are pending.
    pub fn synced_revision(&self) -> Option<u64> {
        // Read the revision first, because its events are in the buckets by then. A delivered event can be ahead of it.
        let revision = self.resource.current_revision().max(self.delivered);
        let synced = self.initial.is_none()
            && self.backlog.is_empty()
            && self.recent.is_empty()
            && self.subscription.bucket.is_end(self.subscription.position);
        (synced && revision >= self.after).then_some(revision)
    }

    fn initial_chunk(&mut self, format: &dyn Format, limits: ChunkLimits) -> Chunk {
        let mut out = Vec::new();
        let mut remaining = limits.events;
        let mut initial_end = None;
        if let Some(cursor) = &mut self.initial {
            // One more than there are objects, so that the chunk finds the end.
            remaining = remaining.min(cursor.remaining() + 1);
            // Without a filter, passing over an object costs next to nothing.
            let mut examinable = if self.selection.filter.is_some() { EXAMINED_MAX } else { usize::MAX };
            while remaining > 0 && out.len() < limits.bytes && examinable > 0 {
                examinable -= 1;
                let Some(object) = cursor.next_object() else {
                    initial_end = Some(cursor.snapshot().revision());
                    break;
                };
                if self.selection.selects(object) {
                    if out.is_empty() {
                        // The last object of a chunk exceeds the limit.
                        let line_bytes = object.json_len() + LINE_OVERHEAD_BYTES;
                        out.reserve(line_bytes.saturating_mul(remaining).min(limits.bytes + line_bytes));
                    }
                    format.line(EventType::Added, object, &mut out);
                    remaining -= 1;
                }
            }
        }
        if initial_end.is_some() {
            self.initial = None;
        }
        Chunk { bytes: Bytes::from(out), revision: 0, initial_end }
    }

    fn backlog_chunk(&mut self, format: &dyn Format, limits: ChunkLimits) -> Chunk {
        let mut bytes = 0;
        let mut count = 0;
        for event in self.backlog.iter().take(limits.events) {
            bytes += event.after().or(event.before()).map_or(0, |object| object.json_len());
            if bytes > limits.bytes && count > 0 {
                break;
            }
            count += 1;
        }
        let events: Vec<_> = self.backlog.drain(..count).collect();
        let revision = events.last().map_or(0, |event| event.revision());
        Chunk { bytes: encode_events(&events, &self.selection, self.after, format), revision, initial_end: None }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        let Subscription { key, bucket, slot, .. } = &self.subscription;
        self.resource.hub().unsubscribe(key, bucket, *slot);
    }
}

/// Approximate size of the event envelope around an object.
const LINE_OVERHEAD_BYTES: usize = 40;

fn encode_events(events: &[Arc<Event>], selection: &Selection, after: u64, format: &dyn Format) -> Bytes {
    let selected: Vec<_> = events
        .iter()
        .filter(|event| event.revision() > after)
        .filter_map(|event| event.for_watcher(|object| selection.selects(object)))
        .collect();
    let bytes: usize = selected.iter().map(|(_, object)| object.json_len() + LINE_OVERHEAD_BYTES).sum();
    let mut out = Vec::with_capacity(bytes);
    for (kind, object) in selected {
        format.line(kind, object, &mut out);
    }
    Bytes::from(out)
}
