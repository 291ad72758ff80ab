//! The work queues of this front-end's controllers, as the status page sees them.

use std::sync::Weak;
use std::time::Duration;

use parking_lot::Mutex;

/// The most keys that are listed for one queue.
const LISTED_KEYS_MAX: usize = 20;

/// An object that a controller has not been able to finish for some time.
pub struct StuckKey {
    pub controller: String,
    pub key: String,
    pub cause: String,
    /// The failures in a row, or zero if the controller only waits.
    pub failures: usize,
    pub duration: Duration,
}

pub trait QueueStatus: Send + Sync {
    fn stuck_keys(&self, limit: usize) -> Vec<StuckKey>;
}

#[derive(Default)]
pub struct WorkQueues(Mutex<Vec<Weak<dyn QueueStatus>>>);

impl WorkQueues {
    /// Adds a queue, unless it is known already.
    pub fn register(&self, queue: Weak<dyn QueueStatus>) {
        let mut queues = self.0.lock();
        queues.retain(|known| known.strong_count() > 0 && !known.ptr_eq(&queue));
        queues.push(queue);
    }

    pub fn stuck_keys(&self) -> Vec<StuckKey> {
        let queues = self.0.lock();
        queues
            .iter()
            .filter_map(Weak::upgrade)
            .flat_map(|queue| queue.stuck_keys(LISTED_KEYS_MAX))
            .collect()
    }
}
