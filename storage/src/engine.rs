//! Persistence: an ordered key-value engine for the state machine, and the raft log. This is the only module that uses
//! RocksDB. Higher layers use the [`Engine`] trait and do not depend on the file layout.
//!
//! The raft log is synced before any write is acknowledged. The state machine is never synced on the hot path: it
//! writes to memtables only, each batch includes the applied index, and after a crash the log is replayed from the last
//! flushed index.

mod batch;
mod closed;
mod location;
mod memory;
mod options;
mod raft_log;
mod rocks;
mod space;
mod verify;

use std::path::{Path, PathBuf};

pub use batch::Batch;
pub use closed::ClosedEngine;
pub(crate) use location::sync_parent;
pub use location::{StateLocation, StateVolume, write_durably};
pub use memory::MemoryEngine;
pub use raft_log::codec::decode_applied;
pub(crate) use raft_log::codec::encode_applied;
pub use raft_log::{LogTuning, RaftLog, prepare_spare};
pub use rocks::RocksEngine;
pub use space::FsUsage;
pub use verify::verify;

/// A storage error. All variants except [`Error::NotFound`] are fatal and are not retried, because the disk contents
/// are unknown after a failed write.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A RocksDB operation failed.
    #[error("{operation}: {message}")]
    Database { operation: &'static str, message: String },
    /// A file operation failed.
    #[error("{operation} {}: {source}", path.display())]
    Io { operation: &'static str, path: PathBuf, source: std::io::Error },
    /// Bytes that were acknowledged as durable are missing or changed.
    #[error("data directory is corrupt: {0}")]
    Corrupt(String),
    /// The directory was written by a newer kuorum.
    #[error(
        "data format {found} is newer than this kuorum supports ({supported}): upgrade kuorum, or restore a snapshot"
    )]
    NewerFormat { found: u32, supported: u32 },
    /// A log entry or a snapshot comes from a newer kuorum. Nothing of it was applied.
    #[error("{0}: upgrade this member")]
    Unsupported(String),
    /// The directory was written by a kuorum from before the first release.
    #[error(
        "data format {found} is older than this kuorum reads ({supported}): save a snapshot with the kuorum that wrote \
         it, and restore that"
    )]
    OlderFormat { found: u32, supported: u32 },
    /// Another process holds the data directory.
    #[error("data directory {} is in use by another process", .0.display())]
    InUse(PathBuf),
    #[error("{} holds the data of etcd: convert it into another directory with `kuorum ctl snapshot restore`", .0.display())]
    EtcdDirectory(PathBuf),
    /// The target of a restore is not empty.
    #[error("{} holds data already: restore into a new directory", .0.display())]
    Occupied(PathBuf),
    /// A key that is to be imported is outside the store's limits.
    #[error("cannot store the key {key}: {problem}")]
    Record { key: String, problem: String },
    /// A file or row that the caller asked for does not exist.
    #[error("{0} not found")]
    NotFound(String),
}

impl Error {
    pub(crate) fn io(operation: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| Self::Io { operation, path, source }
    }

    /// Returns the fatal error for a row that cannot be decoded.
    pub(crate) fn bad_row(table: &str, key: &[u8]) -> Self {
        Self::Corrupt(format!("{table} row {} does not decode", key.escape_ascii()))
    }
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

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
    /// An empty batch of the kind that this engine writes without conversion.
    fn batch(&self) -> Batch;

    /// Applies the batch atomically, without waiting for the disk.
    fn write(&self, batch: Batch) -> Result<()>;

    /// Returns a point-in-time read view.
    fn view(&self) -> Box<dyn Read + '_>;

    /// Returns when every batch written before the call is durable.
    fn flush(&self) -> Result<()>;

    /// Writes a consistent, durable copy into `directory`, which must not exist. Cheap: files are hard links.
    fn checkpoint(&self, directory: &Path) -> Result<()>;

    /// Reclaims the disk space of deleted rows. Temporarily needs about as much additional space.
    fn shrink(&self) {}

    /// Records that corruption was found, so that the files are verified before they are opened again.
    fn mark_suspect(&self) {}

    /// Marks the engine as replaced, so that its files are deleted when the last reference is dropped.
    fn retire(&self) {}

    /// Returns the database size reported to operators: bytes on disk and in memtables.
    fn size_bytes(&self) -> u64;
}
