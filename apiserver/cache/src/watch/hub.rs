//! The hub of a resource: its recent events, and the buckets that index the watchers.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::time::Instant;

use super::WatchError;
use super::bucket::{Bucket, BucketKey, Delivery, label_hashes};
use super::event::Event;
use super::index::indexed_text;
use super::recent::RecentEvents;
use super::shards::ShardBuckets;
use crate::invariants::check_event_order;
use crate::memory::{SharedLimit, Subtotal};
use crate::node_index::node_field;
use crate::object::Field;
use crate::observer::Change;

/// Half of a worker's run queue. tokio moves an overflow to a slower queue, together with unrelated tasks.
const WAKEUPS_AT_ONCE: usize = 128;
const WAKEUPS_PER_STEP: usize = 32;
/// How long watchers get for their last events, which stay in memory meanwhile. By default, upstream waits as long for
/// the requests of a CRD that has changed.
const FINISH_TIMEOUT: Duration = Duration::from_secs(120);

/// Distributes one resource's events to its watchers. Lock order: hub, then bucket.
pub(crate) struct Hub {
    node_field: Option<usize>,
    index_limit: SharedLimit,
    state: Mutex<HubState>,
    /// The memory of the ring.
    subtotal: Subtotal,
}

struct HubState {
    recent: RecentEvents,
    buckets: Buckets,
    /// The buckets that [`Hub::finish`] has taken out, for as long as they have watchers.
    finishing: Vec<Weak<Bucket>>,
}

#[derive(Default)]
struct Buckets {
    all: Option<Arc<Bucket>>,
    by_namespace: HashMap<Box<str>, Arc<Bucket>>,
    by_object: HashMap<Box<str>, Arc<Bucket>>,
    by_label: HashMap<u64, Arc<Bucket>>,
    by_shard: ShardBuckets,
    /// One map per selectable field.
    by_field: Vec<HashMap<Box<str>, Arc<Bucket>>>,
}

/// A watcher's position in its bucket.
pub(crate) struct Subscription {
    pub(super) key: BucketKey,
    pub(super) bucket: Arc<Bucket>,
    pub(super) slot: usize,
    pub(super) position: u64,
    /// The watcher gets only the events after this revision from the bucket.
    pub(super) joined: u64,
}

impl Hub {
    pub fn new(fields: &[Field], index_limit: SharedLimit, subtotal: Subtotal) -> Self {
        let node_field = node_field(fields);
        let state = HubState {
            recent: RecentEvents::new(node_field, index_limit.clone(), 0),
            buckets: Buckets::default(),
            finishing: Vec::new(),
        };
        Hub { node_field, index_limit, state: Mutex::new(state), subtotal }
    }

    /// Publishes changes. `publish` swaps the resource's state under the lock that new watchers also take, so that a
    /// watcher's initial state and later events have no gap or overlap.
    ///
    /// Changes that are out of order end all watches instead. Their clients resume from the store.
    pub fn publish(&self, changes: &[Change], publish: impl FnOnce()) {
        let received = Instant::now();
        let mut state = self.state.lock();
        let newest = state.recent.newest();
        let revisions = changes.iter().map(|change| change.revision);
        if let Err(violation) = check_event_order(revisions.clone(), newest) {
            drop(state);
            violation.report();
            return self.reset(revisions.fold(newest, u64::max), WatchError::Closed, publish);
        }

        publish();

        let HubState { recent, buckets, .. } = &mut *state;
        let mut touched: Vec<Arc<Bucket>> = Vec::new();
        for change in changes {
            let after = change.whole.as_ref().or(change.after.as_ref());
            let event = Event::new(change.revision, change.before.clone(), after.cloned());
            let event = Arc::new(event.owning_after(change.whole.is_some()).received_at(received));
            buckets.for_each_matching(&event, |bucket| {
                if bucket.push(event.clone()) {
                    touched.push(bucket.clone());
                }
            });
            recent.push(event);
        }

        let now = Instant::now();
        let mut woken = Vec::new();
        for bucket in touched {
            match bucket.publish(now) {
                Delivery::Now => bucket.take_waiting(now, &mut woken),
                Delivery::At(due) => schedule_wakeup(bucket, due),
                Delivery::Scheduled => {}
            }
        }

        recent.trim(|event| buckets.trim(event));
        self.subtotal.set(recent.ring_bytes());

        drop(state);
        wake(woken);
    }

    pub fn ring_bytes(&self) -> usize {
        self.subtotal.bytes()
    }

    pub fn clear_ring(&self) {
        self.shrink_ring(0);
    }

    /// Drops the oldest events until the ring has at most `bytes`.
    pub fn shrink_ring(&self, bytes: usize) {
        self.shrink_ring_through(bytes, u64::MAX);
    }

    /// Like [`Hub::shrink_ring`], but keeps all events after the revision `up_to`.
    pub fn shrink_ring_through(&self, bytes: usize, up_to: u64) {
        let HubState { recent, buckets, .. } = &mut *self.state.lock();
        recent.shrink(bytes, up_to, |event| buckets.trim(event));
        self.subtotal.set(recent.ring_bytes());
    }

    /// Frees the index of the events up to `compacted`, which the store no longer has.
    pub fn release_compacted(&self, compacted: u64) {
        self.state.lock().recent.release_compacted(compacted);
    }

    /// Restarts at `revision`, discarding all events. Every watch ends with `reason`.
    pub fn reset(&self, revision: u64, reason: WatchError, publish: impl FnOnce()) {
        let mut woken = Vec::new();
        {
            let mut state = self.state.lock();
            publish();
            state.recent = RecentEvents::new(self.node_field, self.index_limit.clone(), revision);
            self.subtotal.set(0);
            std::mem::take(&mut state.buckets).for_each(|bucket| {
                bucket.close(reason.clone());
                bucket.take_waiting(Instant::now(), &mut woken);
            });
            close_all(&std::mem::take(&mut state.finishing), &reason);
        }
        woken.into_iter().for_each(Waker::wake);
    }

    /// Ends each current watch once it has had all events so far, or after [`FINISH_TIMEOUT`]. It gets no later event.
    pub fn finish(&self) {
        let mut woken = Vec::new();
        let mut finishing = Vec::new();
        {
            let mut state = self.state.lock();
            let last = state.recent.newest();
            std::mem::take(&mut state.buckets).for_each(|bucket| {
                bucket.finish(last);
                bucket.take_waiting(Instant::now(), &mut woken);
                finishing.push(Arc::downgrade(bucket));
            });
            state.finishing.retain(|bucket| bucket.strong_count() > 0);
            state.finishing.extend_from_slice(&finishing);
        }
        wake(woken);

        if !finishing.is_empty() {
            tokio::spawn(async move {
                tokio::time::sleep(FINISH_TIMEOUT).await;
                close_all(&finishing, &WatchError::Closed);
            });
        }
    }

    /// Adds a watcher. `read_state` runs under the lock and sees the resource's state as of the subscription.
    pub fn subscribe<T>(&self, key: BucketKey, read_state: impl FnOnce() -> T) -> (Subscription, T) {
        let mut state = self.state.lock();
        let bucket = state.buckets.entry(&key).clone();
        let (slot, position) = bucket.join();
        let subscription = Subscription { key, bucket, slot, position, joined: state.recent.newest() };
        (subscription, read_state())
    }

    /// Moves a watcher whose next events were trimmed to the end of its bucket.
    pub fn rejoin(&self, subscription: &mut Subscription) {
        let state = self.state.lock();
        subscription.position = subscription.bucket.end();
        subscription.joined = subscription.bucket.last_revision().unwrap_or(state.recent.newest());
    }

    /// Reads or extends the recent events. The resource's state does not change meanwhile.
    pub fn recent<T>(&self, access: impl FnOnce(&mut RecentEvents) -> T) -> T {
        let recent = &mut self.state.lock().recent;
        let result = access(recent);
        self.subtotal.set(recent.ring_bytes());
        result
    }

    /// Returns whether the index can tell the events of a bucket from others.
    pub fn is_indexed(&self, bucket: &BucketKey) -> bool {
        indexed_text(bucket, self.node_field).is_some()
    }

    /// Counts the watchers of the whole resource, of the namespace, and of the object.
    pub fn watchers(&self, namespace: &str, name: &str) -> usize {
        let state = self.state.lock();
        let buckets = &state.buckets;
        let mut count = buckets.all.as_ref().map_or(0, |bucket| bucket.watchers());
        if !namespace.is_empty() && !buckets.by_namespace.is_empty() {
            count += buckets.by_namespace.get(namespace).map_or(0, |bucket| bucket.watchers());
        }

        if !name.is_empty() && !buckets.by_object.is_empty() {
            let key = if namespace.is_empty() {
                name.into()
            } else {
                [namespace, "/", name].concat()
            };
            count += buckets.by_object.get(key.as_str()).map_or(0, |bucket| bucket.watchers());
        }
        count
    }

    pub fn unsubscribe(&self, Subscription { key, bucket, slot, .. }: &Subscription) {
        let mut state = self.state.lock();
        // Once a bucket has ended, its key may belong to a new one.
        if bucket.leave(*slot) && bucket.is_open() {
            state.buckets.remove(key);
        }
    }
}

/// No watcher needs to be woken, because none waits for a bucket that is finishing.
fn close_all(finishing: &[Weak<Bucket>], reason: &WatchError) {
    for bucket in finishing.iter().filter_map(Weak::upgrade) {
        bucket.close(reason.clone());
    }
}

/// Wakes many watchers in steps. Every node watches Services, and no request should wait behind all of those.
fn wake(watchers: Vec<Waker>) {
    if watchers.len() <= WAKEUPS_AT_ONCE {
        return watchers.into_iter().for_each(Waker::wake);
    }

    tokio::spawn(async move {
        for step in watchers.chunks(WAKEUPS_PER_STEP) {
            step.iter().for_each(Waker::wake_by_ref);
            tokio::task::yield_now().await;
        }
    });
}

/// Wakes a bucket's watchers later.
fn schedule_wakeup(bucket: Arc<Bucket>, due: Instant) {
    tokio::spawn(async move {
        tokio::time::sleep_until(due).await;
        let mut woken = Vec::new();
        bucket.take_waiting(Instant::now(), &mut woken);
        wake(woken);
    });
}

impl Buckets {
    /// Calls `visit` once for each bucket that the event may match.
    fn for_each_matching(&self, event: &Event, mut visit: impl FnMut(&Arc<Bucket>)) {
        self.all.iter().for_each(&mut visit);
        // Both versions have the same key.
        let Some(object) = event.after().or(event.before()) else {
            return;
        };

        if !self.by_namespace.is_empty() {
            self.by_namespace.get(object.namespace()).into_iter().for_each(&mut visit);
        }
        if !self.by_object.is_empty() {
            self.by_object.get(object.key()).into_iter().for_each(&mut visit);
        }

        if event.has_unknown_past() {
            let by_field = self.by_field.iter().flat_map(HashMap::values);
            return by_field
                .chain(self.by_label.values())
                .chain(self.by_shard.all())
                .for_each(visit);
        }

        // Both versions have the same UID too.
        self.by_shard.of(object).for_each(&mut visit);

        if !self.by_label.is_empty() {
            self.with_labels_of(event).for_each(&mut visit);
        }

        for (index, buckets) in self.by_field.iter().enumerate().filter(|(_, buckets)| !buckets.is_empty()) {
            let value = object.field(index);
            buckets.get(value).into_iter().for_each(&mut visit);

            // The watchers of the previous value see the object leave.
            if let Some(before) = event.before()
                && before.field(index) != value
                && let Some(bucket) = buckets.get(before.field(index))
            {
                visit(bucket);
            }
        }
    }

    /// Returns the label buckets of both versions, each once.
    fn with_labels_of(&self, event: &Event) -> impl Iterator<Item = &Arc<Bucket>> {
        let relabeled = event
            .before()
            .filter(|before| Some(before.labels()) != event.after().map(|new| new.labels()));
        let versions = event.after().into_iter().chain(relabeled);

        let mut hashes: SmallVec<u64, 32> = versions.flat_map(|object| label_hashes(object)).collect();
        hashes.sort_unstable();
        hashes.dedup();
        hashes.into_iter().filter_map(|hash| self.by_label.get(&hash))
    }

    /// Drops an event that has left the ring.
    fn trim(&self, event: &Event) {
        self.for_each_matching(event, |bucket| bucket.trim_through(event.revision()));
    }

    fn for_each(&self, mut visit: impl FnMut(&Arc<Bucket>)) {
        self.all.iter().for_each(&mut visit);
        self.by_namespace.values().for_each(&mut visit);
        self.by_object.values().for_each(&mut visit);
        self.by_label.values().for_each(&mut visit);
        self.by_shard.all().for_each(&mut visit);
        self.by_field.iter().flat_map(HashMap::values).for_each(&mut visit);
    }

    fn entry(&mut self, key: &BucketKey) -> &Arc<Bucket> {
        match key {
            BucketKey::All => self.all.get_or_insert_default(),
            BucketKey::Namespace(namespace) => self.by_namespace.entry(namespace.clone()).or_default(),
            BucketKey::Object(object) => self.by_object.entry(object.clone()).or_default(),
            BucketKey::Label { hash, .. } => self.by_label.entry(*hash).or_default(),
            BucketKey::Shard(shard) => self.by_shard.entry(shard),
            BucketKey::Field(index, value) => {
                if self.by_field.len() <= *index {
                    self.by_field.resize_with(index + 1, HashMap::new);
                }
                self.by_field[*index].entry(value.clone()).or_default()
            }
        }
    }

    fn remove(&mut self, key: &BucketKey) {
        match key {
            BucketKey::All => self.all = None,
            BucketKey::Namespace(namespace) => drop(self.by_namespace.remove(namespace)),
            BucketKey::Object(object) => drop(self.by_object.remove(object)),
            BucketKey::Label { hash, .. } => drop(self.by_label.remove(hash)),
            BucketKey::Shard(shard) => self.by_shard.remove(shard),
            BucketKey::Field(index, value) => drop(self.by_field[*index].remove(value)),
        }
    }
}
