//! Encryption at rest: encrypts values written to the store and decrypts those read from it.
//!
//! The cache has no ciphers of its own and uses a [`ValueTransformer`]. A value that cannot be decrypted is kept as
//! [`Unreadable`]: the key exists, but reads of it fail with the cause.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::RwLock;

use crate::error::StoreError;

/// A transformer-assigned number for the key that encrypted a value. 0 means plaintext.
pub type KeyTag = u8;

/// Why a transformer has failed. Clients see its message.
pub type TransformerError = Box<dyn std::error::Error + Send + Sync>;

/// The prefix of every encrypted value.
pub(crate) const ENCRYPTED_PREFIX: &[u8] = b"k8s:enc:";

/// Encrypts and decrypts values. `prefix` is the resource's prefix. `key` is the full store key, which is used as
/// authenticated data. Upstream: `Transformer`.
pub trait ValueTransformer: Send + Sync {
    /// Returns the ciphertext, or `None` if this resource is stored in plaintext.
    fn encrypt(&self, prefix: &str, key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, TransformerError>;

    /// Returns the plaintext (`None` if the value was not encrypted) and its key tag.
    fn decrypt(&self, prefix: &str, key: &[u8], stored: &Bytes) -> Result<(Option<Vec<u8>>, KeyTag), TransformerError>;

    /// Returns whether a value with this key tag would be encrypted differently now.
    fn is_stale(&self, prefix: &str, key_tag: KeyTag) -> bool;

    /// Begins to fetch the key material that [`ValueTransformer::decrypt`] needs for this value. The future ends when
    /// that fetch does, or has lasted for `timeout`, also if an earlier value began it. If the key arrives later,
    /// [`Store::retry_unreadable`](crate::Store::retry_unreadable) must be called. Returns `None` if there is nothing
    /// to wait for.
    fn prepare(&self, prefix: &str, stored: &Bytes, timeout: Duration) -> Option<BoxFuture<'static, ()>>;
}

/// A stored value that is corrupt or encrypted with an unavailable key.
#[derive(Clone, Debug)]
pub struct Unreadable {
    /// As in [`Object::key`](crate::Object::key).
    pub key: Box<str>,
    /// The store's revision at which it was written.
    pub revision: u64,
    pub reason: String,
    pub(crate) create_revision: u64,
    /// `None` if it is evicted.
    pub(crate) stored: Option<Bytes>,
}

impl Unreadable {
    pub(crate) fn error(&self, prefix: &str) -> StoreError {
        StoreError::Unreadable {
            key: format!("{prefix}{}", self.key),
            reason: self.reason.clone(),
        }
    }
}

/// The values of a resource that cannot be read, by their keys.
#[derive(Default)]
pub(crate) struct UnreadableSet {
    pub current: RwLock<BTreeMap<Box<str>, Unreadable>>,
    /// Set if the keys have changed, so that the values are worth another attempt.
    pub needs_retry: AtomicBool,
    /// Held while evicted values are read for another attempt.
    pub retrying: tokio::sync::Mutex<()>,
}

impl UnreadableSet {
    pub fn is_empty(&self) -> bool {
        self.current.read().is_empty()
    }

    pub fn insert(&self, value: Unreadable) {
        self.current.write().insert(value.key.clone(), value);
    }

    pub fn remove(&self, key: &str) {
        if !self.is_empty() {
            self.current.write().remove(key);
        }
    }

    /// Removes the values that have these keys and revisions.
    pub fn remove_repaired<'a>(&self, versions: impl Iterator<Item = (&'a str, u64)>) {
        if !self.is_empty() {
            let mut current = self.current.write();
            for (key, revision) in versions {
                if current.get(key).is_some_and(|value| value.revision == revision) {
                    current.remove(key);
                }
            }
        }
    }

    pub fn replace(&self, values: Vec<Unreadable>) {
        *self.current.write() = values.into_iter().map(|value| (value.key.clone(), value)).collect();
    }
}
