//! Per-key FIFO locks for the writers within one front-end.
//!
//! The locks only avoid wasted attempts; transaction preconditions decide what commits. A lock can therefore expire: a
//! holder that waits for a slow webhook keeps running, but no longer blocks the next writer.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::RwLock;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Upper bound on how long a lock holder can block the next writer.
pub const HOLD_TIME_MAX: Duration = Duration::from_secs(1);

/// The queues that have a holder or a waiter, by key.
#[derive(Clone, Default)]
pub struct KeyLocks(Arc<RwLock<HashMap<String, Weak<Queue>>>>);

struct Queue {
    locks: KeyLocks,
    key: String,
    /// The most recent holder. The first waiter holds this mutex, which is fair, so waiters proceed in order of
    /// arrival.
    latest: tokio::sync::Mutex<Option<Holder>>,
}

struct Holder {
    released: CancellationToken,
    expires: Instant,
}

/// Blocks the next writer until all clones are dropped or the lock expires.
#[derive(Clone)]
pub struct KeyLockGuard {
    expires: Instant,
    _release: Arc<DropGuard>,
    _queue: Arc<Queue>,
}

impl KeyLocks {
    /// Whether the key has a queue. While no key has one, `key` is not called.
    pub fn is_contended(&self, key: impl FnOnce() -> String) -> bool {
        let queues = self.0.read();
        !queues.is_empty() && queues.contains_key(&key())
    }

    /// Acquires the lock for `key`, waiting for earlier writers.
    pub async fn lock(&self, key: String) -> KeyLockGuard {
        let queue = self.queue(key);
        let mut latest = queue.latest.lock().await;
        if let Some(holder) = &*latest {
            let _ = timeout_at(holder.expires, holder.released.cancelled()).await;
        }

        let released = CancellationToken::new();
        let expires = Instant::now() + HOLD_TIME_MAX;
        *latest = Some(Holder { released: released.clone(), expires });
        KeyLockGuard {
            expires,
            _release: Arc::new(released.drop_guard()),
            _queue: queue.clone(),
        }
    }

    fn queue(&self, key: String) -> Arc<Queue> {
        let mut queues = self.0.write();
        queues.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let queue = Arc::new(Queue {
                locks: self.clone(),
                key: key.clone(),
                latest: Default::default(),
            });
            queues.insert(key, Arc::downgrade(&queue));
            queue
        })
    }
}

impl KeyLockGuard {
    pub fn has_expired(&self) -> bool {
        self.expires <= Instant::now()
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        let mut queues = self.locks.0.write();
        // A new queue may already have replaced this one.
        if queues.get(&self.key).is_some_and(|queue| queue.strong_count() == 0) {
            queues.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn writers_of_one_key_run_in_order_and_queues_are_removed() {
        let locks = KeyLocks::default();
        let first = locks.lock("a".to_owned()).await;
        let [mut cancelled, mut second, mut third] = ["a"; 3].map(|key| Box::pin(locks.lock(key.to_owned())));
        for waiter in [&mut cancelled, &mut second, &mut third] {
            assert!(waiter.now_or_never().is_none() || first.has_expired());
        }
        assert!(locks.lock("b".to_owned()).now_or_never().is_some());
        assert!(locks.is_contended(|| "a".to_owned()) && !locks.is_contended(|| "b".to_owned()));

        drop((cancelled, first));
        assert!((&mut third).now_or_never().is_none());
        drop(second.await);
        drop(third.await);
        assert!(!locks.is_contended(|| unreachable!("no queue is left")));
    }
}
