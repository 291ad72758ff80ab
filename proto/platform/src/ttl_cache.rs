//! A bounded cache whose entries expire, for authenticated tokens and the responses of webhooks.
//!
//! While the cache has entries, a task removes the expired ones, so that an idle server frees their memory too.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::RwLock;
use tokio::time::Instant;

/// The longest time for which an expired entry stays in memory.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);

/// Maps keys to values for a limited time. If the cache is full and few entries have expired, it is cleared.
pub struct TtlCache<K, V, S = RandomState> {
    capacity: usize,
    state: Arc<RwLock<State<K, V, S>>>,
}

struct State<K, V, S> {
    entries: HashMap<K, Entry<V>, S>,
    has_sweeper: bool,
}

struct Entry<V> {
    value: V,
    expires_at: Instant,
}

impl<K, V, S> TtlCache<K, V, S>
where
    K: Eq + Hash + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
    S: BuildHasher + Default + Send + Sync + 'static,
{
    pub fn new(capacity: usize) -> Self {
        let state = State { entries: HashMap::default(), has_sweeper: false };
        TtlCache { capacity, state: Arc::new(RwLock::new(state)) }
    }

    pub fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let state = self.state.read();
        let entry = state.entries.get(key)?;
        (Instant::now() < entry.expires_at).then(|| entry.value.clone())
    }

    /// Caches a value for `ttl`, unless that is zero. It must be called on a tokio runtime.
    pub fn put(&self, key: K, value: V, ttl: Duration) {
        if ttl.is_zero() {
            return;
        }

        let mut state = self.state.write();
        // If a few free places were enough, nearly every call would search the whole cache for them.
        if state.entries.len() >= self.capacity && state.take_expired().len() <= self.capacity / 8 {
            state.entries.clear();
        }
        state.entries.insert(key, Entry { value, expires_at: Instant::now() + ttl });

        if !state.has_sweeper {
            state.has_sweeper = true;
            tokio::spawn(sweep(Arc::downgrade(&self.state)));
        }
    }

    pub fn clear(&self) {
        self.state.write().entries.clear();
    }
}

impl<K, V, S> State<K, V, S> {
    fn take_expired(&mut self) -> Vec<(K, Entry<V>)> {
        let now = Instant::now();
        self.entries.extract_if(|_, entry| entry.expires_at <= now).collect()
    }
}

/// Removes expired entries until the cache is empty or dropped.
async fn sweep<K: Eq + Hash, V, S: BuildHasher>(state: Weak<RwLock<State<K, V, S>>>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let Some(state) = state.upgrade() else { return };

        // Readers need not wait while the entries are freed.
        let expired = state.write().take_expired();
        drop(expired);

        let mut state = state.write();
        let remaining = state.entries.len();
        state.entries.shrink_to(2 * remaining);
        if remaining == 0 {
            state.has_sweeper = false;
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const HOUR: Duration = Duration::from_secs(3600);

    #[tokio::test(start_paused = true)]
    async fn entries_expire_and_the_cache_stays_bounded() {
        let cache = TtlCache::<&str, u32>::new(2);
        cache.put("never", 0, Duration::ZERO);
        cache.put("over", 1, SECOND);
        cache.put("a", 2, HOUR);
        sleep(SECOND).await;
        assert_eq!(["never", "over", "a"].map(|key| cache.get(key)), [None, None, Some(2)]);

        cache.put("b", 3, HOUR);
        assert_eq!(["a", "b"].map(|key| cache.get(key)), [Some(2), Some(3)], "only the expired entry is evicted");

        cache.put("c", 4, HOUR);
        assert_eq!(["a", "c"].map(|key| cache.get(key)), [None, Some(4)]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_cache_frees_expired_entries_after_each_burst() {
        let cache = TtlCache::<u32, Arc<()>>::new(1000);
        let value = Arc::new(());
        for _burst in 0..2 {
            (0..100).for_each(|key| cache.put(key, value.clone(), SECOND));
            cache.put(100, value.clone(), HOUR);

            sleep(SECOND + SWEEP_INTERVAL).await;
            assert_eq!(Arc::strong_count(&value), 2);

            sleep(HOUR).await;
            assert_eq!(Arc::strong_count(&value), 1);
            assert_eq!(cache.state.read().entries.capacity(), 0);
        }
    }
}
