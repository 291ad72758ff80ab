//! A member's background monitor. It publishes the status, detects fatal errors and stalled replication, and triggers
//! snapshots and log purges.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use openraft::{Instant as _, Raft, RaftMetrics, async_runtime::watch::WatchReceiver};
use tokio::{sync::watch, time::Instant};

use crate::{
    lag::{Lag, LagTracker},
    log_store::LogReader,
    machine::Machine,
    node::Status,
    peers::Peers,
    ports::{self, DiskSpace, NodeId, StateMachine},
    types::TypeConfig,
};

type Config<M> = TypeConfig<<M as StateMachine>::Response>;

/// Maximum staleness of published log positions. Term, leader and membership changes are published immediately.
const INTERVAL: Duration = Duration::from_millis(200);
/// Delay before a snapshot that failed or has not finished is triggered again.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(30);
/// How long disk space must have been low before a snapshot is built to free some. Another process may still be filling
/// the disk, and take the space that the snapshot has counted on.
const LOW_DISK_DELAY: Duration = Duration::from_secs(5);

/// Maximum extra log retained for followers that are catching up. A slower follower needs another snapshot, so that it
/// cannot fill the disk.
const RETAINED_BYTES_MAX: u64 = 1 << 30;

/// Thresholds for snapshots and log retention.
pub(crate) struct SnapshotPolicy {
    /// Entries applied since the last snapshot.
    pub(crate) entries: u64,
    /// Bytes appended since the last snapshot.
    pub(crate) bytes: u64,
    /// Entries retained in the log after a snapshot.
    pub(crate) keep: u64,
}

/// The monitor's inputs and output channels.
pub(crate) struct Monitor<M: StateMachine> {
    pub(crate) raft: Raft<Config<M>, Machine<M>>,
    pub(crate) log: LogReader,
    pub(crate) policy: SnapshotPolicy,
    pub(crate) peers: Arc<Peers>,
    pub(crate) status: watch::Sender<Status>,
    pub(crate) lag: watch::Sender<Lag>,
    pub(crate) fatal: watch::Sender<Option<String>>,
    /// Set before the member is stopped on purpose.
    pub(crate) stopping: Arc<AtomicBool>,
    /// A leader without quorum contact, or not heard from, for this long is no longer reported as leader.
    pub(crate) contact_timeout: Duration,
}

impl<M: StateMachine> Monitor<M> {
    /// Runs until the member stops.
    pub(crate) async fn run(self) {
        let mut metrics = self.raft.metrics();
        let mut changes = self.raft.server_metrics();
        let mut link = self.peers.leader.subscribe();
        let mut snapshots = SnapshotTrigger::default();
        let mut purges = PurgeTrigger::default();
        let mut lag_tracker = LagTracker::default();
        loop {
            let (status, running) = {
                let metrics = metrics.borrow_and_update();
                let mut status = status_from_metrics(&metrics, &self.status.borrow());
                if let Some(leader) = self.peers.leader.announced(metrics.vote.into()) {
                    (status.leader, status.term) = (Some(leader.node_id), status.term.max(leader.term));
                }
                status.leader = status.leader.filter(|leader| self.is_leader_active(*leader, &metrics));
                (status, metrics.running_state.clone())
            };
            if let Err(reason) = running {
                // openraft also reports "stopped" when one of its tasks has panicked.
                if !self.stopping.load(Ordering::Relaxed) {
                    self.fail(reason.to_string());
                }
                return;
            }
            let appended_bytes = self.log.appended_bytes();
            let due = snapshots.due(&self.policy, &status, appended_bytes, self.peers.disk.get(), Instant::now());
            let purge = purges.due(&self.policy, &status, self.needed_from(&status), appended_bytes);
            let lag = lag_tracker.update(&status, &self.peers, Instant::now().into_std());
            self.lag.send_if_modified(|current| {
                let changed = *current != lag;
                *current = lag;
                changed
            });
            self.status.send_if_modified(|current| {
                let changed = *current != status;
                *current = status;
                changed
            });
            if due && self.raft.trigger().snapshot().await.is_err() {
                continue;
            }
            if let Some(upto) = purge
                && self.raft.trigger().purge_log(upto).await.is_err()
            {
                continue;
            }
            // The other metrics change with every entry, so they are polled.
            let has_exited = tokio::select! {
                biased;
                changed = changes.changed() => changed.is_err(),
                _ = link.changed() => false,
                () = tokio::time::sleep(INTERVAL) => false,
            };
            if has_exited {
                // The Raft core has exited. Its final state will appear in the metrics.
                tokio::time::sleep(INTERVAL).await;
            }
        }
    }

    /// Returns the lowest index after which a follower still needs the log, if there is disk space to retain it.
    fn needed_from(&self, status: &Status) -> Option<u64> {
        let is_healthy = |id| {
            let responded_recently = self
                .peers
                .last_response_at(id)
                .is_some_and(|last_response| last_response.elapsed() < self.contact_timeout);
            responded_recently && self.peers.error(id).is_none()
        };
        let followers = status.replication.iter().filter(|(id, _)| **id != status.id && is_healthy(**id));
        // openraft's metrics show an installed snapshot only after its transfer has ended. The transfers are read first,
        // so that one that ends meanwhile is not missed.
        let transfers = &self.peers.transfers;
        let sending = transfers.needed_from();
        let stored =
            followers.filter_map(|(id, matched)| matched.map(|at| at.index).max(transfers.installed_index(*id)));
        // A follower behind the purged index needs a snapshot, and is counted once that transfer starts.
        let needed = stored.filter(|index| index + 1 >= next_index(status.purged)).chain(sending);
        needed.min().filter(|_| self.peers.disk.get() == DiskSpace::Sufficient)
    }

    /// Returns whether the leader that openraft reports is still active. openraft keeps the last known leader, even
    /// across a restart.
    fn is_leader_active(&self, leader: NodeId, metrics: &RaftMetrics<Config<M>>) -> bool {
        if leader != metrics.id {
            return self
                .peers
                .last_leader_contact(leader)
                .is_some_and(|last_contact| last_contact.elapsed() < self.contact_timeout);
        }
        let is_alone = metrics.membership_config.voter_ids().all(|id| id == leader);
        // A newly elected leader has no quorum acknowledgement yet.
        is_alone || metrics.last_quorum_acked.is_none_or(|last_response| last_response.elapsed() < self.contact_timeout)
    }

    fn fail(&self, reason: String) {
        tracing::error!("this member is shutting down: {reason}");
        self.fatal.send_if_modified(|fatal| {
            let first = fatal.is_none();
            fatal.get_or_insert(reason);
            first
        });
    }
}

/// Converts openraft's metrics to a [`Status`], reusing the previous membership if it is unchanged.
fn status_from_metrics<R: crate::types::Response>(metrics: &RaftMetrics<TypeConfig<R>>, previous: &Status) -> Status {
    let log_id = |id: crate::types::LogId| ports::LogId::from(id);
    let stored = &metrics.membership_config;
    let membership = match previous.membership.log_id == stored.log_id().map(log_id) {
        true => previous.membership.clone(),
        false => Arc::new(ports::StoredMembership::from((**stored).clone())),
    };
    let replication = metrics.replication.iter().flatten().map(|(id, matched)| (*id, matched.map(log_id))).collect();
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

/// Returns the index plus one, or 0 for `None`.
fn next_index(id: Option<ports::LogId>) -> u64 {
    id.map_or(0, |id| id.index + 1)
}

/// State for deciding when to trigger a snapshot.
#[derive(Default)]
struct SnapshotTrigger {
    last: Option<ports::LogId>,
    bytes_at_last: u64,
    requested: Option<Instant>,
    built_at: Option<Instant>,
    low_disk_since: Option<Instant>,
}

impl SnapshotTrigger {
    fn due(
        &mut self,
        policy: &SnapshotPolicy,
        status: &Status,
        appended_bytes: u64,
        disk_space: DiskSpace,
        now: Instant,
    ) -> bool {
        if status.snapshot != self.last {
            self.last = status.snapshot;
            self.bytes_at_last = appended_bytes;
            (self.requested, self.built_at) = (None, Some(now));
        }
        let entries = next_index(status.applied).saturating_sub(next_index(status.snapshot));
        // An old snapshot pins files that were compacted since, so a new snapshot frees space on a full disk.
        let old = self.built_at.is_none_or(|built_at| now.duration_since(built_at) >= SNAPSHOT_RETRY);
        self.low_disk_since = (disk_space != DiskSpace::Sufficient).then(|| self.low_disk_since.unwrap_or(now));
        let is_disk_low = self.low_disk_since.is_some_and(|since| now.duration_since(since) >= LOW_DISK_DELAY);
        let enough = appended_bytes - self.bytes_at_last >= policy.bytes || (is_disk_low && old);
        // The log no longer continues from the snapshot: the member crashed between installing a snapshot and building
        // its own.
        let has_gap = status.purged > status.snapshot;
        let needed = entries >= policy.entries || has_gap || (entries > 0 && enough);
        let waiting = self.requested.is_some_and(|requested| now.duration_since(requested) < SNAPSHOT_RETRY);
        let due = needed && !waiting;
        if due {
            self.requested = Some(now);
        }
        due
    }
}

/// Decides how much of the log to purge. Everything covered by a snapshot is eligible, but retained entries spare
/// briefly disconnected followers a snapshot and let lagging followers finish catching up.
#[derive(Default)]
struct PurgeTrigger {
    /// The last purge index passed to openraft.
    requested: Option<u64>,
    /// The first entry retained for a follower, and the appended byte count when retention began.
    retained: Option<(u64, u64)>,
}

impl PurgeTrigger {
    /// Returns the index to purge up to, if it has advanced.
    fn due(
        &mut self,
        policy: &SnapshotPolicy,
        status: &Status,
        needed_from: Option<u64>,
        appended_bytes: u64,
    ) -> Option<u64> {
        let end = next_index(status.snapshot).saturating_sub(policy.keep);
        let since = self.retained.map_or(appended_bytes, |(_, since)| since);
        self.retained = needed_from.map(|index| (index + 1, since)).filter(|(first, _)| *first < end);
        let end = match self.retained {
            Some((first, since)) if appended_bytes - since < RETAINED_BYTES_MAX => first,
            _ => end,
        };
        let upto = end.checked_sub(1)?;
        let advanced = end > next_index(status.purged) && self.requested.is_none_or(|requested| requested < upto);
        advanced.then(|| {
            self.requested = Some(upto);
            upto
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_is_triggered_once_by_entries_or_bytes() {
        let policy = SnapshotPolicy { entries: 100, bytes: 1000, keep: 0 };
        let at = |applied: u64, snapshot: Option<u64>| {
            let id = |index| ports::LogId { term: 1, node_id: 1, index };
            Status { applied: Some(id(applied)), snapshot: snapshot.map(id), ..Status::default() }
        };
        let start = Instant::now();
        let mut snapshots = SnapshotTrigger::default();
        assert!(!snapshots.due(&policy, &at(50, None), 999, DiskSpace::Sufficient, start));
        assert!(snapshots.due(&policy, &at(50, None), 1000, DiskSpace::Sufficient, start));
        assert!(!snapshots.due(&policy, &at(60, None), 1100, DiskSpace::Sufficient, start));
        assert!(snapshots.due(&policy, &at(60, None), 1100, DiskSpace::Sufficient, start + SNAPSHOT_RETRY));
        assert!(!snapshots.due(&policy, &at(60, Some(60)), 1200, DiskSpace::Sufficient, start + SNAPSHOT_RETRY));
        assert!(
            !snapshots.due(&policy, &at(60, Some(60)), 9999, DiskSpace::Sufficient, start + SNAPSHOT_RETRY),
            "nothing new to keep"
        );
        assert!(!snapshots.due(&policy, &at(159, Some(60)), 2199, DiskSpace::Sufficient, start + SNAPSHOT_RETRY));
        assert!(snapshots.due(&policy, &at(160, Some(60)), 2199, DiskSpace::Sufficient, start + SNAPSHOT_RETRY));
    }

    #[test]
    fn snapshot_older_than_purged_index_is_rebuilt() {
        let policy = SnapshotPolicy { entries: 100, bytes: 1000, keep: 0 };
        let id = |index| Some(ports::LogId { term: 1, node_id: 1, index });
        let status = |snapshot| Status { applied: id(70), purged: id(70), snapshot: id(snapshot), ..Status::default() };
        assert!(SnapshotTrigger::default().due(&policy, &status(60), 0, DiskSpace::Sufficient, Instant::now()));
        assert!(!SnapshotTrigger::default().due(&policy, &status(70), 0, DiskSpace::Sufficient, Instant::now()));
    }

    #[test]
    fn low_disk_space_triggers_snapshot_after_any_entry() {
        let policy = SnapshotPolicy { entries: 100, bytes: 1000, keep: 0 };
        let id = |index| Some(ports::LogId { term: 1, node_id: 1, index });
        let status = |applied| Status { applied: id(applied), snapshot: id(10), ..Status::default() };
        let (mut snapshots, start) = (SnapshotTrigger::default(), Instant::now());
        let later = start + SNAPSHOT_RETRY;
        assert!(!snapshots.due(&policy, &status(11), 0, DiskSpace::Sufficient, start));
        assert!(!snapshots.due(&policy, &status(11), 0, DiskSpace::Low, start), "the last snapshot is recent");
        assert!(!snapshots.due(&policy, &status(10), 0, DiskSpace::Low, later), "nothing has changed");
        assert!(!snapshots.due(&policy, &status(11), 0, DiskSpace::Sufficient, later));
        assert!(!snapshots.due(&policy, &status(11), 0, DiskSpace::Low, later), "the disk may still be filling");
        assert!(snapshots.due(&policy, &status(11), 0, DiskSpace::Low, later + LOW_DISK_DELAY));
    }

    #[test]
    fn purge_retains_entries_that_followers_need() {
        let policy = SnapshotPolicy { entries: 100, bytes: 1000, keep: 20 };
        let id = |index| Some(ports::LogId { term: 1, node_id: 1, index });
        let status = |snapshot, purged| Status { snapshot, purged, ..Status::default() };
        let mut purges = PurgeTrigger::default();
        assert_eq!(purges.due(&policy, &status(None, None), None, 0), None);
        assert_eq!(purges.due(&policy, &status(id(10), None), None, 0), None);
        assert_eq!(purges.due(&policy, &status(id(99), None), None, 0), Some(79));
        assert_eq!(purges.due(&policy, &status(id(99), None), None, 0), None, "requested only once");
        assert_eq!(purges.due(&policy, &status(id(99), id(79)), None, 0), None);
        // A follower is receiving the snapshot at 99 while newer snapshots are built.
        assert_eq!(purges.due(&policy, &status(id(199), id(79)), Some(99), 5), Some(99));
        assert_eq!(purges.due(&policy, &status(id(299), id(99)), Some(99), 6), None);
        assert_eq!(
            purges.due(&policy, &status(id(299), id(99)), Some(99), 5 + RETAINED_BYTES_MAX),
            Some(279),
            "retention is bounded"
        );
        assert_eq!(purges.due(&policy, &status(id(399), id(279)), None, 6), Some(379));
        // A follower that is nearly current retains nothing. Its byte budget starts when it does.
        assert_eq!(purges.due(&policy, &status(id(499), id(379)), Some(490), 7), Some(479));
        assert_eq!(purges.due(&policy, &status(id(599), id(479)), Some(490), 8 + RETAINED_BYTES_MAX), Some(490));
    }
}
