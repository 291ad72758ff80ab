//! The hub of a resource: its recent events, and the buckets that index the watchers.

use std::collections::HashMap;
use std::sync::Arc;
use std::task::Waker;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::bucket::{Bucket, BucketKey, Delivery};
use super::event::Event;
use super::index::indexed_text;
use super::recent::RecentEvents;
use super::{Scope, WatchError};
use crate::memory::Charge;
use crate::node_index::node_field;
use crate::object::Field;
use crate::observer::Change;

/// Half of a worker's run queue. tokio moves an overflow to a slower queue, together with unrelated tasks.
const WAKEUPS_AT_ONCE: usize = 128;
const WAKEUPS_PER_STEP: usize = 32;

/// Distributes one resource's events to its watchers. Lock order: hub, then bucket.
pub(crate) struct Hub {
    node_field: Option<usize>,
    state: Mutex<HubState>,
    /// The memory of the ring.
    charge: Charge,
}

struct HubState {
    recent: RecentEvents,
    buckets: Buckets,
}

#[derive(Default)]
struct Buckets {
    all: Option<Arc<Bucket>>,
    by_namespace: HashMap<Box<str>, Arc<Bucket>>,
    by_object: HashMap<Box<str>, Arc<Bucket>>,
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
    pub fn new(fields: &[Field], charge: Charge) -> Self {
        let node_field = node_field(fields);
        let state = HubState { recent: RecentEvents::new(node_field, 0), buckets: Buckets::default() };
        Hub { node_field, state: Mutex::new(state), charge }
    }

    /// Publishes changes. `publish` swaps the resource's state under the lock that new watchers also take, so that a
    /// watcher's initial state and later events have no gap or overlap.
    pub fn publish(&self, changes: &[Change], publish: impl FnOnce()) {
        let mut woken = Vec::new();
        {
            let HubState { recent, buckets } = &mut *self.state.lock();
            publish();
            let mut touched: Vec<Arc<Bucket>> = Vec::new();
            for change in changes {
                let event = Arc::new(Event::new(change.revision, change.before.clone(), change.after.clone()));
                buckets.for_each_matching(&event, |bucket| {
                    if bucket.push(event.clone()) {
                        touched.push(bucket.clone());
                    }
                });
                recent.push(event);
            }
            let now = Instant::now();
            for bucket in touched {
                match bucket.publish(now) {
                    Delivery::Now => bucket.take_waiting(now, &mut woken),
                    Delivery::At(due) => schedule_wakeup(bucket, due),
                    Delivery::Scheduled => {}
                }
            }
            recent.evict(|event| buckets.evict(event));
            self.charge.set(recent.ring_bytes());
        }
        wake(woken);
    }

    /// Sends the watchers that `events` may concern to the store. Only the keys and revisions of the events are known.
    pub fn announce(&self, events: &[Event]) {
        let mut woken = Vec::new();
        {
            let HubState { recent, buckets } = &mut *self.state.lock();
            recent.shrink(0, u64::MAX, |event| buckets.evict(event));
            self.charge.set(0);
            let (newest, now) = (recent.newest(), Instant::now());
            let mut send_to_store = |bucket: &Arc<Bucket>| {
                bucket.skip();
                bucket.take_waiting(now, &mut woken);
            };
            // Events are resent after a reconnect.
            for event in events.iter().filter(|event| event.revision() > newest) {
                recent.push_key(event);
                buckets.for_each_matching(event, &mut send_to_store);
            }
            buckets.by_field.iter().flat_map(HashMap::values).for_each(send_to_store);
        }
        wake(woken);
    }

    pub fn ring_bytes(&self) -> usize {
        self.charge.bytes()
    }

    /// Drops the oldest events until the ring has at most `bytes`, but none after the revision `up_to`.
    pub fn shrink_ring(&self, bytes: usize, up_to: u64) {
        let HubState { recent, buckets } = &mut *self.state.lock();
        recent.shrink(bytes, up_to, |event| buckets.evict(event));
        self.charge.set(recent.ring_bytes());
    }

    /// Restarts at `revision`, discarding all events. Every watch ends with `reason`.
    pub fn reset(&self, revision: u64, reason: WatchError, publish: impl FnOnce()) {
        let mut woken = Vec::new();
        {
            let mut state = self.state.lock();
            publish();
            state.recent = RecentEvents::new(self.node_field, revision);
            self.charge.set(0);
            std::mem::take(&mut state.buckets).for_each(|bucket| {
                bucket.close(reason.clone());
                bucket.take_waiting(Instant::now(), &mut woken);
            });
        }
        woken.into_iter().for_each(Waker::wake);
    }

    /// Adds a watcher. `read_state` runs under the lock and sees the resource's state as of the subscription.
    pub fn subscribe<T>(&self, scope: &Scope, namespaced: bool, read_state: impl FnOnce() -> T) -> (Subscription, T) {
        let key = bucket_key(scope, namespaced);
        let mut state = self.state.lock();
        let bucket = state.buckets.entry(&key).clone();
        let (slot, position) = bucket.join();
        (Subscription { key, bucket, slot, position, joined: state.recent.newest() }, read_state())
    }

    /// Moves a watcher whose next events were evicted to the end of its bucket.
    pub fn rejoin(&self, subscription: &mut Subscription) {
        let state = self.state.lock();
        (subscription.position, subscription.joined) = (subscription.bucket.end(), state.recent.newest());
    }

    /// Reads or extends the recent events. The resource's state does not change meanwhile.
    pub fn recent<T>(&self, access: impl FnOnce(&mut RecentEvents) -> T) -> T {
        let recent = &mut self.state.lock().recent;
        let result = access(recent);
        self.charge.set(recent.ring_bytes());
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
            let key = if namespace.is_empty() { name.into() } else { [namespace, "/", name].concat() };
            count += buckets.by_object.get(key.as_str()).map_or(0, |bucket| bucket.watchers());
        }
        count
    }

    pub fn unsubscribe(&self, Subscription { key, bucket, slot, .. }: &Subscription) {
        let mut state = self.state.lock();
        // After a reset, the key may belong to a new bucket.
        if bucket.leave(*slot) && bucket.ended().is_none() {
            state.buckets.remove(key);
        }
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

/// The most selective index for a scope.
fn bucket_key(scope: &Scope, namespaced: bool) -> BucketKey {
    match (scope.key(namespaced), &scope.field, &scope.namespace) {
        (Some(key), _, _) => BucketKey::Object(key.into()),
        (_, Some((index, value)), _) => BucketKey::Field(*index, value.as_str().into()),
        (_, _, Some(namespace)) => BucketKey::Namespace(namespace.as_str().into()),
        _ => BucketKey::All,
    }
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
        for (index, buckets) in self.by_field.iter().enumerate().filter(|(_, buckets)| !buckets.is_empty()) {
            let value = object.field(index);
            buckets.get(value).into_iter().for_each(&mut visit);
            let earlier = event.before().map(|before| before.field(index)).filter(|earlier| *earlier != value);
            earlier.and_then(|earlier| buckets.get(earlier)).into_iter().for_each(&mut visit);
        }
    }

    /// Drops an event that has left the ring.
    fn evict(&self, event: &Event) {
        self.for_each_matching(event, |bucket| bucket.evict_through(event.revision()));
    }

    fn for_each(&self, mut visit: impl FnMut(&Arc<Bucket>)) {
        self.all.iter().for_each(&mut visit);
        self.by_namespace.values().for_each(&mut visit);
        self.by_object.values().for_each(&mut visit);
        self.by_field.iter().flat_map(HashMap::values).for_each(&mut visit);
    }

    fn entry(&mut self, key: &BucketKey) -> &Arc<Bucket> {
        match key {
            BucketKey::All => self.all.get_or_insert_default(),
            BucketKey::Namespace(namespace) => self.by_namespace.entry(namespace.clone()).or_default(),
            BucketKey::Object(object) => self.by_object.entry(object.clone()).or_default(),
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
            BucketKey::Field(index, value) => drop(self.by_field[*index].remove(value)),
        }
    }
}
