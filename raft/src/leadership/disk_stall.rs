//! Detects a disk that has stopped completing writes to the log, and hands leadership to a member whose disk works.

use std::{sync::Arc, time::Duration};

use tokio::{sync::watch, time::MissedTickBehavior};

use super::step_down::begin_transfer;
use crate::{
    machine::Raft,
    peers::Peers,
    ports::{DiskSpace, NodeId},
    status::Status,
};

/// The disk is stalled when a write has taken this many election timeouts.
const STALL_TIMEOUTS: u32 = 3;
/// Checks per election timeout. Time is counted in checks, so that a suspended process does not blame its disk.
const CHECKS_PER_TIMEOUT: u32 = 4;
const STALL_CHECKS: u32 = STALL_TIMEOUTS * CHECKS_PER_TIMEOUT;

/// The task that watches [`Peers::log_writes`].
pub(crate) struct DiskWatchdog {
    pub(crate) raft: Raft,
    pub(crate) peers: Arc<Peers>,
    pub(crate) status: watch::Receiver<Status>,
    /// The shortest election timeout.
    pub(crate) election_timeout: Duration,
}

impl DiskWatchdog {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let mut checks = tokio::time::interval(self.election_timeout / CHECKS_PER_TIMEOUT);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // For how many checks the same write has been pending, and the other voters have kept up.
        let (mut pending, mut waited, mut others_kept_up) = (None, 0_u32, 0_u32);
        loop {
            checks.tick().await;
            // A write that waits for free space is reported as a full disk.
            let oldest = self.peers.log_writes.oldest_pending().filter(|_| self.peers.disk.get() != DiskSpace::Full);
            waited = if oldest.is_some() && oldest == pending { waited.saturating_add(1) } else { 0 };
            pending = oldest;
            self.report(waited >= STALL_CHECKS);

            let successor = self.successor();
            others_kept_up = if waited > 0 && successor.is_some() { others_kept_up + 1 } else { 0 };
            if let Some(to) = successor.filter(|_| others_kept_up >= STALL_CHECKS) {
                others_kept_up = 0;
                tracing::warn!("this member is transferring leadership: its disk is stalled");
                // A core that is blocked on the disk sends no heartbeats, which ends its leadership too.
                let transfer = begin_transfer(&self.raft, to, self.election_timeout);
                let _ = tokio::time::timeout(self.election_timeout, transfer).await;
            }
        }
    }

    fn report(&self, stalled: bool) {
        metrics::gauge!("kuorum_disk_stalled").set(f64::from(u8::from(stalled)));
        match (self.peers.log_writes.set_stalled(stalled), stalled) {
            (false, true) => {
                let limit = self.election_timeout * STALL_TIMEOUTS;
                tracing::error!("the disk is stalled: an fsync of the raft log has not returned for {limit:?}");
            }
            (true, false) => tracing::info!("the disk is no longer stalled"),
            _ => {}
        }
    }

    /// Returns the next leader, if this member leads and the other voters can commit without it. A follower responds
    /// only after its fsync, so a cluster whose disks are all slow keeps its leader.
    fn successor(&self) -> Option<NodeId> {
        let status = self.status.borrow();
        let membership = &status.membership.membership;
        let keeps_up = |id: NodeId| {
            let responded_at = self.peers.last_response_at(id).filter(|_| id != status.id && membership.is_voter(id));
            responded_at.is_some_and(|responded_at| responded_at.elapsed() < self.election_timeout)
        };
        if status.leader != Some(status.id) || !membership.is_quorum(keeps_up) {
            return None;
        }
        let followers = status.replication.iter().map(|(id, matched)| (*id, *matched));
        self.peers.best_successor(followers.filter(|(id, _)| keeps_up(*id)))
    }
}
