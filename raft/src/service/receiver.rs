//! Receives snapshots from the leader, one at a time, and installs them.

use std::sync::Arc;

use kuorum_proto::v1::{self, RaftSnapshotChunk};
use openraft::{
    async_runtime::watch::WatchReceiver,
    raft::{AppendEntriesRequest, AppendError},
};
use tokio::sync::{Mutex, MutexGuard, watch};
use tonic::{Status, Streaming};

use super::stopped;
use crate::{
    machine::Raft,
    network::snapshot,
    observed::{
        Observed,
        commit_guard::NO_DIGEST,
        transfer::{Attempt, Direction},
    },
    ports::{LogId, NodeId, SnapshotVerifier},
    snapshot::{SnapshotDir, SnapshotStore},
    types::{Snapshot, Vote},
};

/// A member's snapshot receiver. Clones share state.
#[derive(Clone)]
pub(super) struct SnapshotReceiver(Arc<ReceiverState>);

struct ReceiverState {
    raft: Raft,
    snapshots: Arc<SnapshotStore>,
    verifier: Option<Arc<dyn SnapshotVerifier>>,
    observed: Arc<Observed>,
    /// Held while a snapshot is received and installed. Concurrent transfers would be slower and could fill the disk.
    transfer_lock: Mutex<()>,
    /// Sequence number of the newest transfer. The newest wins, because a partitioned sender may appear alive for a
    /// while.
    newest: watch::Sender<u64>,
}

impl SnapshotReceiver {
    pub(super) fn new(
        raft: Raft,
        snapshots: Arc<SnapshotStore>,
        verifier: Option<Arc<dyn SnapshotVerifier>>,
        observed: Arc<Observed>,
    ) -> Self {
        Self(Arc::new(ReceiverState {
            raft,
            snapshots,
            verifier,
            observed,
            transfer_lock: Mutex::default(),
            newest: watch::Sender::default(),
        }))
    }

    /// Receives and installs a snapshot. Returns the sender's vote once this member has the snapshot's entries
    /// durably, even if the snapshot was not needed, or else its own higher vote.
    ///
    /// # Errors
    /// If the snapshot is incomplete, does not fit on disk or is superseded, or if the member has stopped.
    pub(super) async fn install(
        self,
        from: NodeId,
        name: String,
        vote: Vote,
        header: snapshot::SnapshotHeader,
        stream: Streaming<RaftSnapshotChunk>,
    ) -> Result<Vote, Status> {
        let prev_log_id = header.meta.last_log_id;
        let heartbeat = AppendEntriesRequest { vote, prev_log_id, entries: Vec::new(), leader_commit: None };

        // openraft would panic at a snapshot that contradicts a committed entry, as a rolled-back majority's may.
        let observed = &self.0.observed;
        let checked = observed.commit_guard.check(&heartbeat, NO_DIGEST, &observed.saved_vote);
        checked.map_err(|rejection| Status::unavailable(rejection.to_string()))?;

        let local_vote = self.install_if_needed(from, name, vote, header, stream).await?;
        if local_vote > vote {
            return Ok(local_vote);
        }

        // Entries are committed and applied before they are synced, and the leader takes the response to mean that
        // they are on this disk. openraft responds to a heartbeat once the log is synced up to its `prev_log_id`.
        match self.0.raft.append_entries(heartbeat).await.map_err(stopped)? {
            Ok(_) => Ok(vote),
            Err(AppendError::HigherVote(higher)) => Ok(higher),
            Err(AppendError::Conflict { .. }) => {
                Err(Status::aborted("its log does not have the snapshot's last entry"))
            }
        }
    }

    /// Returns this member's vote.
    async fn install_if_needed(
        &self,
        from: NodeId,
        name: String,
        vote: Vote,
        header: snapshot::SnapshotHeader,
        stream: Streaming<RaftSnapshotChunk>,
    ) -> Result<Vote, Status> {
        let ReceiverState { raft, observed, .. } = &*self.0;
        if let Some(response) = self.vote_if_unneeded(vote, &header) {
            return Ok(response);
        }

        let (number, _guard) = self.preempt_and_lock().await;
        // The previous snapshot may have been installed while waiting for the lock.
        if let Some(response) = self.vote_if_unneeded(vote, &header) {
            return Ok(response);
        }

        let last = header.meta.last_log_id.map(LogId::from);
        let route = (Direction::Receiving, from, name.as_str());
        let attempt = observed.transfers.attempt(route, last.map_or(0, |id| id.index), header.bytes());
        attempt.start();

        let received = match self.check_disk_space(header.bytes()) {
            Err(status) => Err(status),
            Ok(()) => tokio::select! {
                received = self.receive(stream, header.files, last, &attempt) => received,
                () = self.superseded(number) => {
                    tracing::info!("snapshot from {name} was superseded by a newer one");
                    return Err(Status::aborted("superseded by a newer snapshot"));
                }
            },
        };

        let dir = received.inspect_err(|status| attempt.fail(status.message()))?;
        let snapshot = Snapshot { meta: header.meta, snapshot: Arc::new(dir) };
        match raft.install_full_snapshot(vote, snapshot).await {
            Ok(response) => {
                attempt.succeed();
                Ok(response.vote)
            }
            Err(error) => {
                attempt.fail(&error.to_string());
                Err(stopped(error))
            }
        }
    }

    /// Returns this member's vote if the snapshot is unnecessary: the member has a higher vote or has already applied
    /// as much.
    fn vote_if_unneeded(&self, vote: Vote, header: &snapshot::SnapshotHeader) -> Option<Vote> {
        let local_vote = self.0.raft.server_metrics().borrow_watched().vote;
        let applied = self.0.raft.data_metrics().borrow_watched().last_applied;
        (local_vote > vote || applied >= header.meta.last_log_id).then_some(local_vote)
    }

    /// Cancels the transfer in progress and waits until it has ended or finished installing.
    async fn preempt_and_lock(&self) -> (u64, MutexGuard<'_, ()>) {
        let mut number = 0;
        self.0.newest.send_modify(|newest| {
            *newest += 1;
            number = *newest;
        });
        (number, self.0.transfer_lock.lock().await)
    }

    /// Resolves when a newer transfer supersedes transfer `number`.
    async fn superseded(&self, number: u64) {
        // `self` owns the sender, so this cannot fail.
        let _ = self.0.newest.subscribe().wait_for(|newest| *newest != number).await;
    }

    fn check_disk_space(&self, bytes: u64) -> Result<(), Status> {
        let (free, reserve) = self.0.observed.disk.bytes();
        let spare = free.saturating_sub(reserve);
        if bytes > spare {
            let message = format!("not enough disk space: {bytes} bytes needed, {spare} available above the reserve");
            return Err(Status::resource_exhausted(message));
        }
        Ok(())
    }

    async fn receive(
        &self,
        stream: Streaming<RaftSnapshotChunk>,
        files: Vec<v1::SnapshotFile>,
        last: Option<LogId>,
        attempt: &Attempt,
    ) -> Result<SnapshotDir, Status> {
        let dir = self
            .0
            .snapshots
            .create_partial()
            .map_err(|e| Status::internal(format!("cannot create a snapshot directory: {e}")))?;
        let dir = snapshot::receive(stream, files, dir, attempt).await?;
        let Some(verifier) = self.0.verifier.clone() else { return Ok(dir) };

        let verified =
            crate::threads::spawn_blocking(move || verifier.verify_received(dir.path(), last).map(|()| dir)).await;
        let verified = verified.map_err(|e| Status::internal(e.to_string()))?;
        verified.map_err(|e| Status::data_loss(format!("corrupt snapshot: {e}")))
    }
}
