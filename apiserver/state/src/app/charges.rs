//! Commits the writes that charge shared objects: the quotas or the disruption budgets of a namespace.
//!
//! A charge compares the revision of the shared object, so only one transaction can be in flight. Each namespace
//! therefore has a queue, whose task joins the waiting writes into one transaction. The preconditions alone keep the
//! shared objects exact; the queue only saves round trips. See `docs/decisions/requests.md`.

mod batch;
mod queue;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kuorum_apiserver_http::status::ApiError;
use kuorum_cache::{Cache, CommitOutcome, StoreError, Txn};
use kuorum_proto::v1;
use kuorum_schema::Value;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use queue::Queue;

/// A longer commit has waited for an election or a disk, and says nothing about the next one.
const LATENCY_MAX: Duration = Duration::from_millis(500);

/// The index and the new value of each shared object that a write changes.
pub type Changes = Vec<(usize, Value)>;

/// The objects of one resource in one namespace.
#[derive(Default)]
pub struct SharedObjects {
    /// The version of each value, at the same index.
    pub versions: Vec<Version>,
    pub values: Vec<Value>,
}

/// Identifies one state of a shared object.
#[derive(Clone)]
pub struct Version {
    pub key: String,
    pub revision: u64,
}

/// A shared object as a response of the store has shown it.
struct Known {
    revision: u64,
    value: Value,
}

/// What a write counts against the quotas or budgets of its namespace. It can be applied to any version of them.
pub trait NamespaceCharge: Send + Sync {
    /// Identifies the shared objects. Any charge with the same name can read them for this one.
    fn queue_name(&self) -> String;

    /// Reads the shared objects from the cache.
    fn read(&self) -> Result<SharedObjects, ApiError>;

    /// Fails if the shared objects have no room for the write.
    fn apply(&self, values: &[Value]) -> Result<Changes, ApiError>;

    /// Completes a changed object, and encodes it for the store.
    fn encode(&self, before: &Value, after: &mut Value) -> Bytes;
}

/// A write that waits in a queue. Dropping it returns it to its request undecided.
struct Write {
    charge: Arc<dyn NamespaceCharge>,
    compares: Vec<v1::Compare>,
    /// The last one changes the request's object.
    ops: Vec<v1::Op>,
    deadline: Instant,
    /// Set after the store has rejected a batch that any of its writes may have spoiled.
    goes_alone: bool,
    done: oneshot::Sender<Result<CommitOutcome, StoreError>>,
}

/// The queues that have work, by [`NamespaceCharge::queue_name`].
#[derive(Default)]
pub struct ChargeQueues {
    queues: Mutex<HashMap<String, mpsc::UnboundedSender<Write>>>,
    /// How long the latest commit of this front-end took, with or without a charge.
    latency_micros: AtomicU64,
}

/// What has become of a write in its queue.
pub enum QueueOutcome {
    /// The store has decided it. A conflict names a precondition of the write's own transaction.
    Decided(Result<CommitOutcome, StoreError>),
    /// Nothing was written, because the write seems bound to fail. That may be due to a stale cache or to another write
    /// that has failed since, so the caller checks it after a fence.
    Returned,
}

impl ChargeQueues {
    /// Commits `txn` together with its charge.
    pub async fn commit(
        self: &Arc<Self>,
        cache: &Cache,
        charge: Arc<dyn NamespaceCharge>,
        txn: Txn,
        deadline: Instant,
    ) -> QueueOutcome {
        let (compares, ops) = txn.into_parts();
        let (done, outcome) = oneshot::channel();
        self.enqueue(cache, Write { charge, compares, ops, deadline, goes_alone: false, done });
        match outcome.await {
            Ok(outcome) => QueueOutcome::Decided(outcome),
            Err(_dropped) => QueueOutcome::Returned,
        }
    }

    /// Records how long a commit has taken, which scales the time that a batch waits for more writes.
    pub fn record_latency(&self, latency: Duration) {
        self.latency_micros
            .store(latency.min(LATENCY_MAX).as_micros() as u64, Ordering::Relaxed);
    }

    fn latency(&self) -> Duration {
        Duration::from_micros(self.latency_micros.load(Ordering::Relaxed))
    }

    /// The channels need no bound of their own, because each write belongs to a request that holds a seat.
    fn enqueue(self: &Arc<Self>, cache: &Cache, write: Write) {
        let name = write.charge.queue_name();
        let mut queues = self.queues.lock();
        let first = match queues.get(&name) {
            Some(queue) => match queue.send(write) {
                Ok(()) => return,
                // The queue's task has ended without removing its entry, so a new one replaces it.
                Err(mpsc::error::SendError(write)) => write,
            },
            None => write,
        };

        let (sender, arrivals) = mpsc::unbounded_channel();
        queues.insert(name.clone(), sender);
        // The queue has a task of its own, so that a request that is cancelled does not cancel its batch.
        tokio::spawn(Queue::new(self.clone(), cache.clone(), name, first, arrivals).run());
    }
}

/// Whether the caches show that one of these preconditions does not hold.
pub fn is_outdated(cache: &Cache, compares: &[v1::Compare]) -> bool {
    let reached = cache.revision();
    compares.iter().any(|compare| is_contradicted(cache, compare, reached))
}

/// Whether the caches, which have `reached` a revision, contradict a precondition. In doubt, they do not.
fn is_contradicted(cache: &Cache, compare: &v1::Compare, reached: u64) -> bool {
    let Some(resource) = cache.resource_for_key(&compare.key) else {
        return false;
    };

    let key = str::from_utf8(&compare.key)
        .ok()
        .and_then(|key| key.strip_prefix(&resource.spec().prefix));
    let Ok(cached) = resource.view().map(|view| view.peek_key(key?)) else {
        return false;
    };

    // A precondition that the key is absent has the revision 0.
    let expected = compare.mod_revision;
    match cached {
        Some(object) => object.revision() > expected,
        // The cache has passed the expected revision, so the object was deleted since.
        None => expected != 0 && expected <= reached,
    }
}
