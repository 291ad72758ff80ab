//! A bucket holds the events for one group of watchers, and the wakers of those that are waiting.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::WatchError;
use super::event::{ChunkLimits, Event, whole_revisions};
use super::shards::ScopedShard;
use super::sizes::EventSizes;
use crate::object::Object;

/// Identifies a bucket by the most selective index that applies to a watcher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BucketKey {
    All,
    Namespace(Box<str>),
    /// `<namespace>/<name>` or `<name>`.
    Object(Box<str>),
    Field(usize, Box<str>),
    /// The objects with one label in a namespace, or in all.
    Label {
        namespace: Option<Box<str>>,
        hash: u64,
    },
    /// Boxed, because most watchers have another key.
    Shard(Box<ScopedShard>),
}

/// A collision only gives a watcher an event that its filter rejects.
pub(super) fn label_hash(namespace: Option<&str>, key: &str, value: &str) -> u64 {
    namespace_hash(namespace) ^ bare_label_hash(key, value)
}

/// The part of a [`label_hash`] that is the same in all namespaces.
pub(super) fn bare_label_hash(key: &str, value: &str) -> u64 {
    xxh3_64_with_seed(value.as_bytes(), xxh3_64_with_seed(key.as_bytes(), 0))
}

pub(super) fn namespace_hash(namespace: Option<&str>) -> u64 {
    namespace.map_or(0, |namespace| xxh3_64_with_seed(namespace.as_bytes(), 0))
}

/// Returns the hashes of all label buckets that an object belongs to.
pub(super) fn label_hashes(object: &Object) -> impl Iterator<Item = u64> {
    let namespaces = [None, Some(object.namespace())];
    object
        .labels()
        .iter()
        .flat_map(move |(key, value)| namespaces.map(|namespace| label_hash(namespace, key, value)))
}

impl BucketKey {
    pub fn matches(&self, event: &Event) -> bool {
        let either = |test: &dyn Fn(&Object) -> bool| {
            event.before().is_some_and(|object| test(object)) || event.after().is_some_and(|object| test(object))
        };
        match self {
            BucketKey::All => true,
            BucketKey::Namespace(namespace) => either(&|object| object.namespace() == &**namespace),
            BucketKey::Object(key) => either(&|object| object.key() == &**key),
            BucketKey::Field(..) | BucketKey::Label { .. } | BucketKey::Shard(_) if event.has_unknown_past() => true,
            BucketKey::Shard(shard) => either(&|object| shard.contains(object)),
            BucketKey::Label { hash, .. } => either(&|object| label_hashes(object).any(|other| other == *hash)),
            BucketKey::Field(index, value) => either(&|object| object.field(*index) == &**value),
        }
    }
}

/// From this many watchers on, deliveries are coalesced, so that a burst costs each watcher one write per interval
/// instead of one per event. The first event after a pause is still delivered immediately.
const COALESCE_WATCHERS_MIN: usize = 16;
/// The coalescing interval per waiting watcher. A wakeup costs about 10 µs (TLS and a write), so a bucket's deliveries
/// use less than a tenth of a core.
const INTERVAL_PER_WATCHER: Duration = Duration::from_micros(100);
/// The maximum latency that coalescing adds to an event.
const INTERVAL_MAX: Duration = Duration::from_millis(20);

/// How many chunks a watcher can lag behind the fastest one and still reuse its encoded bytes.
const SHARED_CHUNKS_MAX: usize = 16;

pub(crate) struct Bucket {
    state: Mutex<BucketState>,
}

impl Default for Bucket {
    fn default() -> Self {
        Bucket { state: Mutex::new(BucketState::new()) }
    }
}

/// When to wake a bucket's waiting watchers.
pub(crate) enum Delivery {
    Now,
    At(Instant),
    /// A timer is already scheduled.
    Scheduled,
}

struct BucketState {
    events: VecDeque<Arc<Event>>,
    /// Position of the first event; positions count up by one and are never reused.
    first: u64,
    /// How many of the last events watchers cannot see yet, because their revision may be incomplete.
    unpublished: usize,
    /// All watchers have had the events up to this revision. One that falls behind resumes from here, because the
    /// revision of its own last event may be compacted by then.
    caught_up: u64,
    /// Boxed, because most buckets have a single watcher and should stay small.
    ending: Option<Box<Ending>>,
    /// The waker of each watcher that waits. A slot belongs to one watcher.
    slots: Vec<Option<Waker>>,
    free: Vec<usize>,
    waiting: usize,
    /// Encoded chunks, kept until all watchers have caught up.
    shared: VecDeque<SharedChunk>,
    /// When the watchers were woken last.
    delivered: Instant,
    /// A timer will wake them.
    scheduled: bool,
}

/// Why a bucket gets no more events.
enum Ending {
    /// Its watchers still get all events up to the revision `last`.
    Finishing {
        last: u64,
    },
    Closed(WatchError),
}

/// Events encoded for one watcher, reusable by all watchers of this bucket with the same format and no further
/// selection.
#[derive(Clone)]
pub(crate) struct SharedChunk {
    pub format: u64,
    pub from: u64,
    pub to: u64,
    pub bytes: Bytes,
    pub sizes: EventSizes,
    pub revision: u64,
    /// When the cache received the first event.
    pub received: Option<Instant>,
}

/// The result of polling a bucket at a position.
pub(crate) enum BucketPoll {
    /// No events yet. The waker is registered.
    Empty,
    /// The events at the position were trimmed from the ring. The watcher has missed none up to this revision.
    Trimmed {
        caught_up: u64,
    },
    /// The watcher has had the last event.
    Finished,
    Ended(WatchError),
    Events(Vec<Arc<Event>>),
    Shared(SharedChunk),
}

impl Bucket {
    /// Adds a watcher. Returns its slot and the position of the next event.
    pub fn join(&self) -> (usize, u64) {
        let mut state = self.state.lock();
        let slot = state.free.pop().unwrap_or(state.slots.len());
        if slot == state.slots.len() {
            state.slots.push(None);
        }
        (slot, state.end())
    }

    /// Removes a watcher; true when it was the last.
    pub fn leave(&self, slot: usize) -> bool {
        let mut state = self.state.lock();
        if state.slots[slot].take().is_some() {
            state.waiting -= 1;
        }
        state.free.push(slot);
        state.free.len() == state.slots.len()
    }

    pub fn watchers(&self) -> usize {
        self.state.lock().watchers()
    }

    /// Appends an event. Returns true if it is the first since [`Bucket::publish`].
    pub fn push(&self, event: Arc<Event>) -> bool {
        let mut state = self.state.lock();

        // If every watcher waits and no event is held back, all have had everything before this event.
        let is_holding_events = state.unpublished > 0 || state.scheduled;
        if state.waiting == state.watchers() && !is_holding_events {
            state.caught_up = event.revision() - 1;
        }

        state.events.push_back(event);
        state.unpublished += 1;
        state.unpublished == 1
    }

    /// Lets watchers see the events just pushed, and decides when to wake them.
    pub fn publish(&self, now: Instant) -> Delivery {
        let mut state = self.state.lock();
        state.unpublished = 0;
        if state.scheduled {
            return Delivery::Scheduled;
        }
        if state.waiting < COALESCE_WATCHERS_MIN {
            return Delivery::Now;
        }

        let watchers = u32::try_from(state.waiting).unwrap_or(u32::MAX);
        let due = state.delivered + INTERVAL_PER_WATCHER.saturating_mul(watchers).min(INTERVAL_MAX);
        if due <= now {
            return Delivery::Now;
        }
        state.scheduled = true;
        Delivery::At(due)
    }

    /// Moves the wakers of the waiting watchers to `woken`.
    pub fn take_waiting(&self, now: Instant, woken: &mut Vec<Waker>) {
        let mut state = self.state.lock();
        state.delivered = now;
        state.scheduled = false;
        if state.waiting > 0 {
            state.waiting = 0;
            woken.extend(state.slots.iter_mut().filter_map(Option::take));
        }
    }

    /// Trims the events up to `revision`, which the ring has dropped.
    pub fn trim_through(&self, revision: u64) {
        let mut state = self.state.lock();
        while state.events.pop_front_if(|event| event.revision() <= revision).is_some() {
            state.first += 1;
        }

        let remaining = state.events.len();
        if state.events.capacity() > 4 * (remaining + 1) {
            state.events.shrink_to(2 * remaining);
        }
    }

    /// Ends each watch once it has had the events up to `last`, which are all that the bucket has or has had.
    pub fn finish(&self, last: u64) {
        self.state.lock().ending = Some(Box::new(Ending::Finishing { last }));
    }

    /// Returns the revision given to [`Bucket::finish`].
    pub fn last_revision(&self) -> Option<u64> {
        match self.state.lock().ending.as_deref()? {
            Ending::Finishing { last } => Some(*last),
            Ending::Closed(_) => None,
        }
    }

    /// Whether the hub still adds events to the bucket.
    pub fn is_open(&self) -> bool {
        self.state.lock().ending.is_none()
    }

    /// Drops all events and ends every watch.
    pub fn close(&self, reason: WatchError) {
        let mut state = self.state.lock();
        state.ending = Some(Box::new(Ending::Closed(reason)));
        state.events.clear();
        state.shared.clear();
    }

    /// Returns the reason given to [`Bucket::close`].
    pub fn ended(&self) -> Option<WatchError> {
        match self.state.lock().ending.as_deref()? {
            Ending::Closed(reason) => Some(reason.clone()),
            Ending::Finishing { .. } => None,
        }
    }

    /// Polls at `position`. Returns a shared chunk in `format` if there is one, or events, or registers the waker.
    pub fn poll(
        &self,
        cx: &mut Context<'_>,
        slot: usize,
        position: u64,
        format: Option<u64>,
        limits: ChunkLimits,
    ) -> BucketPoll {
        let mut state = self.state.lock();
        if let Some(Ending::Closed(reason)) = state.ending.as_deref() {
            return BucketPoll::Ended(reason.clone());
        }
        if position < state.first {
            return BucketPoll::Trimmed { caught_up: state.caught_up };
        }

        if position == state.end() {
            if state.ending.is_some() {
                return BucketPoll::Finished;
            }

            match &mut state.slots[slot] {
                Some(waker) => waker.clone_from(cx.waker()),
                empty => {
                    *empty = Some(cx.waker().clone());
                    state.waiting += 1;
                }
            }

            // Once all watchers wait, none needs the encoded chunks any more.
            if state.waiting == state.watchers() {
                state.shared.clear();
            }
            return BucketPoll::Empty;
        }

        if let Some(shared) = state.shared.iter().find(|s| Some(s.format) == format && s.from == position) {
            return BucketPoll::Shared(shared.clone());
        }

        let from = (position - state.first) as usize;
        let to = (state.end() - state.first) as usize;
        BucketPoll::Events(whole_revisions(state.events.range(from..to), limits))
    }

    /// Offers an encoded chunk to the other watchers, if there are any.
    pub fn share(&self, chunk: SharedChunk) {
        let mut state = self.state.lock();
        if state.watchers() > 1 {
            state.shared.truncate(SHARED_CHUNKS_MAX - 1);
            state.shared.push_front(chunk);
        }
    }

    /// Whether a watcher at `position` has seen everything.
    pub fn is_end(&self, position: u64) -> bool {
        let state = self.state.lock();
        state.ending.is_none() && state.end() == position
    }

    /// Returns the position of the next event.
    pub fn end(&self) -> u64 {
        self.state.lock().end()
    }
}

impl BucketState {
    fn new() -> Self {
        BucketState {
            events: VecDeque::new(),
            first: 0,
            unpublished: 0,
            caught_up: 0,
            ending: None,
            slots: Vec::new(),
            free: Vec::new(),
            waiting: 0,
            shared: VecDeque::new(),
            delivered: Instant::now(),
            scheduled: false,
        }
    }

    fn watchers(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    fn end(&self) -> u64 {
        self.first + (self.events.len() - self.unpublished) as u64
    }
}
