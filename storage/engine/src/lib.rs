//! A member's files: its data directory, the raft log, and an ordered key-value engine for the state machine. This is
//! the only crate that uses RocksDB. Higher layers use the [`Engine`] trait and do not depend on the file layout.
//!
//! The raft log is synced before any write is acknowledged. The state machine is never synced on the hot path: it
//! writes to memtables only, each batch includes the applied index, and after a crash the log is replayed from the last
//! flushed index.

mod batch;
mod closed;
mod concurrent_reads;
mod damaged;
pub mod data_dir;
mod durable;
mod error;
mod location;
mod options;
mod raft_log;
mod rocks;
mod sizes;
mod space;
mod verify;

use std::path::Path;

pub use batch::{Batch, BatchOp};
pub use closed::ClosedEngine;
pub use damaged::{DamagedDatabase, Gap, Unreadable};
pub use error::{Error, Result};
pub use location::{StateLocation, StateVolume};
pub use options::spare_buffer_bytes;
pub use raft_log::codec::{decode_applied, encode_applied};
pub use raft_log::{LogTuning, RaftLog, prepare_spare};
pub use rocks::RocksEngine;
pub use sizes::share_memory_limit;
pub use space::FsUsage;
pub use verify::verify;

/// One row of an iteration.
pub type Row = (Vec<u8>, Vec<u8>);

/// Read access, implemented by an engine (the latest state) and by its point-in-time views.
pub trait Read {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>>;

    /// A cursor over `[start, end)` in key order.
    fn cursor<'a>(&'a self, start: &[u8], end: &[u8]) -> Result<Box<dyn Cursor + 'a>>;

    /// The first row of `[start, end)`.
    fn first(&self, start: &[u8], end: &[u8]) -> Result<Option<Row>> {
        let mut cursor = self.cursor(start, end)?;
        Ok(cursor.current()?.map(|(k, v)| (k.to_vec(), v.to_vec())))
    }
}

/// A position in an ordered range. It starts on the first row; rows are borrowed until the next step.
pub trait Cursor {
    /// Returns the current row, or `None` past the end.
    fn current(&mut self) -> Result<Option<(&[u8], &[u8])>>;
    fn advance(&mut self) -> Result<()>;
}

/// The state machine's database: an ordered map with atomic batches.
///
/// Batches become visible atomically and in order, and become durable as a prefix of that order: after a crash the
/// engine holds the first N batches for some N, never a later batch without an earlier one.
pub trait Engine: Read + Send + Sync + 'static {
    /// Applies the batch atomically, without waiting for the disk.
    fn write(&self, batch: Batch) -> Result<()>;

    /// Returns the value of each key, in their order.
    fn get_all(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>> {
        keys.iter().map(|key| self.get(key)).collect()
    }

    /// Returns a point-in-time read view.
    fn view(&self) -> Box<dyn Read + '_>;

    /// Returns when every batch written before the call is durable.
    fn flush(&self) -> Result<()>;

    /// Writes a consistent, durable copy into `directory`, which must not exist. Cheap: files are hard links.
    fn checkpoint(&self, directory: &Path) -> Result<()>;

    /// Adapts buffers and compactions to this many bytes of uncompressed rows. May wait for the disk.
    /// `free_bytes` is the disk's free space, if the caller has just measured it.
    fn tune(&self, _data_bytes: u64, _free_bytes: Option<u64>) {}

    /// Reclaims the disk space of deleted rows. Temporarily needs about as much additional space.
    fn shrink(&self) -> Result<()> {
        Ok(())
    }

    /// Returns whether a write has just failed with ENOSPC. The file system may report free space all the same.
    fn is_out_of_space(&self) -> bool {
        false
    }

    /// Records that corruption was found, so that the files are verified before they are opened again.
    fn mark_suspect(&self) {}

    /// Marks the engine as replaced, so that its files are deleted when the last reference is dropped.
    fn retire(&self) {}

    /// Returns the database size reported to operators: bytes on disk and in memtables.
    fn size_bytes(&self) -> u64;
}
