//! Shares equal values between their users. A value is freed, and its entry removed, when its last user drops it.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// The values that are in use. A key must hold everything that its value depends on.
pub struct WeakInterner<K: Ord + 'static, V: 'static> {
    /// No [`Interned`] may be dropped under this lock, because its `drop` takes it.
    entries: Mutex<Entries<K, V>>,
}

/// Unlike a hash table, a tree gives its memory back as it empties.
type Entries<K, V> = BTreeMap<K, Weak<Interned<K, V>>>;

/// A value of a [`WeakInterner`].
pub struct Interned<K: Ord + 'static, V: 'static> {
    interner: &'static WeakInterner<K, V>,
    key: K,
    value: V,
}

impl<K: Ord + 'static, V: 'static> WeakInterner<K, V> {
    pub const fn empty() -> Self {
        WeakInterner { entries: Mutex::new(BTreeMap::new()) }
    }

    pub fn get(&self, key: &K) -> Option<Arc<Interned<K, V>>> {
        self.lock().get(key).and_then(Weak::upgrade)
    }

    /// Values are built outside the lock, so another thread may have been faster. Its value is then returned.
    pub fn insert(&'static self, key: K, value: V) -> Arc<Interned<K, V>>
    where
        K: Clone,
    {
        let mut entries = self.lock();
        if let Some(existing) = entries.get(&key).and_then(Weak::upgrade) {
            return existing;
        }

        let interned = Arc::new(Interned { interner: self, key: key.clone(), value });
        entries.insert(key, Arc::downgrade(&interned));
        interned
    }

    fn lock(&self) -> MutexGuard<'_, Entries<K, V>> {
        // A panic cannot leave the map inconsistent.
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K: Ord + 'static, V: 'static> Deref for Interned<K, V> {
    type Target = V;

    fn deref(&self) -> &V {
        &self.value
    }
}

impl<K: Ord + 'static, V: 'static> Drop for Interned<K, V> {
    fn drop(&mut self) {
        let mut entries = self.interner.lock();
        // Another thread may already have inserted a new value for this key.
        if entries.get(&self.key).is_some_and(|entry| entry.strong_count() == 0) {
            entries.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_lives_as_long_as_its_users() {
        static NUMBERS: WeakInterner<char, u32> = WeakInterner::empty();
        let first = NUMBERS.insert('a', 1);
        let second = NUMBERS.insert('a', 1);
        assert!(Arc::ptr_eq(&first, &second));
        assert!(NUMBERS.get(&'b').is_none());

        drop(first);
        assert!(NUMBERS.get(&'a').is_some());

        drop(second);
        assert!(NUMBERS.lock().is_empty());
    }
}
