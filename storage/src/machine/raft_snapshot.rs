//! Builds and checks Raft snapshots, so that no log is purged behind an incomplete one, and no damage spreads to other
//! members.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kuorum_raft::ports::{Applied, LogId, SnapshotBuild, SnapshotVerifier};

use super::store::check_checkpoint;
use super::{STATE_FILES, Store};
use crate::engine::{self, RocksEngine};
use crate::mvcc::MvccState;

/// A snapshot that is written beside apply, because its flush and its fsyncs can take seconds.
pub struct Checkpoint {
    pub store: Arc<Store>,
    pub files: PathBuf,
}

impl SnapshotBuild for Checkpoint {
    fn finish(self: Box<Self>) -> io::Result<Applied> {
        self.store.checkpoint(&self.files).map_err(io::Error::from)
    }
}

/// Verifies the snapshots that the member that owns the store sends and receives.
pub struct TransferVerifier(pub Arc<Store>);

impl SnapshotVerifier for TransferVerifier {
    fn verify_received(&self, dir: &Path, last: Option<LogId>) -> io::Result<()> {
        verify(dir, last).map_err(|error| match error {
            engine::Error::Corrupt(cause) => io::Error::other(cause),
            error => io::Error::other(error),
        })
    }

    fn verify_rejected(&self, dir: &Path, last: Option<LogId>, discard: &dyn Fn()) {
        if let Err(error @ engine::Error::Corrupt(_)) = verify(dir, last) {
            discard();
            self.0.stop_if_corrupt(&error);
        }
    }
}

/// Finds what would be a fatal error once the installation has begun.
fn verify(dir: &Path, last: Option<LogId>) -> engine::Result<()> {
    let files = dir.join(STATE_FILES);
    let found = check_checkpoint(&files, last.map_or(0, |id| id.index))?.log_id;
    if found != last {
        return Err(engine::Error::Corrupt(format!("the snapshot is at {found:?}, but its metadata says {last:?}")));
    }

    MvccState::load_counters(&RocksEngine::read_checkpoint(&files)?)?;
    engine::verify(&files)
}
