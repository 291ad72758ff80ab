//! An in-process store with the same transactions, revisions and errors as the real one, but no disk or
//! network.
//!
//! API server tests run on it, and it is the reference model for the remote store.

mod lone_resource;
mod no_front_end;

use std::collections::BTreeMap;
use std::future::ready;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kuorum_cache::backend::{
    Backend, Caches, MemberState, PastEvents, PastKeys, PastRead, PastReader, RANGE_BYTES_MAX,
};
use kuorum_cache::{Cache, CommitOutcome, Expect, Resource, Room, SnapshotError, StoreError, Txn};
use kuorum_proto::release::{REVISION_PER_CHANGE_LEVEL, SUPPORTED_LEVEL};
use kuorum_proto::v1;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

pub use lone_resource::LoneResource;
pub use no_front_end::{NoFrontEnd, governor};

const STORE_IS_ALIVE: &str = "the backend is reached through its store";

/// Gives [`Cache`] a backend in memory.
pub trait InMemory {
    /// Creates an empty store.
    fn memory() -> Self;

    /// Returns the in-memory backend, if this store uses it.
    fn memory_backend(&self) -> Option<&MemoryBackend>;
}

impl InMemory for Cache {
    fn memory() -> Self {
        Cache::with_backend(|caches| {
            caches.set_feature_level(SUPPORTED_LEVEL).expect(STORE_IS_ALIVE);
            MemoryBackend { caches, data: Mutex::default(), released: Notify::new() }
        })
    }

    fn memory_backend(&self) -> Option<&MemoryBackend> {
        self.backend()
    }
}

/// The in-process store, with the controls that tests need.
pub struct MemoryBackend {
    caches: Caches,
    data: Mutex<MemoryData>,
    released: Notify,
}

#[derive(Default)]
struct MemoryData {
    revision: u64,
    compacted: u64,
    current: BTreeMap<Bytes, v1::KeyValue>,
    /// All events, with their previous values.
    events: Vec<v1::Event>,
    transactions: u64,
    /// How many more transactions are applied before the others are held.
    transactions_left: Option<usize>,
    held_transactions: usize,
    interleaves: bool,
    latency: Duration,
    /// The events that are kept from the caches.
    held_events: Option<Vec<v1::Event>>,
    shares_revisions: bool,
    is_full: bool,
    past_reads: PastReads,
    reads_in_flight: usize,
    is_unavailable: bool,
    is_stale: bool,
    /// The prefixes of resources whose load does not finish.
    held_loads: Vec<String>,
}

/// What the reads of past revisions have cost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PastReads {
    pub requests: usize,
    /// The events and key-values that a member would have read.
    pub rows: usize,
    pub concurrent_max: usize,
}

impl MemoryBackend {
    /// Compacts the revisions before `revision`.
    pub fn compact(&self, revision: u64) {
        let mut data = self.data.lock();
        data.compacted = data.compacted.max(revision.min(data.revision));
        self.caches.compact(data.compacted).expect(STORE_IS_ALIVE);
    }

    /// Lowers the budget for pinned versions, so that a test need not write megabytes to exceed it.
    pub fn set_pinned_budget(&self, bytes: usize) {
        self.caches.set_pinned_budget(bytes).expect(STORE_IS_ALIVE);
    }

    /// Acts like a member with this much left of its quota.
    pub fn set_quota(&self, room: Room) {
        self.caches.set_quota(room).expect(STORE_IS_ALIVE);
    }

    /// Refuses all puts from now on, as a store does under the alarm NOSPACE.
    pub fn raise_no_space(&self) {
        self.data.lock().is_full = true;
    }

    /// Acts like a member with this `--max-request-bytes`.
    pub fn set_request_limit(&self, bytes: u64) {
        self.caches.set_request_limit(bytes).expect(STORE_IS_ALIVE);
    }

    /// Lets other tasks run before each transaction is applied, as a network would: concurrent writers then race.
    pub fn interleave_transactions(&self) {
        self.data.lock().interleaves = true;
    }

    /// Gives all changes of a transaction one revision, as a store below feature level 3 does.
    pub fn share_revisions(&self) {
        self.data.lock().shares_revisions = true;
        self.caches
            .set_feature_level(REVISION_PER_CHANGE_LEVEL - 1)
            .expect(STORE_IS_ALIVE);
    }

    /// Makes each transaction take this long. It is applied halfway.
    pub fn delay_transactions(&self, latency: Duration) {
        self.data.lock().latency = latency;
    }

    /// Applies `count` more transactions, and holds the later ones, as if their front-end had frozen.
    pub fn hold_transactions_after(&self, count: usize) {
        let mut data = self.data.lock();
        data.transactions_left = Some(count);
        data.held_transactions = 0;
    }

    pub fn has_held_transactions(&self) -> bool {
        self.data.lock().held_transactions > 0
    }

    /// Applies new transactions again. The held ones wait for [`MemoryBackend::release_transactions`].
    pub fn admit_transactions(&self) {
        self.data.lock().transactions_left = None;
    }

    pub fn release_transactions(&self) {
        self.released.notify_waiters();
    }

    /// Keeps events from the caches until the next fence, as if they came from a member that lags.
    pub fn hold_events(&self) {
        self.data.lock().held_events.get_or_insert_default();
    }

    /// Keeps the resource with this prefix from being loaded, until [`MemoryBackend::finish_load`].
    pub fn hold_load(&self, prefix: &str) {
        self.data.lock().held_loads.push(prefix.to_owned());
    }

    pub fn finish_load(&self, resource: &Resource) {
        self.data.lock().held_loads.retain(|held| *held != resource.spec().prefix);
        self.load(resource);
    }

    /// Loads a resource again, as a front-end does that has missed events.
    pub fn reload(&self, resource: &Resource) {
        let data = self.data.lock();
        Caches::reload(resource, data.under(&resource.spec().prefix), data.revision);
    }

    /// How many transactions were submitted, including those that lost a race.
    pub fn transactions(&self) -> u64 {
        self.data.lock().transactions
    }

    /// Returns the counts since the last call.
    pub fn take_past_reads(&self) -> PastReads {
        std::mem::take(&mut self.data.lock().past_reads)
    }

    /// Makes fences and reads of past revisions fail, or work again.
    pub fn set_reads_unavailable(&self, is_unavailable: bool) {
        self.data.lock().is_unavailable = is_unavailable;
    }

    /// Makes the caches count as stale, or as current again.
    pub fn set_stale(&self, is_stale: bool) {
        self.data.lock().is_stale = is_stale;
    }

    /// Counts a read, and lets other tasks run meanwhile, as a network would.
    async fn round_trip(&self) -> Result<(), StoreError> {
        self.data.lock().reads_in_flight += 1;
        tokio::task::yield_now().await;
        let mut data = self.data.lock();
        data.past_reads.requests += 1;
        data.past_reads.concurrent_max = data.past_reads.concurrent_max.max(data.reads_in_flight);
        data.reads_in_flight -= 1;
        data.check_available()
    }

    fn apply(&self, txn: Txn) -> Result<CommitOutcome, StoreError> {
        // The lock is held while the caches are updated, so that events reach them in revision order.
        let mut data = self.data.lock();
        data.transactions += 1;
        let (compares, ops) = txn.into_parts();
        if compares.len().max(ops.len()) > kuorum_proto::codec::TXN_OPS_MAX {
            return Err(StoreError::TooLarge("too many operations in one transaction".to_owned()));
        }

        if data.is_full && ops.iter().any(|op| matches!(op.op, Some(v1::op::Op::Put(_)))) {
            return Err(StoreError::NoSpace("database space exceeded".to_owned()));
        }

        for (index, compare) in compares.iter().enumerate() {
            let current = data.current.get(&compare.key);
            let holds = match compare.mod_revision {
                0 => current.is_none(),
                exists if exists == Expect::Exists.to_wire() => current.is_some(),
                expected => current.is_some_and(|kv| kv.mod_revision == expected),
            };
            if !holds {
                return self.caches.conflict(index, current.cloned(), data.revision);
            }
        }

        let mut events = Vec::with_capacity(ops.len());
        for op in ops.into_iter().filter_map(|op| op.op) {
            let revision = data.revision + 1 + if data.shares_revisions { 0 } else { events.len() as u64 };
            match op {
                v1::op::Op::Put(put) => events.push(data.put(put, revision)),
                v1::op::Op::Delete(key) => events.extend(data.delete(key, revision)),
            }
        }

        let Some(revision) = events.last().map(|last| last.revision) else {
            return Ok(CommitOutcome::Committed(data.revision));
        };

        data.revision = revision;
        data.events.extend(events.iter().cloned());
        match &mut data.held_events {
            Some(held) => held.extend(events),
            None => self.caches.apply(&events)?,
        }
        Ok(CommitOutcome::Committed(revision))
    }

    async fn past_range(&self, keys: Range<Bytes>, revision: u64, limit: usize) -> Result<PastKeys, SnapshotError> {
        self.round_trip().await?;
        let mut data = self.data.lock();
        data.check_not_compacted(revision)?;

        let mut kvs = BTreeMap::new();
        for event in data.events.iter().take_while(|event| event.revision <= revision) {
            if !keys.contains(&event.key) {
                continue;
            }
            match event.kind() {
                v1::event::Kind::Put => kvs.insert(event.key.clone(), key_value(event)),
                v1::event::Kind::Delete => kvs.remove(&event.key),
            };
        }

        let mut bytes = 0;
        let has_room = |kv: &v1::KeyValue| {
            bytes += kv.data_bytes();
            bytes - kv.data_bytes() < RANGE_BYTES_MAX
        };
        let kvs: Vec<_> = kvs.into_values().take(limit).take_while(has_room).collect();
        data.past_reads.rows += kvs.len();
        Ok(PastKeys::new(kvs, limit))
    }

    async fn past_events(
        &self,
        prefix: &str,
        after: u64,
        up_to: u64,
        bytes_max: usize,
    ) -> Result<PastEvents, SnapshotError> {
        self.round_trip().await?;
        let mut data = self.data.lock();
        data.check_not_compacted(after)?;

        let mut past = PastEvents { events: Vec::new(), reached: up_to };
        let mut bytes = 0;
        let later = &data.events[data.events.partition_point(|event| event.revision <= after)..];
        for event in later.iter().filter(|event| event.key.starts_with(prefix.as_bytes())) {
            if event.revision > past.reached {
                break;
            }

            past.events.push(event.clone());
            bytes += event.data_bytes();
            if bytes >= bytes_max as u64 {
                past.reached = event.revision;
            }
        }

        data.past_reads.rows += past.events.len();
        Ok(past)
    }

    /// Every value that was ever stored under a prefix, as it was stored.
    pub fn values(&self, prefix: &str) -> Vec<Bytes> {
        let data = self.data.lock();
        let events = data.events.iter().filter(|event| event.key.starts_with(prefix.as_bytes()));
        events.map(|event| event.value.clone()).collect()
    }

    /// Returns the current keys under `prefix`.
    pub fn keys(&self, prefix: &str) -> Vec<String> {
        let data = self.data.lock();
        data.under(prefix)
            .map(|kv| String::from_utf8_lossy(&kv.key).into_owned())
            .collect()
    }
}

impl Backend for MemoryBackend {
    fn start(&self) {
        self.caches.set_ready().expect(STORE_IS_ALIVE);
    }

    fn stop(&self) {}

    fn load(&self, resource: &Resource) {
        // Holding the lock keeps transactions out during the load.
        let data = self.data.lock();
        if !data.held_loads.contains(&resource.spec().prefix) {
            Caches::load(resource, data.under(&resource.spec().prefix), data.revision);
        }
    }

    fn available(&self) -> bool {
        !self.is_stale()
    }

    fn is_stale(&self) -> bool {
        self.data.lock().is_stale
    }

    fn members(&self, _: kuorum_cache::Detail) -> BoxFuture<'_, Vec<MemberState>> {
        Box::pin(ready(Vec::new()))
    }

    fn usage(&self) -> BoxFuture<'_, Result<v1::UsageReport, String>> {
        Box::pin(ready(Err("the store has no members".to_owned())))
    }

    fn fence(&self, _: Instant) -> BoxFuture<'_, Result<u64, StoreError>> {
        let mut data = self.data.lock();
        if let Some(held) = data.held_events.take() {
            self.caches.apply(&held).expect(STORE_IS_ALIVE);
        }
        Box::pin(ready(data.check_available().map(|()| data.revision)))
    }

    fn commit(&self, txn: Txn, _: Instant) -> BoxFuture<'_, Result<CommitOutcome, StoreError>> {
        let mut data = self.data.lock();
        let release = data.holds_transaction().then(|| self.released.notified());
        let interleaves = data.interleaves;
        let latency = data.latency;
        let travel = move || async move {
            if !latency.is_zero() {
                tokio::time::sleep(latency / 2).await;
            }
        };

        Box::pin(async move {
            if let Some(release) = release {
                release.await;
            }
            if interleaves {
                tokio::task::yield_now().await;
            }

            travel().await;
            let outcome = self.apply(txn);
            travel().await;
            outcome
        })
    }
}

impl PastReader for MemoryBackend {
    fn range_at(&self, keys: Range<Bytes>, revision: u64, limit: usize) -> PastRead<'_, PastKeys> {
        Box::pin(self.past_range(keys, revision, limit))
    }

    fn events<'a>(&'a self, prefix: &'a str, after: u64, up_to: u64, bytes_max: usize) -> PastRead<'a, PastEvents> {
        Box::pin(self.past_events(prefix, after, up_to, bytes_max))
    }
}

impl MemoryData {
    fn under<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a v1::KeyValue> {
        let from = self.current.range(Bytes::copy_from_slice(prefix.as_bytes())..);
        from.map(|(_, kv)| kv).take_while(|kv| kv.key.starts_with(prefix.as_bytes()))
    }

    /// Counts a transaction, and returns whether it is held.
    fn holds_transaction(&mut self) -> bool {
        let is_held = self.transactions_left == Some(0);
        self.transactions_left = self.transactions_left.map(|left| left.saturating_sub(1));
        self.held_transactions += usize::from(is_held);
        is_held
    }

    fn check_available(&self) -> Result<(), StoreError> {
        if self.is_unavailable {
            Err(StoreError::Unavailable("injected fault".to_owned()))
        } else {
            Ok(())
        }
    }

    fn check_not_compacted(&self, revision: u64) -> Result<(), SnapshotError> {
        if revision < self.compacted {
            return Err(SnapshotError::Compacted { requested: revision, oldest: self.compacted });
        }
        Ok(())
    }

    fn put(&mut self, put: v1::op::Put, revision: u64) -> v1::Event {
        let prev = self.current.get(&put.key).cloned();
        let kv = v1::KeyValue {
            key: put.key.clone(),
            value: put.value,
            create_revision: prev.as_ref().map_or(revision, |kv| kv.create_revision),
            mod_revision: revision,
            version: prev.as_ref().map_or(1, |kv| kv.version + 1),
        };

        let event = v1::Event {
            kind: v1::event::Kind::Put.into(),
            key: kv.key.clone(),
            value: kv.value.clone(),
            revision,
            create_revision: kv.create_revision,
            version: kv.version,
            prev_revision: prev.as_ref().map_or(0, |kv| kv.mod_revision),
            prev_value: prev.map(|kv| kv.value).unwrap_or_default(),
            ..Default::default()
        };
        self.current.insert(put.key, kv);
        event
    }

    fn delete(&mut self, key: Bytes, revision: u64) -> Option<v1::Event> {
        let prev = self.current.remove(&key)?;
        Some(v1::Event {
            kind: v1::event::Kind::Delete.into(),
            key,
            value: Bytes::new(),
            revision,
            create_revision: prev.create_revision,
            version: 0,
            prev_revision: prev.mod_revision,
            prev_value: prev.value,
            ..Default::default()
        })
    }
}

fn key_value(event: &v1::Event) -> v1::KeyValue {
    v1::KeyValue {
        key: event.key.clone(),
        value: event.value.clone(),
        create_revision: event.create_revision,
        mod_revision: event.revision,
        version: event.version,
    }
}
