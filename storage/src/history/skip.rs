//! Skips revisions after a start of the whole store, which cannot tell whether its disks were put back meanwhile.
//!
//! If they were, clients hold revisions of lost writes. Those lie between the store's revision and the wall clock, so
//! the first leader leaves that range out, and front-ends expire the revisions in it.

use std::time::Duration;

use kuorum_proto::release::SKIP_LEVEL;
use kuorum_raft::{ProposeError, ReadError};

use super::History;
use crate::consensus::WriteGate;
use crate::mvcc::HistoryRow;
use crate::timing::RetryLog;

/// Short, because the first writes wait for the skip.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug, thiserror::Error)]
enum SkipError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl History {
    /// Opens `gate` once this member has skipped revisions as the leader, or has seen another leader give one out.
    /// `on_disk` is the history with which the member has started.
    pub async fn skip_after_start(self, on_disk: HistoryRow, gate: WriteGate) {
        let mut retries = RetryLog::default();
        while let Err(error) = self.try_skip(on_disk).await {
            if self.node.is_leader() {
                retries.record_failure("the revisions up to the clock were not skipped", &error);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        gate.open();
    }

    async fn try_skip(&self, on_disk: HistoryRow) -> Result<(), SkipError> {
        let mut status = self.node.status();
        let _ = status.wait_for(|status| status.leader.is_some()).await;

        // After the fence, the revision grows only by what the present leader or a later one proposes.
        let fenced = self.fences.read().await?;
        let mut progress = self.store.hub().progress();
        tokio::select! {
            biased;
            _ = progress.wait_for(|progress| progress.revision > fenced) => return Ok(()),
            _ = status.wait_for(|status| status.leader == Some(self.node.id())) => {}
        }

        // A member that has only now become the leader may not have applied all entries of its predecessor.
        let revision = self.fences.read().await?;
        let is_new_history = on_disk.is_unstarted_restore() && revision == self.row().first_revision;
        if is_new_history || self.store.counters().feature_level < SKIP_LEVEL {
            return Ok(());
        }

        if let Some(next) = self.revision_above(revision) {
            self.raise_revision(next).await?;
            tracing::info!(
                from = revision,
                to = next,
                "the store has started, and skips the revisions up to the clock"
            );
        }
        Ok(())
    }
}
