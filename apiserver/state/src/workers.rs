//! Limits the server's own concurrency to upstream's, once it reaches a webhook.
//!
//! Controllers and the deletion of a collection do more at once than upstream's, because concurrent writes share
//! commits. A webhook shares nothing: its calls would queue until they time out, and so would those of other clients. A
//! piece of work therefore takes one of upstream's few workers before its first call, and keeps it to its end.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kuorum_schema::request::{Limit, Undecided};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

/// The workers of one controller, or of the deletion of one collection. Clones share them.
#[derive(Clone)]
pub struct Workers(Arc<Semaphore>);

/// The claim of one piece of work to a worker. Dropping it frees the worker.
pub struct WorkerClaim {
    workers: Workers,
    worker: OnceCell<OwnedSemaphorePermit>,
    has_given_up: AtomicBool,
}

impl Workers {
    /// Creates at least one worker.
    pub fn new(count: usize) -> Self {
        Workers(Arc::new(Semaphore::new(count.clamp(1, Semaphore::MAX_PERMITS))))
    }

    /// Returns a claim that has no worker yet.
    pub fn claim(&self) -> Arc<WorkerClaim> {
        Arc::new(WorkerClaim {
            workers: self.clone(),
            worker: OnceCell::new(),
            has_given_up: AtomicBool::new(false),
        })
    }

    /// Fails the claims that have no worker yet, now and later.
    pub fn stop(&self) {
        self.0.close();
    }
}

impl WorkerClaim {
    /// Waits for a worker in the order of arrival, unless the claim has one.
    pub async fn take(&self) -> Result<(), Undecided> {
        let acquire = || self.workers.0.clone().acquire_owned();
        self.worker.get_or_try_init(acquire).await.map(drop).map_err(|_| no_worker())
    }

    /// Like [`WorkerClaim::take`], but gives up at `deadline`.
    pub async fn take_by(&self, deadline: Instant) -> Result<(), Undecided> {
        timeout_at(deadline, self.take()).await.unwrap_or_else(|_| {
            self.has_given_up.store(true, Ordering::Relaxed);
            Err(no_worker())
        })
    }

    pub fn has_given_up(&self) -> bool {
        self.has_given_up.load(Ordering::Relaxed)
    }
}

fn no_worker() -> Undecided {
    Undecided::Busy {
        cause: Limit::Calls.into(),
        reason: "too many requests: all workers that may call a webhook are busy".to_owned(),
        retry_after_seconds: 1,
    }
}
