//! The public keys that verify service account tokens, from files or from an external signer.

use std::sync::Arc;

use arc_swap::ArcSwap;

use crate::jwt::PublicKey;

/// A verification key.
pub struct Key {
    pub key: PublicKey,
    /// Whether the key appears in OIDC discovery. A key that no longer signs can be excluded.
    pub is_published: bool,
}

/// The current key set, replaced atomically.
pub struct Keys(ArcSwap<Vec<Key>>);

impl Keys {
    /// Creates a static key set in which every key is published.
    pub fn fixed(keys: Vec<PublicKey>) -> Self {
        Keys(ArcSwap::from_pointee(keys.into_iter().map(|key| Key { key, is_published: true }).collect()))
    }

    pub fn replace(&self, keys: Vec<Key>) {
        self.0.store(Arc::new(keys));
    }

    pub fn all(&self) -> Arc<Vec<Key>> {
        self.0.load_full()
    }

    /// Returns the keys to publish in OIDC discovery.
    pub fn published(&self) -> Vec<PublicKey> {
        self.0
            .load()
            .iter()
            .filter(|key| key.is_published)
            .map(|key| key.key.clone())
            .collect()
    }
}
