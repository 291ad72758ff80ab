//! Detects a disk that has stopped completing writes to the log, and a state machine that has stopped applying entries.
//! A leader with either hands over, whatever the cause.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use tokio::{sync::watch, time::MissedTickBehavior};

use crate::{
    machine::Raft,
    observed::Observed,
    ports::{DiskSpace, NodeId},
    status::Status,
};

/// The disk is stalled when a write has taken this many election timeouts.
const STALL_TIMEOUTS: u32 = 3;
/// Checks per election timeout. Time is counted in checks, so that a suspended process does not blame its disk.
const CHECKS_PER_TIMEOUT: u32 = 4;
const STALL_CHECKS: u32 = STALL_TIMEOUTS * CHECKS_PER_TIMEOUT;
/// The state machine gets longer, because it may wait for a flush, and an entry that is slow here is slow everywhere.
const APPLY_STALL_CHECKS: u32 = 5 * CHECKS_PER_TIMEOUT;

/// The task that watches [`Observed::log_writes`] and the applied index.
pub(crate) struct DiskWatchdog {
    pub(crate) raft: Raft,
    pub(crate) observed: Arc<Observed>,
    pub(crate) status: watch::Receiver<Status>,
    /// One more than the index of the last applied entry.
    pub(crate) applied_below: watch::Receiver<u64>,
    /// The shortest election timeout.
    pub(crate) election_timeout: Duration,
}

/// Counts for how many checks the same work has been pending.
#[derive(Default)]
struct Wait {
    pending: Option<u64>,
    checks: u32,
}

impl Wait {
    /// Records the work that is pending at this check, and returns at how many checks in a row it was pending before.
    fn observe(&mut self, pending: Option<u64>) -> u32 {
        self.checks = if pending.is_some() && pending == self.pending {
            self.checks.saturating_add(1)
        } else {
            0
        };
        self.pending = pending;
        self.checks
    }
}

impl DiskWatchdog {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let mut checks = tokio::time::interval(self.election_timeout / CHECKS_PER_TIMEOUT);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        // `write` decides whether the disk is reported as stalled. The other two decide whether this member hands
        // over, and count only while it is alone in being slow.
        let mut write = Wait::default();
        let mut write_alone = Wait::default();
        let mut apply_alone = Wait::default();

        // Where the log has ended at each check of the last election timeout.
        let mut log_ends = VecDeque::from([None; CHECKS_PER_TIMEOUT as usize]);
        loop {
            checks.tick().await;
            let oldest = self.oldest_pending_write();
            self.report(write.observe(oldest) >= STALL_CHECKS);

            // The other voters keep up if they have synced what the log held one election timeout ago. While they do
            // not, there is no successor, and both waits start again.
            log_ends.push_back(self.status.borrow().last_log_index);
            let earlier_log_end = log_ends.pop_front().flatten();
            let successor = self.successor(earlier_log_end);
            let write_checks = write_alone.observe(successor.and(oldest));
            let apply_checks = apply_alone.observe(successor.and(self.next_to_apply()));

            let reason = if write_checks >= STALL_CHECKS {
                "its disk is stalled"
            } else if apply_checks >= APPLY_STALL_CHECKS {
                "its state machine is stalled"
            } else {
                continue;
            };

            if let Some(to) = successor {
                write_alone.checks = 0;
                apply_alone.checks = 0;
                tracing::warn!("this member is transferring leadership: {reason}");
                self.observed.elections.expect_transfer(reason);
                // A core that is blocked on the disk sends no heartbeats, which ends its leadership too.
                let trigger = self.raft.trigger();
                let _ = tokio::time::timeout(self.election_timeout, trigger.transfer_leader(to)).await;
            }
        }
    }

    /// Returns the number of the oldest write in progress.
    fn oldest_pending_write(&self) -> Option<u64> {
        let oldest = self.observed.log_writes.oldest_pending()?;
        match self.observed.disk.get() {
            // A write that waits for free space is reported as a full disk, and not as a stalled one.
            DiskSpace::Full => None,
            DiskSpace::Sufficient | DiskSpace::Low => Some(oldest),
        }
    }

    /// Returns the index of the committed entry that the state machine has to apply next.
    fn next_to_apply(&self) -> Option<u64> {
        // A leader that is short of space hands over for that reason, and only to a member that has space. Treating it
        // as stalled here could choose one that has none.
        if self.observed.disk.get() != DiskSpace::Sufficient {
            return None;
        }

        let next = *self.applied_below.borrow();
        let is_committed = self.status.borrow().committed.is_some_and(|committed| committed.index >= next);
        is_committed.then_some(next)
    }

    fn report(&self, stalled: bool) {
        metrics::gauge!("kuorum_disk_stalled").set(f64::from(u8::from(stalled)));
        match (self.observed.log_writes.set_stalled(stalled), stalled) {
            (false, true) => {
                let limit = self.election_timeout * STALL_TIMEOUTS;
                tracing::error!("the disk is stalled: an fsync of the raft log has not returned for {limit:?}");
            }
            (true, false) => tracing::info!("the disk is no longer stalled"),
            _ => {}
        }
    }

    /// Returns the next leader, if this member leads and the other voters can commit without it. They must have
    /// synced the entries up to index `due`, so a cluster whose disks are all slow keeps its leader.
    fn successor(&self, due: Option<u64>) -> Option<NodeId> {
        let status = self.status.borrow();
        let membership = &status.membership.membership;
        let keeps_up = |id: NodeId| self.keeps_up(&status, id, due);
        if status.leader != Some(status.id) || !membership.is_quorum(keeps_up) {
            return None;
        }

        let followers = status.replication.iter().map(|(id, matched)| (*id, *matched));
        self.observed.best_successor(followers.filter(|(id, _)| keeps_up(*id)))
    }

    /// Returns whether `id` is another voter that responds, and has synced the entries up to index `due`.
    fn keeps_up(&self, status: &Status, id: NodeId, due: Option<u64>) -> bool {
        if id == status.id || !status.membership.membership.is_voter(id) {
            return false;
        }

        let responded_at = self.observed.last_response_at(id);
        let synced = status.replication.get(&id).copied().flatten().map(|entry| entry.index);
        synced >= due && responded_at.is_some_and(|at| at.elapsed() < self.election_timeout)
    }
}
