//! The task that commits the waiting writes of one namespace, one batch at a time. It ends when none is left.
//!
//! Each round gathers the writes that have arrived, applies their charges to the shared objects, and commits the
//! [`Batch`]. If a precondition fails, only the writes that have it get the conflict, and the others join the next
//! batch.
//!
//! The result of a commit can arrive before the caches show it. So that the next batch need not wait for them, the
//! queue remembers the shared objects and the keys that it has written. Before it ends, it waits for the caches.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_cache::{Cache, CommitOutcome, Object, StoreError};
use kuorum_proto::codec::TXN_OPS_MAX;
use kuorum_proto::release::REVISION_PER_CHANGE_LEVEL;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, timeout_at};

use super::batch::{Added, Batch};
use super::{ChargeQueues, Known, SharedObjects, Write, is_outdated};

/// How long the queue waits for the caches. Going on without them only risks a conflict.
const CACHE_WAIT_MAX: Duration = Duration::from_secs(1);
/// Timers cannot wait for less.
const PAUSE_MIN: Duration = Duration::from_millis(1);

pub struct Queue {
    queues: Arc<ChargeQueues>,
    cache: Cache,
    name: String,
    arrivals: UnboundedReceiver<Write>,
    waiting: VecDeque<Write>,
    next_batch: NextBatch,
    /// The shared objects from the store's responses, by key. They can be newer than those in the cache.
    latest: HashMap<String, Known>,
    last_commit: LastCommit,
}

/// How long the next batch is worth waiting for.
#[derive(Clone, Copy)]
enum NextBatch {
    /// Its predicted size, assuming that each client of the last batch writes again. Until that is reached, the queue
    /// waits longer.
    Predicted(usize),
    /// The queue is new or was idle, so it waits only for writes that follow each other closely.
    Unpredicted,
    /// The last batch has failed or was full, so waiting would only delay the writes that are left.
    Due,
}

#[derive(Default)]
struct LastCommit {
    revision: u64,
    /// The keys that its writes have changed, until the caches show that.
    unseen_keys: HashSet<Bytes>,
}

impl Queue {
    pub fn new(
        queues: Arc<ChargeQueues>,
        cache: Cache,
        name: String,
        first: Write,
        arrivals: UnboundedReceiver<Write>,
    ) -> Self {
        Queue {
            queues,
            cache,
            name,
            arrivals,
            waiting: VecDeque::from([first]),
            next_batch: NextBatch::Unpredicted,
            latest: HashMap::new(),
            last_commit: LastCommit::default(),
        }
    }

    pub async fn run(mut self) {
        loop {
            self.collect().await;
            if !self.waiting.is_empty() {
                self.commit_batch().await;
                continue;
            }

            // A later queue of this namespace will know only what the caches show, so this one stays until they have
            // its last commit.
            tokio::select! {
                Some(write) = self.arrivals.recv() => self.waiting.push_back(write),
                _ = self.cache.wait_for_revision(self.last_commit.revision, Instant::now() + CACHE_WAIT_MAX) => {}
            }
            self.next_batch = NextBatch::Unpredicted;

            // Writes are sent under this lock, so none can arrive between the check and the removal.
            let mut queues = self.queues.queues.lock();
            if self.waiting.is_empty() && self.arrivals.is_empty() {
                queues.remove(&self.name);
                return;
            }
        }
    }

    /// Gathers writes for as long as they follow each other closely. One that just misses a batch waits for a whole
    /// commit, and so do all later writes of its client. The pauses are fractions of a commit's latency.
    async fn collect(&mut self) {
        let latency = self.queues.latency();
        let end = Instant::now() + latency / 2;
        loop {
            self.waiting.extend(std::iter::from_fn(|| self.arrivals.try_recv().ok()));
            let waiting = self.waiting.len();
            if waiting >= TXN_OPS_MAX {
                return;
            }

            let pause = match self.next_batch {
                NextBatch::Due => return,
                // A single sequential client has written again, and must not wait for others.
                NextBatch::Predicted(1) if waiting == 1 => return,
                // Some clients of the last batch have not written again yet, which is worth a longer pause.
                NextBatch::Predicted(size) if waiting < size => latency / 8,
                NextBatch::Predicted(_) | NextBatch::Unpredicted => latency / 64,
            };
            if pause < PAUSE_MIN {
                return;
            }

            let Ok(Some(write)) = timeout_at(end.min(Instant::now() + pause), self.arrivals.recv()).await else {
                return;
            };
            self.waiting.push_back(write);
        }
    }

    async fn commit_batch(&mut self) {
        // Changes that share a revision can be lost to a watch, so a transaction then has only one request's object.
        let has_own_revisions = self.cache.feature_level() >= REVISION_PER_CHANGE_LEVEL;
        let writes_max = if has_own_revisions { usize::MAX } else { 1 };

        // A refusal may rest on the batch's charges. So the refused writes are dropped, which returns them to their
        // requests, only when the batch's outcome is known.
        let (mut batch, _refused) = self.take_batch(writes_max);
        self.next_batch = NextBatch::Due;

        let Some(deadline) = batch.writes.iter().map(|write| write.deadline).max() else {
            return;
        };
        let Some(txn) = batch.transaction() else { return };

        let started = Instant::now();
        let was_full = !self.waiting.is_empty();
        match self.cache.commit(txn, deadline).await {
            Ok(CommitOutcome::Committed(revision)) => {
                self.queues.record_latency(started.elapsed());
                if has_own_revisions && !was_full {
                    self.next_batch = NextBatch::Predicted(batch.writes.len() + self.arrivals.len());
                }
                self.last_commit = LastCommit { revision, unseen_keys: std::mem::take(&mut batch.keys) };
                self.latest.extend(batch.complete(revision, u64::from(has_own_revisions)));
            }
            Ok(CommitOutcome::Conflict { index, current, revision }) => {
                self.recover(batch, index, current, revision).await;
            }
            Err(error) => self.fail(batch.writes, &error),
        }
    }

    /// Returns a batch of the first waiting writes, and those among them that would make it fail.
    fn take_batch(&mut self, writes_max: usize) -> (Batch, Vec<Write>) {
        let Some(shared) = self.read_shared() else {
            return (Batch::new(SharedObjects::default()), self.waiting.drain(..).collect());
        };
        if self.cache.revision() >= self.last_commit.revision {
            self.last_commit.unseen_keys.clear();
        }

        let mut batch = Batch::new(shared);
        let mut refused = Vec::new();
        while batch.writes.len() < writes_max
            && let Some(write) = self.waiting.pop_front()
        {
            if write.done.is_closed() || write.deadline <= Instant::now() {
                let _ = write.done.send(Err(StoreError::Deadline));
            } else if self.would_conflict(&write) {
                refused.push(write);
            } else {
                match batch.add(write) {
                    Added::Yes => {}
                    Added::Refused(write) => refused.push(write),
                    Added::NoRoom(write) => {
                        self.waiting.push_front(write);
                        break;
                    }
                }
            }
        }
        (batch, refused)
    }

    fn would_conflict(&self, write: &Write) -> bool {
        is_outdated(&self.cache, &write.compares) || write.keys().any(|key| self.last_commit.unseen_keys.contains(key))
    }

    /// Returns the newest known state of the shared objects. If they cannot be read, the writes return to their
    /// requests, each of which reads them again and reports the error.
    fn read_shared(&self) -> Option<SharedObjects> {
        let mut shared = self.waiting.front()?.charge.read().ok()?;
        for (version, value) in shared.versions.iter_mut().zip(&mut shared.values) {
            if let Some(latest) = self.latest.get(&version.key)
                && latest.revision > version.revision
            {
                version.revision = latest.revision;
                value.clone_from(&latest.value);
            }
        }
        Some(shared)
    }

    /// Reports a conflict to the writes that have the failed precondition, and puts the others back.
    async fn recover(&mut self, batch: Batch, index: usize, current: Option<Arc<Object>>, revision: u64) {
        let failed = batch.compare(index).cloned();
        let shared_key = batch.shared_key(index).cloned();
        for write in batch.writes.into_iter().rev() {
            match write.compares.iter().position(|compare| Some(compare) == failed.as_ref()) {
                Some(index) => {
                    let conflict = CommitOutcome::Conflict { index, current: current.clone(), revision };
                    let _ = write.done.send(Ok(conflict));
                }
                None => self.waiting.push_front(write),
            }
        }

        if let Some(key) = shared_key
            && let Some(current) = current
        {
            // Someone else has changed a shared object. The next batch starts from the version in the conflict.
            self.latest
                .insert(key, Known { revision: current.revision(), value: current.value() });
        } else if !self.waiting.is_empty() {
            // The store names only the first failed precondition. The caches show all others at once.
            self.cache.wait_for_revision(revision, Instant::now() + CACHE_WAIT_MAX).await;
        }
    }

    fn fail(&mut self, mut writes: Vec<Write>, error: &StoreError) {
        match error {
            // The store has given up before the deadline. The waiting writes fail too, or each batch would wait as
            // long.
            StoreError::Unavailable(_) if writes.iter().any(|write| write.deadline > Instant::now()) => {
                writes.extend(self.waiting.drain(..));
            }
            // One write may be the cause, so each is tried again alone.
            StoreError::TooLarge(_)
            | StoreError::NoSpace(_)
            | StoreError::OverPrefixQuota(_)
            | StoreError::EncryptionFailed(_)
            | StoreError::Unreadable { .. }
                if writes.len() > 1 =>
            {
                for write in writes.drain(..).rev() {
                    self.waiting.push_front(Write { goes_alone: true, ..write });
                }
            }
            _ => {}
        }

        for write in writes {
            let _ = write.done.send(Err(error.clone()));
        }
    }
}
