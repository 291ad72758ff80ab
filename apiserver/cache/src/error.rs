//! Store errors. The API server's `status.rs` maps each to an HTTP status.

use kuorum_schema::request::{Cause, Dependency, Limit, Undecided};

use crate::memory::reserve::Refusal;

/// A resource does not have its objects in memory. That passes, so a request gets 429, and a controller retries.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("storage is (re)initializing: {prefix} is not loaded")]
pub struct NotLoaded {
    pub(crate) prefix: String,
}

impl From<NotLoaded> for Undecided {
    fn from(error: NotLoaded) -> Self {
        Undecided::Busy {
            cause: Cause::Loading,
            reason: error.to_string(),
            retry_after_seconds: 1,
        }
    }
}

/// An error from a fence, a transaction or a read of the store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// No member with a leader was reachable inside the deadline. Nothing was written. 503 with `Retry-After`.
    #[error("the store is not available: {0}")]
    Unavailable(String),
    /// A transaction was sent but no response arrived, so it may or may not be applied. 504.
    #[error("the outcome of the transaction is not known: {0}")]
    OutcomeUnknown(String),
    /// The store's quota is exhausted; deletes still work. 507 (Kubernetes returns 500 `etcdserver: mvcc: database
    /// space exceeded`).
    #[error("the store is out of space: {0}")]
    NoSpace(String),
    /// The same for the quota of this cluster's prefix.
    #[error("{0}")]
    OverPrefixQuota(String),
    /// There is no room for more objects with this prefix, and nothing left to evict. Deletes still work. 507.
    #[error("this front-end has no memory for more data in {0}: delete objects, or raise its memory limit")]
    NoMemory(String),
    /// The last of the memory or of the quota is kept for those that have grown less. Deletes still work. 507.
    #[error("{0}")]
    Refused(Refusal),
    #[error(transparent)]
    NotLoaded(#[from] NotLoaded),
    /// The transaction exceeds the store's size limit. 413.
    #[error("the transaction is too large: {0}")]
    TooLarge(String),
    /// The store is rejecting new work. Nothing was written. 429 with `Retry-After`.
    #[error("the store is overloaded: {0}")]
    Overloaded(String),
    /// The same for this front-end, whose heap is full for now.
    #[error("{0}")]
    HeapFull(&'static str),
    /// The deadline passed before the request was sent: nothing was written. 504.
    #[error("the deadline passed before the request was sent to the store")]
    Deadline,
    /// The value is corrupt or encrypted with an unavailable key. 500.
    #[error("unable to transform key {key:?}: {reason}")]
    Unreadable { key: String, reason: String },
    /// The value could not be encrypted. Nothing was written. 500.
    #[error("{0}")]
    EncryptionFailed(String),
    /// The store sent a response that this front-end does not understand. 500.
    #[error("unexpected response from the store: {0}")]
    Internal(String),
}

impl StoreError {
    pub fn cause(&self) -> Cause {
        match self {
            StoreError::Unavailable(_) | StoreError::OutcomeUnknown(_) | StoreError::Internal(_) => Cause::Store,
            StoreError::NoSpace(_)
            | StoreError::OverPrefixQuota(_)
            | StoreError::NoMemory(_)
            | StoreError::Refused(_) => Limit::Growth.into(),
            StoreError::NotLoaded(_) => Cause::Loading,
            StoreError::TooLarge(_) => Limit::ObjectSize.into(),
            StoreError::Overloaded(_) => Limit::StoreLoad.into(),
            StoreError::HeapFull(_) => Limit::Memory.into(),
            StoreError::Deadline => Cause::Timeout,
            // A key is `/registry/<group>/<plural>/…`.
            StoreError::Unreadable { key, .. } => {
                Cause::Unreadable(key.split('/').nth(3).unwrap_or("objects").to_owned())
            }
            StoreError::EncryptionFailed(_) => Dependency::KmsPlugin.into(),
        }
    }

    /// Converts the error of a guard's lookup, which proves nothing about the object.
    pub fn into_undecided(self) -> Undecided {
        Undecided::Unavailable(self.cause(), self.to_string())
    }
}
