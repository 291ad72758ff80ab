//! A member's background monitor. It publishes the status, detects fatal errors and stalled replication, and triggers
//! snapshots and log purges.

pub(crate) mod compaction;
pub(crate) mod lag;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use openraft::{
    Instant as _, RaftMetrics, async_runtime::watch::WatchReceiver, metrics::RaftServerMetrics,
    type_config::alias::WatchReceiverOf,
};
use tokio::{sync::watch, time::Instant};

use self::{
    compaction::{PurgeTrigger, SnapshotPolicy, SnapshotTrigger, next_index},
    lag::{Lag, LagTracker},
};
use crate::{
    fatal::FatalReason,
    log_store::LogReader,
    machine::Raft,
    observed::Observed,
    ports::{self, DiskSpace, NodeId},
    status::Status,
    types::TypeConfig,
};

/// Maximum staleness of published log positions. Term, leader and membership changes are published immediately.
const INTERVAL: Duration = Duration::from_millis(200);

/// The monitor's inputs and output channels.
pub(crate) struct Monitor {
    pub(crate) raft: Raft,
    pub(crate) log: LogReader,
    pub(crate) policy: SnapshotPolicy,
    pub(crate) observed: Arc<Observed>,
    pub(crate) status: watch::Sender<Status>,
    pub(crate) lag: watch::Sender<Lag>,
    pub(crate) fatal: FatalReason,
    /// Set before the member is stopped on purpose.
    pub(crate) stopping: Arc<AtomicBool>,
    /// A leader without quorum contact, or not heard from, for this long is no longer reported as leader.
    pub(crate) contact_timeout: Duration,
}

impl Monitor {
    /// Runs until the member stops.
    pub(crate) async fn run(self) {
        let mut metrics = self.raft.metrics();
        let mut changes = self.raft.server_metrics();
        let mut link = self.observed.leader.subscribe();
        let mut snapshots = SnapshotTrigger::default();
        let mut purges = PurgeTrigger::default();
        let mut lag_tracker = LagTracker::default();
        let mut vote = None;
        let mut voted_at = Instant::now();

        loop {
            let server = changes.borrow_and_update().clone();
            let (status, running) = {
                let metrics = metrics.borrow_and_update();
                if vote != Some(metrics.vote) {
                    vote = Some(metrics.vote);
                    voted_at = Instant::now();
                }
                (self.current_status(&metrics, voted_at), metrics.running_state.clone())
            };

            if let Err(reason) = running {
                // openraft also reports "stopped" when one of its tasks has panicked.
                if !self.stopping.load(Ordering::Relaxed) {
                    self.fail(reason.to_string());
                }
                return;
            }

            self.observed
                .elections
                .observe(&status, |leader| self.observed.last_leader_contact(leader));

            let appended_bytes = self.log.appended_bytes();
            let disk_space = self.observed.disk.get();
            let takes_snapshot = snapshots.due(&self.policy, &status, appended_bytes, disk_space, Instant::now());
            let purges_up_to = purges.due(&self.policy, &status, self.needed_from(&status), appended_bytes);

            let has_leader = status.leader.is_some();
            publish(&self.lag, lag_tracker.update(&status, &self.observed, Instant::now()));
            publish(&self.status, status);

            if takes_snapshot || purges_up_to.is_some() {
                tracing::debug!(takes_snapshot, purges_up_to, "compacting the raft log");
            }

            // A trigger fails only if the Raft core has stopped. The next iteration finds the reason in the metrics.
            if takes_snapshot && self.raft.trigger().snapshot().await.is_err() {
                continue;
            }
            if let Some(upto) = purges_up_to
                && self.raft.trigger().purge_log(upto).await.is_err()
            {
                continue;
            }

            // A change of term, leader or membership ends the wait at once. The log positions change with every entry,
            // so they are polled.
            let has_exited = tokio::select! {
                biased;
                diverged = self.observed.commit_guard.diverged() => return self.fail(diverged.to_string()),
                reason = self.observed.removals.own() => return self.fail(reason.to_owned()),
                is_running = next_change(&mut changes, &server, has_leader) => !is_running,
                _ = link.changed() => false,
                () = tokio::time::sleep(INTERVAL) => false,
            };
            if has_exited {
                // The Raft core has exited. Its final state will appear in the metrics.
                tokio::time::sleep(INTERVAL).await;
            }
        }
    }

    /// Returns openraft's view of this member, with the leader corrected by what the transport has seen.
    fn current_status(&self, metrics: &RaftMetrics<TypeConfig>, voted_at: Instant) -> Status {
        let mut status = status_from_metrics(metrics, &self.status.borrow());

        // The transport hears of a new leader even while the Raft core is blocked on the disk.
        if let Some(leader) = self.observed.leader.announced(metrics.vote.into()) {
            status.leader = Some(leader.node_id);
            status.term = status.term.max(leader.term);
        }

        if let Some(leader) = status.leader
            && !self.is_leader_active(leader, metrics, voted_at)
        {
            status.leader = None;
        }
        status
    }

    /// Returns the lowest index after which a follower still needs the log, if there is disk space to retain it.
    fn needed_from(&self, status: &Status) -> Option<u64> {
        if self.observed.disk.get() != DiskSpace::Sufficient {
            return None;
        }

        let followers = status
            .replication
            .iter()
            .filter(|(id, _)| **id != status.id && self.is_healthy(**id));

        // openraft's metrics show an installed snapshot only after its transfer has ended. The transfers are read
        // first, so that one that ends meanwhile is not missed.
        let transfers = &self.observed.transfers;
        let sending = transfers.needed_from();
        let stored =
            followers.filter_map(|(id, matched)| matched.map(|at| at.index).max(transfers.installed_index(*id)));
        // A follower behind the purged index needs a snapshot, and is counted once that transfer starts.
        let needed = stored.filter(|index| index + 1 >= next_index(status.purged)).chain(sending);
        needed.min()
    }

    /// Returns whether a follower has responded recently, and its last append has not failed.
    fn is_healthy(&self, follower: NodeId) -> bool {
        let responded_at = self.observed.last_response_at(follower);
        responded_at.is_some_and(|at| at.elapsed() < self.contact_timeout) && self.observed.error(follower).is_none()
    }

    /// Returns whether the leader that openraft reports is still active. openraft keeps the last known leader, even
    /// across a restart.
    fn is_leader_active(&self, leader: NodeId, metrics: &RaftMetrics<TypeConfig>, voted_at: Instant) -> bool {
        if leader != metrics.id {
            return self
                .observed
                .last_leader_contact(leader)
                .is_some_and(|last_contact| last_contact.elapsed() < self.contact_timeout);
        }

        let is_alone = metrics.membership_config.voter_ids().all(|id| id == leader);
        // A newly elected leader has no quorum acknowledgement yet, and gets none if its voters have stopped since.
        let silence = metrics
            .last_quorum_acked
            .map_or_else(|| voted_at.elapsed(), |acked| acked.elapsed());
        is_alone || silence < self.contact_timeout
    }

    fn fail(&self, reason: String) {
        tracing::error!("this member is shutting down: {reason}");
        self.fatal.set(reason);
    }
}

/// Stores `value`, and wakes the receivers only if it differs from the previous one.
fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| {
        let changed = *current != value;
        *current = value;
        changed
    });
}

/// Waits until the server metrics differ from `seen`. Returns false if the Raft core has exited.
///
/// On a follower they change with every append, because they have the time of the leader's last contact. That time
/// matters only to a member that reports no leader.
async fn next_change(
    changes: &mut WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    seen: &RaftServerMetrics<TypeConfig>,
    has_leader: bool,
) -> bool {
    while changes.changed().await.is_ok() {
        let mut current = changes.borrow_and_update().clone();
        if has_leader {
            current.last_leader_contact = seen.last_leader_contact;
        }
        if current != *seen {
            return true;
        }
    }
    false
}

/// Converts openraft's metrics to a [`Status`], reusing the previous membership if it is unchanged.
fn status_from_metrics(metrics: &RaftMetrics<TypeConfig>, previous: &Status) -> Status {
    let log_id = |id: crate::types::LogId| ports::LogId::from(id);
    let stored = &metrics.membership_config;
    let membership = if previous.membership.log_id == stored.log_id().map(log_id) {
        previous.membership.clone()
    } else {
        Arc::new(ports::StoredMembership::from((**stored).clone()))
    };

    let replication = metrics
        .replication
        .iter()
        .flatten()
        .map(|(id, matched)| (*id, matched.map(log_id)))
        .collect();

    Status {
        id: metrics.id,
        term: metrics.current_term,
        leader: metrics.current_leader,
        last_log_index: metrics.last_log_index,
        committed: metrics.local_committed.map(log_id),
        applied: metrics.last_applied.map(log_id),
        snapshot: metrics.snapshot.map(log_id),
        purged: metrics.purged.map(log_id),
        membership,
        replication: Arc::new(replication),
    }
}
