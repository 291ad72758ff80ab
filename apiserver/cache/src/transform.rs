//! Encryption at rest: encrypts values written to the store and decrypts those read from it.
//!
//! The cache has no ciphers of its own and uses a [`ValueTransformer`]. A value that cannot be decrypted is kept as
//! [`Unreadable`]: the key exists, but reads of it fail with the cause.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::RwLock;
use tokio::time::Instant;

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
    /// [`Cache::retry_unreadable`](crate::Cache::retry_unreadable) must be called. Returns `None` if there is nothing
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
    /// When this front-end first failed to read it.
    pub since: Instant,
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
///
/// Invariant: it has every value that the resource's current state omits. A value is therefore inserted before the
/// first state without it is published, and removed only after the last one has been replaced.
pub(crate) struct UnreadableSet(RwLock<BTreeMap<Box<str>, Unreadable>>);

/// The keys whose unreadable values a new state no longer omits, because they were repaired, replaced or deleted.
pub(crate) type Resolved = BTreeSet<Box<str>>;

impl UnreadableSet {
    pub fn new(values: Vec<Unreadable>) -> Self {
        Self(RwLock::new(values.into_iter().map(|value| (value.key.clone(), value)).collect()))
    }

    pub fn len(&self) -> usize {
        self.0.read().len()
    }

    pub fn get(&self, key: &str) -> Option<Unreadable> {
        self.0.read().get(key).cloned()
    }

    /// Returns the first `limit` values whose keys begin with `prefix`.
    pub fn under(&self, prefix: &str, limit: usize) -> Vec<Unreadable> {
        let values = self.0.read();
        let from = values.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        let under = from.take_while(|(key, _)| key.starts_with(prefix));
        under.take(limit).map(|(_, value)| value.clone()).collect()
    }

    /// Counts the values that were written at `revision` or earlier.
    pub fn count_through(&self, revision: u64) -> usize {
        self.0.read().values().filter(|value| value.revision <= revision).count()
    }

    pub fn insert(&self, value: Unreadable) {
        self.0.write().insert(value.key.clone(), value);
    }

    pub fn remove(&self, keys: &Resolved) {
        for key in keys {
            self.0.write().remove(key);
        }
    }

    pub fn drop_stored(&self) {
        self.0.write().values_mut().for_each(|value| value.stored = None);
    }
}
