//! The snapshot files of `kuorum ctl snapshot save`: writing and reading one, and restoring a new cluster from it. The
//! snapshots that Raft sends between members are directories of database files instead; see [`crate::machine`].
//!
//! ```text
//! "KUORUMSN"  u32 format  u32 length  header (JSON: SnapshotInfo)
//! for each file:  u8 1  u16 length  name  u64 size  bytes  u32 crc32 of the bytes
//! u8 0  sha256 of everything before
//! ```
//! Numbers are little-endian. In a file of `etcdctl snapshot save`, zeros up to a multiple of 512 bytes follow, and
//! then another sha256 of everything before.

mod builder;
mod contents;
mod decode;
mod encode;
mod lineage;
mod local;
mod restore;
mod scratch;

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

pub use self::builder::Builder;
pub use self::contents::Contents;
pub use self::decode::status;
pub use self::encode::SnapshotEncoder;
pub use self::lineage::{Doubt, Earlier, Lineage, Subject};
pub use self::local::{LocalSnapshot, LogUse, Loss};
pub use self::restore::{RestoreOptions, restore};
use crate::engine::{Error, Result, RocksEngine};
use crate::machine::load_applied;
use crate::mvcc::{self, EncryptedRanges, MvccState, hash_and_visit};

const MAGIC: &[u8; 8] = b"KUORUMSN";

/// Returns how many zeros follow a snapshot of this length when it is sent to etcdctl, which recognizes the hash after
/// them by the file's length.
pub(crate) fn etcd_padding(length: u64) -> usize {
    (length.wrapping_neg() % 512) as usize
}

/// The header of a snapshot file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotInfo {
    pub revision: u64,
    pub compact_revision: u64,
    pub keys: u64,
    /// Bytes of the database files.
    pub size_bytes: u64,
    /// The hash of the state at `revision`, as printed by `kuorum ctl hashkv`.
    pub hash: u64,
    /// Index of the last log entry in it.
    pub applied_index: u64,
    pub version: String,
}

struct DatabaseFile {
    name: String,
    path: PathBuf,
    size: u64,
}

/// Returns the files of the closed database in `directory`, by name.
fn database_files(directory: &Path) -> Result<Vec<DatabaseFile>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).map_err(Error::io("list", directory))? {
        let path = entry.map_err(Error::io("list", directory))?.path();
        let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default().to_string();
        // Skip RocksDB's lock and info logs, which are not part of the database.
        if name == "LOCK" || name.starts_with("LOG") || name.is_empty() {
            continue;
        }

        let size = path.metadata().map_err(Error::io("stat", &path))?.len();
        files.push(DatabaseFile { name, path, size });
    }

    files.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(files)
}

/// Where the database of a snapshot comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// It has earlier values too, in its change log and as dead rows.
    Member,
    /// It was built from current values.
    Records,
}

/// Removes the earlier plaintext of encrypted keys from the private database in `directory`. Returns the header and the
/// format for a snapshot of it.
fn prepare(directory: &Path, origin: Origin) -> Result<(SnapshotInfo, u32)> {
    let engine = RocksEngine::open(directory)?;
    let state = MvccState::load(&engine)?;
    let applied = load_applied(&engine)?;

    let mut encrypted = EncryptedRanges::default();
    let visit = |key: &[u8], value: &[u8]| encrypted.visit(key, value);
    let hash = hash_and_visit(&engine, state.revision, state.revision, state.compact_revision, visit);
    let hash = hash.map_err(read_error)?;
    if origin == Origin::Member && !encrypted.is_empty() {
        encrypted.withhold_past_plaintext(&engine).map_err(read_error)?;
        engine.purge(encrypted.rows())?;
    }

    let info = SnapshotInfo {
        revision: state.revision,
        compact_revision: state.compact_revision,
        keys: state.live_keys,
        size_bytes: 0,
        hash,
        applied_index: applied.log_id.map_or(0, |id| id.index),
        version: env!("CARGO_PKG_VERSION").into(),
    };
    Ok((info, state.feature_level as u32))
}

/// All revisions that are read are the database's own, so only damage can put one out of range.
fn read_error(error: mvcc::Error) -> Error {
    match error {
        mvcc::Error::Engine(error) => error,
        error => Error::Corrupt(error.to_string()),
    }
}
