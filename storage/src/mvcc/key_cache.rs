//! Caches the metadata of recently used keys, so that a compare on a hot key such as a namespace needs no engine read.
//! There are two generations: when the young one is full it replaces the old one, which evicts unused keys.

use std::collections::HashMap;

use bytes::Bytes;

use super::row::Meta;

/// Maximum keys per generation. At about 200 bytes per key, both generations together stay below 2 MB.
const GENERATION_KEYS_MAX: usize = 4_096;

/// Key metadata at the newest revision. `None` means that the key does not exist.
#[derive(Default)]
pub struct KeyCache {
    young: HashMap<Bytes, Option<Meta>>,
    old: HashMap<Bytes, Option<Meta>>,
}

/// What the cache knows about a key.
#[derive(Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The key's metadata, or `None` if the key is known not to exist.
    Hit(Option<Meta>),
    Miss,
}

impl KeyCache {
    pub fn get(&mut self, key: &Bytes) -> Lookup {
        if let Some(meta) = self.young.get(key) {
            return Lookup::Hit(*meta);
        }

        // A key that is still in use moves to the young generation, and so survives the next eviction.
        let Some(meta) = self.old.remove(key) else { return Lookup::Miss };
        self.insert(key, meta);
        Lookup::Hit(meta)
    }

    /// Caches a key. A new key is copied, because a slice would keep its whole log entry in memory.
    pub fn insert(&mut self, key: &Bytes, meta: Option<Meta>) {
        if let Some(slot) = self.young.get_mut(key) {
            *slot = meta;
            return;
        }

        if self.young.len() >= GENERATION_KEYS_MAX {
            self.old = std::mem::take(&mut self.young);
        }
        self.old.remove(key);
        self.young.insert(Bytes::copy_from_slice(key), meta);
    }

    pub fn clear(&mut self) {
        self.young = HashMap::new();
        self.old = HashMap::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn used_keys_are_retained_and_updates_overwrite() {
        let key = |i: usize| Bytes::from(format!("/k/{i}"));
        let meta = |r| {
            Some(Meta {
                create_revision: r,
                mod_revision: r,
                version: 1,
                expires_ms: 0,
            })
        };

        let mut cache = KeyCache::default();
        cache.insert(&key(0), meta(1));
        for i in 1..=2 * GENERATION_KEYS_MAX {
            cache.insert(&key(i), None);
            assert_eq!(cache.get(&key(0)), Lookup::Hit(meta(1)), "in use");
        }
        assert_eq!(cache.get(&key(1)), Lookup::Miss, "unused since two generations");

        cache.insert(&key(0), meta(2));
        assert_eq!(cache.get(&key(0)), Lookup::Hit(meta(2)));
        assert!(cache.young.len() + cache.old.len() <= 2 * GENERATION_KEYS_MAX);
    }
}
