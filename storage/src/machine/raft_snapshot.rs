//! Keeps a damaged database from spreading to other members in Raft snapshots.

use std::io;
use std::path::Path;
use std::sync::Arc;

use kuorum_raft::ports::SnapshotVerifier;

use super::{STATE_FILES, Store};
use crate::engine;

/// Verifies RocksDB's checksums in the snapshots of the member that owns the store.
pub struct ChecksumVerifier(pub Arc<Store>);

impl SnapshotVerifier for ChecksumVerifier {
    fn verify_received(&self, dir: &Path) -> io::Result<()> {
        engine::verify(&dir.join(STATE_FILES)).map_err(|error| match error {
            engine::Error::Corrupt(cause) => io::Error::other(cause),
            error => io::Error::other(error),
        })
    }

    fn verify_rejected(&self, dir: &Path, discard: &dyn Fn()) {
        if let Err(error @ engine::Error::Corrupt(_)) = engine::verify(&dir.join(STATE_FILES)) {
            discard();
            self.0.stop_if_corrupt(&error);
        }
    }
}
