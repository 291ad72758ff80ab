//! An atomic batch of writes, built in the storage engine's native format.

use crate::{Error, Result};

/// Puts and deletes that become visible together. Operations apply in the order in which they were added.
pub enum Batch {
    #[doc(hidden)]
    Rocks(rocksdb::WriteBatch),
    /// For the engines that tests and the simulation provide.
    Ops(Vec<BatchOp>),
}

/// One operation of a [`Batch::Ops`].
pub enum BatchOp {
    Put(Vec<u8>, Vec<u8>),
    Delete(Vec<u8>),
    DeleteRange(Vec<u8>, Vec<u8>),
}

impl Batch {
    pub fn put(&mut self, key: &[u8], value: &[u8]) {
        match self {
            Self::Rocks(batch) => batch.put(key, value),
            Self::Ops(ops) => ops.push(BatchOp::Put(key.to_vec(), value.to_vec())),
        }
    }

    pub fn delete(&mut self, key: &[u8]) {
        match self {
            Self::Rocks(batch) => batch.delete(key),
            Self::Ops(ops) => ops.push(BatchOp::Delete(key.to_vec())),
        }
    }

    /// Deletes `[start, end)`.
    pub fn delete_range(&mut self, start: &[u8], end: &[u8]) {
        match self {
            Self::Rocks(batch) => batch.delete_range(start, end),
            Self::Ops(ops) => ops.push(BatchOp::DeleteRange(start.to_vec(), end.to_vec())),
        }
    }

    pub(super) fn into_rocks(self) -> Result<rocksdb::WriteBatch> {
        match self {
            Self::Rocks(batch) => Ok(batch),
            Self::Ops(_) => {
                Err(Error::Database { operation: "write", message: "the batch was built for another engine".into() })
            }
        }
    }
}
