//! A [`LogDisk`] and a [`StateMachine`] as openraft sees them, without a member around them. openraft's storage suite
//! runs on these, in `kuorum-raft-testing`.

use std::{io, path::Path, sync::Arc};

use tokio::sync::watch;

use crate::{
    fatal::FatalReason,
    ports::{LogDisk, StateMachine},
    snapshot::SnapshotStore,
};
pub use crate::{log_store::LogStore, machine::Machine, types::TypeConfig};

/// Wraps `disk` and `machine`. For `snapshot_dir` and `tail_bytes`, see [`crate::NodeConfig`].
///
/// # Errors
/// If the log or the snapshots cannot be read.
pub async fn open(
    disk: Box<dyn LogDisk>,
    machine: Box<dyn StateMachine>,
    snapshot_dir: &Path,
    tail_bytes: usize,
) -> io::Result<(LogStore, Machine)> {
    let snapshots = Arc::new(SnapshotStore::open(snapshot_dir)?);
    let machine = Machine::new(machine, snapshots, watch::Sender::new(0), Arc::default());
    let (store, _) = LogStore::open(disk, tail_bytes, Arc::default(), FatalReason::default()).await?;
    Ok((store, machine))
}
