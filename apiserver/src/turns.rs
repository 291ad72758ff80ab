//! First-come-first-served queues for the writers of one key within this front-end.
//!
//! Turns only avoid wasted attempts; the preconditions of a transaction decide what is committed. So a turn can expire:
//! a writer that waits for a slow webhook keeps running, but no longer holds up the next one.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::RwLock;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

/// How long a turn keeps the next writer waiting at most.
pub const TURN_DURATION_MAX: Duration = Duration::from_secs(1);

/// The queues that have a holder or a waiter, by key.
#[derive(Clone, Default)]
pub struct Turns(Arc<RwLock<HashMap<String, Weak<Queue>>>>);

struct Queue {
    turns: Turns,
    key: String,
    /// The end of the latest turn. The first waiter holds the lock, which hands over in the order of arrival.
    latest: tokio::sync::Mutex<Option<End>>,
}

struct End {
    released: CancellationToken,
    expires: Instant,
}

/// Keeps the next writer waiting until all clones are dropped, or it expires.
#[derive(Clone)]
pub struct Turn {
    expires: Instant,
    _release: Arc<DropGuard>,
    _queue: Arc<Queue>,
}

impl Turns {
    /// Whether the key has a queue. While no key has one, `key` is not called.
    pub fn is_contended(&self, key: impl FnOnce() -> String) -> bool {
        let queues = self.0.read();
        !queues.is_empty() && queues.contains_key(&key())
    }

    /// Waits for the writers that came earlier.
    pub async fn take(&self, key: String) -> Turn {
        let queue = self.queue(key);
        let mut latest = queue.latest.lock().await;
        if let Some(end) = &*latest {
            let _ = timeout_at(end.expires, end.released.cancelled()).await;
        }
        let (released, expires) = (CancellationToken::new(), Instant::now() + TURN_DURATION_MAX);
        *latest = Some(End { released: released.clone(), expires });
        Turn { expires, _release: Arc::new(released.drop_guard()), _queue: queue.clone() }
    }

    fn queue(&self, key: String) -> Arc<Queue> {
        let mut queues = self.0.write();
        queues.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let queue = Arc::new(Queue { turns: self.clone(), key: key.clone(), latest: Default::default() });
            queues.insert(key, Arc::downgrade(&queue));
            queue
        })
    }
}

impl Turn {
    pub fn has_expired(&self) -> bool {
        self.expires <= Instant::now()
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        let mut queues = self.turns.0.write();
        // A new queue may have taken the key already.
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
    async fn writers_of_one_key_follow_each_other_and_leave_nothing_behind() {
        let turns = Turns::default();
        let first = turns.take("a".to_owned()).await;
        let [mut cancelled, mut second, mut third] = ["a"; 3].map(|key| Box::pin(turns.take(key.to_owned())));
        for waiter in [&mut cancelled, &mut second, &mut third] {
            assert!(waiter.now_or_never().is_none() || first.has_expired());
        }
        assert!(turns.take("b".to_owned()).now_or_never().is_some());
        assert!(turns.is_contended(|| "a".to_owned()) && !turns.is_contended(|| "b".to_owned()));
        drop((cancelled, first));
        assert!((&mut third).now_or_never().is_none());
        drop(second.await);
        drop(third.await);
        assert!(!turns.is_contended(|| unreachable!("no queue is left")));
    }
}
