//! The errors of a member's files and databases.

use std::path::{Path, PathBuf};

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
    /// A change would break an invariant of the log or the state. Nothing of it was written.
    #[error(transparent)]
    Invariant(#[from] kuorum_raft::invariant::Violation),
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
    /// Returns a function that adds the operation and the path to an I/O error.
    pub fn io(operation: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| Self::Io { operation, path, source }
    }

    /// Returns the fatal error for a row that cannot be decoded.
    pub fn bad_row(table: &str, key: &[u8]) -> Self {
        Self::Corrupt(format!("{table} row {} does not decode", key.escape_ascii()))
    }
}

/// Raft's interfaces tell damaged data from other failures by the kind of the error.
impl From<Error> for std::io::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Corrupt(_) => Self::new(std::io::ErrorKind::InvalidData, error),
            _ => Self::other(error),
        }
    }
}

pub type Result<T, E = Error> = std::result::Result<T, E>;
