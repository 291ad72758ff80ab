//! Deterministic multi-version storage: the same commands on the same state produce the same bytes. This module uses no
//! clock or randomness. [`Applier`] reads a state, applies commands, and returns a write batch and its events.
//!
//! Each version of a value is stored once. The current version has its own row. When it is overwritten or deleted, it
//! becomes an *undo row* keyed by (key, revision of the change). An *event row* keyed by (revision, index in its
//! transaction) records each change. A read at an old revision takes the current state and undoes newer changes.
//! Compaction deletes event rows as one range and finds the undo rows through them. Both kinds of rows together are the
//! *change log*, which flags and messages call history, as etcd does. A large value stays in a [`blob`] row throughout.

mod apply;
mod audit;
mod blob;
mod change_log;
mod charge;
mod clients;
mod compact;
mod current;
mod expiry;
mod footprint;
mod hash;
mod history_row;
mod invariants;
pub mod key;
mod key_cache;
mod plaintext;
mod prefix_ends;
mod range;
pub mod row;
mod state;
mod time_search;
mod txn;

#[cfg(test)]
mod tests;

pub use apply::{Applier, TxnEvents};
pub use audit::audit;
pub use blob::{BLOB_BYTES_MIN, delete_keys_without_blob};
pub use change_log::{ChangeLogReader, EventQuery, prefix_end, revision_at};
pub use charge::{Charge, charges};
pub use clients::{CLIENT_ID_BYTES, CLIENT_IDLE_MS, ClientTable, RecordedOutcome, idle_clients};
pub use compact::{CLEAN_EVENTS_MAX, clean, compaction_target, delete_change_log};
pub use current::{KeyStat, ObjectCursor, stat};
pub use expiry::ExpiryScanner;
pub use footprint::{Footprint, deletions, footprints};
pub use hash::{hash_and_visit, hash_at};
pub use history_row::HistoryRow;
pub use key_cache::KeyCache;
pub use kuorum_proto::CommandResult;
pub use kuorum_proto::codec::TXN_OPS_MAX;
pub use plaintext::EncryptedRanges;
pub use prefix_ends::PrefixEnds;
pub use range::{Bounds, RangeEntry, RangeReader};
pub use state::{Alarm, MvccState};
pub use time_search::TimeSearch;
pub use txn::{Space, validate_txn};

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The change log up to this revision is gone; a reader has to start again from the current state.
    #[error("revision {requested} was compacted (compact revision is {compacted})")]
    Compacted { requested: u64, compacted: u64 },
    /// This member has not applied the revision yet.
    #[error("revision {requested} is in the future (current revision is {current})")]
    Future { requested: u64, current: u64 },
    #[error(transparent)]
    Engine(#[from] crate::engine::Error),
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Maximum key size. etcd's clients stay far below this, and RocksDB works best with small keys.
pub const KEY_BYTES_MAX: usize = 4 << 10;
/// Maximum value size: above the API server's 3 MiB request limit and below the gRPC message limit.
pub const VALUE_BYTES_MAX: usize = 6 << 20;
