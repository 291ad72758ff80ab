//! Lets callers that need the same data from the store at the same time share one read.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, WeakShared};
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

/// A read has no result if the runtime shuts down.
type Read<V> = BoxFuture<'static, Option<V>>;
type InProgress<K, V> = Arc<Mutex<HashMap<K, WeakShared<Read<V>>>>>;

pub(crate) struct SharedReads<K, V>(InProgress<K, V>);

impl<K, V> Default for SharedReads<K, V> {
    fn default() -> Self {
        SharedReads(Arc::default())
    }
}

impl<K: Clone + Eq + Hash + Send + 'static, V: Clone + Send + Sync + 'static> SharedReads<K, V> {
    /// Joins the read with this key, or else starts `read`. It is cancelled when the last caller leaves.
    pub fn join(&self, key: K, read: impl Future<Output = V> + Send + 'static) -> Shared<Read<V>> {
        let mut in_progress = self.0.lock();
        if let Some(running) = in_progress.get(&key).and_then(WeakShared::upgrade) {
            return running;
        }

        let registration = Registration { in_progress: self.0.clone(), key: key.clone() };
        let in_task = async move {
            let _registration = registration;
            // In a task of its own, the read does not hold its permit while a caller waits for its client.
            AbortOnDropHandle::new(tokio::spawn(read)).await.ok()
        };

        let started = in_task.boxed().shared();
        in_progress.extend(started.downgrade().map(|started| (key, started)));
        started
    }

    /// Keeps later callers from joining the reads that are in progress.
    pub fn forget_all(&self) {
        self.0.lock().clear();
    }
}

/// Removes the key of a read that has ended.
struct Registration<K: Eq + Hash, V> {
    in_progress: InProgress<K, V>,
    key: K,
}

impl<K: Eq + Hash, V> Drop for Registration<K, V> {
    fn drop(&mut self) {
        self.in_progress.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn a_read_is_shared_until_it_ends_or_its_last_caller_leaves() {
        let reads = SharedReads::default();
        let first = reads.join("a", ready(1));
        let second = reads.join("a", ready(2));
        drop(first);
        assert_eq!(second.await, Some(1));
        assert_eq!(reads.join("a", ready(3)).await, Some(3));

        assert_eq!(reads.join("a", pending()).now_or_never(), None);
        assert!(reads.0.lock().is_empty());
    }
}
