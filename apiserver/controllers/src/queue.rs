//! The controllers' work queue. Cache events add keys to it, but only while a controller is running.

use std::collections::{BTreeMap, HashMap};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use kuorum_cache::{Object, Observer, Resource};
use metrics::{Counter, Gauge, Histogram};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A deduplicating queue of keys.
pub struct Queue {
    /// The `name` label of the queue's metrics.
    name: String,
    /// `None` while the queue is closed, in which case added keys are dropped.
    keys: Mutex<Option<Keys>>,
    added: Notify,
    /// When each delayed key is due.
    delayed: Mutex<HashMap<String, Instant>>,
}

/// The keys of an open queue, and its metrics. Upstream: `workqueue.queueMetrics`.
struct Keys {
    /// When each key was added.
    waiting: BTreeMap<String, Instant>,
    adds: Counter,
    depth: Gauge,
    durations: Histogram,
}

impl Keys {
    fn new(name: &str) -> Self {
        let labels = [("name", name.to_owned())];
        Keys {
            waiting: BTreeMap::new(),
            adds: metrics::counter!("workqueue_adds_total", &labels),
            depth: metrics::gauge!("workqueue_depth", &labels),
            durations: metrics::histogram!("workqueue_queue_duration_seconds", &labels),
        }
    }

    fn push(&mut self, key: &str) {
        self.waiting.insert(key.to_owned(), Instant::now());
        self.adds.increment(1);
        self.depth.increment(1.0);
    }

    fn pop(&mut self) -> Option<String> {
        let (key, added_at) = self.waiting.pop_first()?;
        self.depth.decrement(1.0);
        self.durations.record(added_at.elapsed());
        Some(key)
    }
}

impl Drop for Keys {
    fn drop(&mut self) {
        self.depth.decrement(self.waiting.len() as f64);
    }
}

/// Keeps a queue open until dropped.
pub struct OpenGuard<'a>(&'a Queue);

impl Drop for OpenGuard<'_> {
    fn drop(&mut self) {
        *self.0.keys.lock() = None;
    }
}

impl Queue {
    /// Creates a closed queue.
    pub fn new(name: impl Into<String>) -> Self {
        Queue { name: name.into(), keys: Mutex::default(), added: Notify::new(), delayed: Mutex::default() }
    }

    /// Starts accepting keys. The caller must then resync, because earlier changes were dropped.
    pub fn open(&self) -> OpenGuard<'_> {
        *self.keys.lock() = Some(Keys::new(&self.name));
        OpenGuard(self)
    }

    pub fn add(&self, key: &str) {
        let mut keys = self.keys.lock();
        if let Some(open) = keys.as_mut().filter(|open| !open.waiting.contains_key(key)) {
            open.push(key);
            drop(keys);
            self.added.notify_one();
        }
    }

    /// Waits for the next key. Any number of workers can call this concurrently.
    pub async fn next(&self) -> String {
        loop {
            let mut added = pin!(self.added.notified());
            // Register before checking the queue, so that a concurrent `add` cannot be missed.
            added.as_mut().enable();
            if let Some(key) = self.keys.lock().as_mut().and_then(Keys::pop) {
                return key;
            }
            added.await;
        }
    }

    /// Adds a key after a delay, so that a retry does not hold up other keys. Only the earliest of a key's delays counts,
    /// so that retries which schedule further retries do not multiply.
    pub fn add_after(self: &Arc<Self>, key: String, delay: Duration) {
        let (due, mut delayed) = (Instant::now() + delay, self.delayed.lock());
        if delayed.get(&key).is_some_and(|earlier| *earlier <= due) {
            return;
        }
        delayed.insert(key.clone(), due);
        let queue = Arc::downgrade(self);
        tokio::spawn(async move {
            tokio::time::sleep_until(due).await;
            let Some(queue) = queue.upgrade() else { return };
            let mut delayed = queue.delayed.lock();
            if delayed.get(&key) == Some(&due) {
                delayed.remove(&key);
                queue.add(&key);
            }
        });
    }

    /// Subscribes the queue to a resource. `key` maps a change (before, after) to the key to add, if any.
    pub fn follow(
        self: &Arc<Self>,
        resource: &Resource,
        key: impl Fn(Option<&Object>, Option<&Object>) -> Option<String> + Send + Sync + 'static,
    ) {
        resource.add_event_handler(self.observer(key));
    }

    /// Returns an observer that adds keys, as in [`Queue::follow`].
    pub fn observer(
        self: &Arc<Self>,
        key: impl Fn(Option<&Object>, Option<&Object>) -> Option<String> + Send + Sync + 'static,
    ) -> Arc<dyn Observer> {
        Arc::new(QueueObserver { queue: self.clone(), key })
    }
}

struct QueueObserver<F> {
    queue: Arc<Queue>,
    /// Maps a change (before, after) to the key to add.
    key: F,
}

impl<F: Fn(Option<&Object>, Option<&Object>) -> Option<String> + Send + Sync> Observer for QueueObserver<F> {
    fn replaced(&self, objects: &[Arc<Object>]) {
        for object in objects {
            self.changed(None, Some(object));
        }
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        // Non-leaders observe too; skip computing the key, which may require decoding the object.
        if self.queue.keys.lock().is_none() {
            return;
        }
        if let Some(key) = (self.key)(before.map(AsRef::as_ref), after.map(AsRef::as_ref)) {
            self.queue.add(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn keys_are_deduplicated() {
        let queue = Arc::new(Queue::new("test"));
        queue.add("before");
        let _open = queue.open();
        for key in ["b", "a", "b"] {
            queue.add(key);
        }
        assert_eq!((queue.next().await, queue.next().await), ("a".to_owned(), "b".to_owned()));
        let waiting = tokio::spawn({
            let queue = queue.clone();
            async move { queue.next().await }
        });
        tokio::task::yield_now().await;
        queue.add("c");
        assert_eq!(waiting.await.unwrap(), "c");
    }

    #[test]
    fn metrics_follow_the_keys() {
        let queue = Queue::new("test");
        let text = kuorum_apiserver_core::monitoring::sample(|| {
            let closed = queue.open();
            queue.add("dropped");
            drop(closed);
            std::mem::forget(queue.open());
            ["a", "b", "a", "c"].into_iter().for_each(|key| queue.add(key));
            assert_eq!(futures_util::FutureExt::now_or_never(queue.next()).as_deref(), Some("a"));
        });
        for (name, value) in [("adds_total", 4), ("depth", 2), ("queue_duration_seconds_count", 1)] {
            assert!(text.contains(&format!("workqueue_{name}{{name=\"test\"}} {value}\n")), "{name} in\n{text}");
        }
    }

    #[tokio::test]
    async fn delayed_keys_are_added() {
        let queue = Arc::new(Queue::new("test"));
        let _open = queue.open();
        queue.add_after("a".to_owned(), Duration::from_millis(1));
        assert_eq!(queue.next().await, "a");
    }
}
