//! An atomic batch of writes.

use bytes::Bytes;

/// More than RocksDB needs for an operation's tag and lengths, and for the header of a batch.
const OP_OVERHEAD_BYTES: usize = 24;

/// Puts and deletes that become visible together. Operations apply in the order in which they were added.
#[derive(Default)]
pub struct Batch(pub Vec<BatchOp>);

/// One operation of a [`Batch`].
pub enum BatchOp {
    Put(Vec<u8>, Bytes),
    Delete(Vec<u8>),
    DeleteRange(Vec<u8>, Vec<u8>),
}

impl Batch {
    pub fn put(&mut self, key: &[u8], value: &[u8]) {
        self.put_shared(key, Bytes::copy_from_slice(value));
    }

    /// Like [`Batch::put`], without a copy of the value.
    pub fn put_shared(&mut self, key: &[u8], value: Bytes) {
        self.0.push(BatchOp::Put(key.to_vec(), value));
    }

    pub fn delete(&mut self, key: &[u8]) {
        self.0.push(BatchOp::Delete(key.to_vec()));
    }

    /// Deletes `[start, end)`.
    pub fn delete_range(&mut self, start: &[u8], end: &[u8]) {
        self.0.push(BatchOp::DeleteRange(start.to_vec(), end.to_vec()));
    }

    /// Builds the batch for one attempt, which RocksDB consumes even if the write fails.
    pub(super) fn to_rocks(&self) -> rocksdb::WriteBatch {
        let bytes = self.0.iter().map(|op| OP_OVERHEAD_BYTES + op.data_bytes()).sum();
        let mut batch = rocksdb::WriteBatch::with_capacity_bytes(bytes);
        for op in &self.0 {
            match op {
                BatchOp::Put(key, value) => batch.put(key, value),
                BatchOp::Delete(key) => batch.delete(key),
                BatchOp::DeleteRange(start, end) => batch.delete_range(start, end),
            }
        }
        batch
    }
}

impl BatchOp {
    fn data_bytes(&self) -> usize {
        match self {
            BatchOp::Put(key, value) => key.len() + value.len(),
            BatchOp::Delete(key) => key.len(),
            BatchOp::DeleteRange(start, end) => start.len() + end.len(),
        }
    }
}
