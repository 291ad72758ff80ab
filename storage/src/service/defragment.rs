//! Returns the disk space of deleted objects and compacted changes to the file system, at an operator's request.

use std::time::Duration;

use kuorum_raft::threads::spawn_blocking;
use tonic::Status;

use super::cluster::ClusterService;
use super::status::{from_admin, from_engine, from_join};

/// How long to wait for the next Raft snapshot. One that fails is built later, and frees the space then.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(5);
/// Raft ignores a request while it builds a snapshot of an earlier state.
const SNAPSHOT_REQUESTS_MAX: usize = 4;

impl ClusterService {
    /// Rewrites this member's database, while it keeps serving. Calls run one after the other.
    pub(super) async fn defragment(&self) -> Result<(), Status> {
        let running = self.defragmenting.clone().lock_owned().await;
        let store = self.store.clone();
        let (free, _) = self.node.disk().bytes();
        let rewritten = spawn_blocking(move || {
            // The rewrite continues if the caller gives up, and keeps the lock.
            let _running = running;
            let size = store.size_bytes();
            if free <= size {
                let message = format!("a copy of the database ({size} bytes) does not fit on the disk ({free} free)");
                return Err(Status::resource_exhausted(message));
            }

            while store.clean().map_err(from_engine)? {}
            store.shrink().map_err(from_engine)?;
            tracing::info!(bytes_before = size, bytes_after = store.size_bytes(), "database defragmented");
            Ok(())
        });

        // Spawned, because the old files and the new ones would both stay if the caller gave up in between.
        let service = self.clone();
        let finished = tokio::spawn(async move {
            rewritten.await.map_err(from_join)??;
            service.replace_raft_snapshot().await
        });
        finished.await.map_err(from_join)?
    }

    /// The Raft snapshot has hard links to the old files.
    async fn replace_raft_snapshot(&self) -> Result<(), Status> {
        let applied = self.store.hub().current_progress().applied_index;
        let mut status = self.node.status();

        for _ in 0..SNAPSHOT_REQUESTS_MAX {
            self.node.snapshot().await.map_err(from_admin)?;
            let replaced = status.wait_for(|status| status.snapshot.is_some_and(|id| id.index >= applied));
            if matches!(tokio::time::timeout(SNAPSHOT_WAIT, replaced).await, Ok(Ok(_))) {
                return Ok(());
            }
        }

        Err(Status::deadline_exceeded(
            "the database is rewritten, but the old files stay until a Raft snapshot succeeds",
        ))
    }
}
