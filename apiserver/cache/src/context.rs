//! The state that all resources of a cache share: revisions, the memory budget, encryption, and past revisions.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use kuorum_proto::v1;
use parking_lot::RwLock;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Duration, Instant};

use crate::error::StoreError;
use crate::key::resource_prefix;
use crate::memory::MemoryBudget;
use crate::memory::reserve::{Room, TURNS};
use crate::negotiation::Negotiation;
use crate::pinned::Budget;
use crate::snapshot::SnapshotError;
use crate::transform::{ENCRYPTED_PREFIX, ValueTransformer};
use crate::txn::{CommitOutcome, Expect, Txn};
use crate::unloads::Unloads;

/// A read of a range ends with the value at which it reaches this size.
pub const RANGE_BYTES_MAX: usize = 1 << 20;
/// The concurrent reads of evicted bodies. A large one counts several times.
pub(crate) const BODY_READS_MAX: usize = 32;

#[derive(Default)]
pub(crate) struct Context {
    pub progress: Progress,
    pub memory: MemoryBudget,
    pub turns: Turns,
    pub pins: Budget,
    pub unloads: Unloads,
    pub reads: ReadLimits,
    pub negotiation: Negotiation,
    /// Encrypts and decrypts values. If unset, values are stored in plaintext.
    pub transformer: OnceLock<Arc<dyn ValueTransformer>>,
    /// The backend. It is set once the store is constructed, because the backend refers to the store.
    pub reader: OnceLock<Arc<dyn PastReader>>,
}

/// See [`Room::turns_for`].
pub(crate) struct Turns(pub Arc<Semaphore>);

impl Default for Turns {
    fn default() -> Self {
        Turns(Semaphore::new(TURNS as usize).into())
    }
}

/// Bounds the concurrent reads of old revisions. Each read is one batch, so their readers take turns.
pub(crate) struct ReadLimits {
    /// Reads for one watcher. Most are tiny, and spend their time on the round trip.
    pub for_watchers: Semaphore,
    pub for_lists: Semaphore,
    pub for_bodies: Semaphore,
    /// Reads for an index, which thousands of watchers may be waiting for.
    pub for_indexes: Semaphore,
    /// The large batches that watchers may hold. Those without a permit read small ones.
    pub read_ahead: Arc<Semaphore>,
}

impl Default for ReadLimits {
    fn default() -> Self {
        ReadLimits {
            for_watchers: Semaphore::new(32),
            for_lists: Semaphore::new(4),
            for_bodies: Semaphore::new(BODY_READS_MAX),
            for_indexes: Semaphore::new(4),
            read_ahead: Semaphore::new(32).into(),
        }
    }
}

/// Reads old revisions from a backend.
pub trait PastReader: Send + Sync {
    /// Returns the first `limit` key-values in `keys` at `revision`, or fewer if they reach [`RANGE_BYTES_MAX`].
    fn range_at(&self, keys: Range<Bytes>, revision: u64, limit: usize) -> PastRead<'_, PastKeys>;

    /// Returns the first events in `(after, up_to]` under `prefix`, in whole revisions of about `bytes_max` in total.
    fn events<'a>(&'a self, prefix: &'a str, after: u64, up_to: u64, bytes_max: usize) -> PastRead<'a, PastEvents>;
}

pub type PastRead<'a, T> = BoxFuture<'a, Result<T, SnapshotError>>;

/// The first key-values of a range.
pub struct PastKeys {
    pub kvs: Vec<v1::KeyValue>,
    /// Whether a limit was reached, so that more may follow.
    pub is_cut: bool,
}

impl PastKeys {
    /// `kvs` must have the keys that the store has measured.
    pub fn new(kvs: Vec<v1::KeyValue>, limit: usize) -> Self {
        let bytes: usize = kvs.iter().map(v1::KeyValue::data_bytes).sum();
        PastKeys { is_cut: kvs.len() >= limit || bytes >= RANGE_BYTES_MAX, kvs }
    }
}

/// Events with their previous values.
pub struct PastEvents {
    pub events: Vec<v1::Event>,
    /// The revision up to which they are complete.
    pub reached: u64,
}

impl Context {
    /// Notes what is left of the store's quota, as a member reports it.
    pub fn set_quota(&self, room: Room) {
        self.memory.ledgers.lock().quota.set_room(room);
    }

    fn reader(&self) -> Result<&Arc<dyn PastReader>, StoreError> {
        self.reader.get().ok_or(StoreError::Deadline)
    }

    /// Calls [`PastReader::range_at`], and prepares the decryption of the values.
    pub async fn range_at(
        &self,
        keys: Range<Bytes>,
        revision: u64,
        limit: usize,
        deadline: Instant,
    ) -> Result<PastKeys, SnapshotError> {
        let read = tokio::time::timeout_at(deadline, self.reader()?.range_at(keys, revision, limit));
        let past = read.await.map_err(|_| StoreError::Deadline)??;
        self.prepare_kvs(&past.kvs, Duration::MAX).await;
        Ok(past)
    }

    /// Calls [`PastReader::events`], and prepares the decryption of the values.
    pub async fn events(
        &self,
        prefix: &str,
        after: u64,
        up_to: u64,
        bytes_max: usize,
    ) -> Result<PastEvents, SnapshotError> {
        let past = self.reader()?.events(prefix, after, up_to, bytes_max).await?;
        self.prepare_events(&past.events, Duration::MAX).await;
        Ok(past)
    }

    /// Encrypts the values of a transaction's puts.
    pub fn encrypt_puts(&self, txn: &mut Txn) -> Result<(), StoreError> {
        let Some(transformer) = self.transformer.get() else { return Ok(()) };
        for op in &mut txn.ops {
            let Some(v1::op::Op::Put(put)) = &mut op.op else { continue };
            let Some(prefix) = resource_prefix(&put.key) else { continue };
            match transformer.encrypt(prefix, &put.key, &put.value) {
                Ok(None) => {}
                Ok(Some(ciphertext)) => put.value = ciphertext.into(),
                Err(error) => return Err(StoreError::EncryptionFailed(error.to_string())),
            }
        }
        Ok(())
    }

    /// Returns the keys that a transaction expects to be absent, with the indexes of those preconditions.
    pub fn absent_keys(&self, txn: &Txn) -> Vec<(usize, Bytes)> {
        if self.transformer.get().is_none() {
            return Vec::new();
        }
        let absent = txn
            .compares
            .iter()
            .enumerate()
            .filter(|(_, compare)| compare.mod_revision == Expect::Absent.to_wire());
        absent.map(|(index, compare)| (index, compare.key.clone())).collect()
    }

    /// Converts an `Unreadable` error into an ordinary conflict if the key was expected to be absent: it exists,
    /// whatever its value.
    pub fn unreadable_to_conflict(
        &self,
        outcome: Result<CommitOutcome, StoreError>,
        absent: &[(usize, Bytes)],
    ) -> Result<CommitOutcome, StoreError> {
        let Err(StoreError::Unreadable { key, .. }) = &outcome else {
            return outcome;
        };

        match absent.iter().find(|(_, expected)| expected == key.as_bytes()) {
            Some((index, _)) => Ok(CommitOutcome::Conflict {
                index: *index,
                current: None,
                revision: self.progress.revision(),
            }),
            None => outcome,
        }
    }

    /// Fetches the key material that these values need. See [`ValueTransformer::prepare`].
    fn prepare<'a>(
        &self,
        values: impl Iterator<Item = (&'a Bytes, &'a Bytes)>,
        timeout: Duration,
    ) -> Vec<BoxFuture<'static, ()>> {
        let Some(transformer) = self.transformer.get() else {
            return Vec::new();
        };

        let fetch = |(key, stored): (&Bytes, &Bytes)| {
            if !stored.starts_with(ENCRYPTED_PREFIX) {
                return None;
            }
            transformer.prepare(resource_prefix(key)?, stored, timeout)
        };
        values.filter_map(fetch).collect()
    }

    pub async fn prepare_kvs(&self, kvs: &[v1::KeyValue], timeout: Duration) {
        let fetches = self.prepare(kvs.iter().map(|kv| (&kv.key, &kv.value)), timeout);
        join_all(fetches).await;
    }

    pub async fn prepare_events(&self, events: &[v1::Event], timeout: Duration) {
        let values = events
            .iter()
            .flat_map(|event| [(&event.key, &event.value), (&event.key, &event.prev_value)]);
        let fetches = self.prepare(values, timeout);
        join_all(fetches).await;
    }
}

/// The caches' revision, compact revision and readiness.
pub(crate) struct Progress {
    /// Invariant: it only grows, and every loaded resource has received all events up to it.
    pub revision: watch::Sender<u64>,
    /// Invariant: it only grows. It can be ahead of `revision` while the caches lag.
    compacted: watch::Sender<u64>,
    /// Invariant: they cover all revisions up to `revision`.
    pub skips: RwLock<v1::Skips>,
    pub ready: watch::Sender<bool>,
}

impl Default for Progress {
    fn default() -> Self {
        Progress {
            revision: watch::Sender::new(0),
            compacted: watch::Sender::new(0),
            skips: RwLock::default(),
            ready: watch::Sender::new(false),
        }
    }
}

impl Progress {
    pub fn revision(&self) -> u64 {
        *self.revision.borrow()
    }

    pub fn compacted(&self) -> u64 {
        *self.compacted.borrow()
    }

    pub fn ready(&self) -> bool {
        *self.ready.borrow()
    }

    /// Raises the revision. It never decreases.
    pub fn advance(&self, revision: u64) {
        self.revision.send_if_modified(|current| raise(current, revision));
    }

    pub fn compact(&self, revision: u64) {
        self.compacted.send_if_modified(|current| raise(current, revision));
    }

    pub fn set_ready(&self, ready: bool) {
        self.ready.send_replace(ready);
    }
}

/// Raises `current` to at least `to`, and returns whether it changed.
fn raise(current: &mut u64, to: u64) -> bool {
    let higher = to > *current;
    *current = to.max(*current);
    higher
}
