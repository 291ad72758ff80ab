//! Automatic compaction of the change log. The leader proposes it, and every member then deletes the rows.

use std::collections::VecDeque;
use std::time::Duration;

use kuorum_proto::v1::command;
use kuorum_raft::threads::spawn_blocking;
use tokio::time::Instant;

use super::Housekeeping;
use crate::config::Retention;
use crate::consensus::propose;
use crate::timing::ticks;

/// Compactions per retention period. Changes are therefore kept for at most 1.1 times the retention.
const COMPACTIONS_PER_RETENTION: u32 = 10;
/// Minimum interval between compactions, however short the retention.
const COMPACTION_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Interval between compactions if the retention is a number of revisions.
const REVISION_COMPACTION_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a failure to delete compacted rows.
const CLEAN_RETRY: Duration = Duration::from_secs(1);

impl Housekeeping {
    /// Runs periodic compaction. Every member samples its revision over time, so that a new leader can compact
    /// immediately.
    pub(super) async fn compact(self) {
        if self.retention.is_zero() {
            return;
        }

        let mut ticks = ticks(match self.retention {
            Retention::Period(period) => (period / COMPACTIONS_PER_RETENTION).max(COMPACTION_INTERVAL_MIN),
            Retention::Revisions(_) => REVISION_COMPACTION_INTERVAL,
        });

        let mut samples: VecDeque<(Instant, u64)> = VecDeque::new();
        loop {
            ticks.tick().await;
            // Watches end while there is no quorum. They need the change log when it is back.
            if self.node.read_index().await.is_err() {
                samples.clear();
                continue;
            }

            let progress = self.store.hub().current_progress();
            let target = match self.retention {
                Retention::Period(period) => {
                    samples.push_back((Instant::now(), progress.revision));
                    let expired = samples.partition_point(|(sampled_at, _)| sampled_at.elapsed() >= period);
                    samples.drain(..expired).next_back().map_or(0, |(_, revision)| revision)
                }
                Retention::Revisions(count) => self.store.skips().count_back(progress.revision, count.into()),
            };

            if target > progress.compact_revision && self.is_leader() {
                let compact = command::Compact { revision: target };
                if let Err(error) = propose(&self.node, command::Body::Compact(compact)).await {
                    tracing::info!(%error, "compaction was not proposed; the leader will try again");
                }
            }
        }
    }

    pub(super) async fn delete_compacted_rows(self) {
        let mut milestones = self.store.milestones();
        let mut cleaned = None;
        loop {
            let compacted = milestones.borrow_and_update().compact_revision;
            while cleaned != Some(compacted) {
                let store = self.store.clone();
                match spawn_blocking(move || store.clean()).await {
                    Ok(Ok(true)) => {}
                    Ok(Ok(false)) => cleaned = Some(compacted),
                    outcome => {
                        tracing::warn!(?outcome, "history compaction failed to remove rows; retrying");
                        tokio::time::sleep(CLEAN_RETRY).await;
                    }
                }
            }

            if milestones.changed().await.is_err() {
                return;
            }
        }
    }
}
