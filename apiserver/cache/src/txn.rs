//! Transactions: preconditions and operations that are applied atomically. Each change gets the next revision, or all
//! get the same one below feature level 3.

use std::sync::Arc;

use bytes::Bytes;
use kuorum_proto::v1;

use crate::object::Object;

/// A precondition on a key, checked when the transaction is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expect {
    /// The key does not exist.
    Absent,
    /// The key exists, whatever its revision.
    Exists,
    /// The key exists and was last written at this revision.
    ModRevision(u64),
}

/// The wire value of [`Expect::Exists`].
const MOD_REVISION_EXISTS: u64 = u64::MAX;

impl Expect {
    /// Returns the `mod_revision` that stands for this precondition in a `Compare`.
    pub fn to_wire(self) -> u64 {
        match self {
            Expect::Absent => 0,
            Expect::Exists => MOD_REVISION_EXISTS,
            Expect::ModRevision(revision) => revision,
        }
    }
}

/// A transaction under construction. Keys are whole store keys ([`Resource::key`](crate::Resource::key)).
#[derive(Clone, Debug, Default)]
pub struct Txn {
    pub(crate) compares: Vec<v1::Compare>,
    pub(crate) ops: Vec<v1::Op>,
}

impl Txn {
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a precondition. Preconditions are checked in the order in which they were added.
    pub fn expect(mut self, key: impl Into<Bytes>, expect: Expect) -> Self {
        self.compares
            .push(v1::Compare { key: key.into(), mod_revision: expect.to_wire() });
        self
    }

    /// How many preconditions there are: the index of the next one.
    pub fn preconditions(&self) -> usize {
        self.compares.len()
    }

    /// Returns the size of the keys and values that it writes.
    pub fn written_bytes(&self) -> u64 {
        self.ops.iter().map(|op| prost::Message::encoded_len(op) as u64).sum()
    }

    /// Writes a packed value ([`value::pack`](crate::value::pack)).
    pub fn put(self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        self.put_with_ttl(key, value, 0)
    }

    /// Writes a packed value that the store deletes by itself after `ttl_seconds` (0: never).
    pub fn put_with_ttl(mut self, key: impl Into<Bytes>, value: impl Into<Bytes>, ttl_seconds: u64) -> Self {
        let put = v1::op::Put { key: key.into(), value: value.into(), ttl_seconds };
        self.ops.push(v1::Op { op: Some(v1::op::Op::Put(put)) });
        self
    }

    /// Deletes a key; deleting an absent key changes nothing.
    pub fn delete(mut self, key: impl Into<Bytes>) -> Self {
        self.ops.push(v1::Op { op: Some(v1::op::Op::Delete(key.into())) });
        self
    }

    /// Appends the preconditions and operations of `other` to this transaction.
    pub fn and(mut self, other: Txn) -> Self {
        self.compares.extend(other.compares);
        self.ops.extend(other.ops);
        self
    }

    /// Returns the preconditions and the operations, as a store receives them.
    pub fn into_parts(self) -> (Vec<v1::Compare>, Vec<v1::Op>) {
        (self.compares, self.ops)
    }

    /// The inverse of [`Txn::into_parts`].
    pub fn from_parts(compares: Vec<v1::Compare>, ops: Vec<v1::Op>) -> Self {
        Txn { compares, ops }
    }

    /// Returns a transaction that puts `key` if it is absent.
    pub fn create(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        let key = key.into();
        Self::new().expect(key.clone(), Expect::Absent).put(key, value)
    }

    /// Returns a transaction that puts `key` if it is still at `mod_revision`.
    pub fn update(key: impl Into<Bytes>, mod_revision: u64, value: impl Into<Bytes>) -> Self {
        let key = key.into();
        Self::new()
            .expect(key.clone(), Expect::ModRevision(mod_revision))
            .put(key, value)
    }

    /// Returns a transaction that deletes `key` if it is still at `mod_revision`.
    pub fn remove(key: impl Into<Bytes>, mod_revision: u64) -> Self {
        let key = key.into();
        Self::new().expect(key.clone(), Expect::ModRevision(mod_revision)).delete(key)
    }
}

/// The outcome of a transaction that the store evaluated.
#[derive(Clone, Debug)]
pub enum CommitOutcome {
    /// Applied. This is the revision of the last change, or the store's current one if no operation changed anything.
    Committed(u64),
    /// Nothing was written: a precondition did not hold.
    Conflict {
        /// The index of the first failed precondition, in the order they were added.
        index: usize,
        /// The object at that key; `None`: there is none, or the key belongs to no registered resource.
        current: Option<Arc<Object>>,
        /// The store's revision when the transaction was evaluated.
        revision: u64,
    },
}
