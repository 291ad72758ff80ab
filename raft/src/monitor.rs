//! Watches one member: publishes its status, notices that it had to leave service or that somebody stays behind, and
//! decides when a snapshot is due and how much of the log goes behind it.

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
    lag::{Lag, Watch},
    log_store::LogReader,
    machine::Machine,
    node::Status,
    peers::Peers,
    ports::{self, NodeId, Room, StateMachine},
    types::TypeConfig,
};

type Config<M> = TypeConfig<<M as StateMachine>::Response>;

/// How old the published log positions may be. Changes of term, leader and membership are published at once.
const INTERVAL: Duration = Duration::from_millis(200);
/// A snapshot that was asked for and has not come (it failed, or takes long) is asked for again after this.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(30);

/// Log that is kept for members that catch up, beyond what is always kept. One that takes longer than it takes to write so
/// much needs another snapshot, and a disk must not fill for its sake.
const HELD_BYTES_MAX: u64 = 1 << 30;

/// When a snapshot is due, and what stays of the log.
pub(crate) struct SnapshotPolicy {
    /// Entries applied since the last one.
    pub(crate) entries: u64,
    /// Bytes appended since the last one.
    pub(crate) bytes: u64,
    /// Entries that stay in the log behind it.
    pub(crate) keep: u64,
}

/// What the monitor reads and tells.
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
    /// A leader that no majority has answered for so long, or that has not been heard of, leads nobody.
    pub(crate) silence_max: Duration,
}

impl<M: StateMachine> Monitor<M> {
    /// Runs until the member stops.
    pub(crate) async fn run(self) {
        let mut metrics = self.raft.metrics();
        let mut changes = self.raft.server_metrics();
        let mut snapshots = Snapshots::default();
        let mut purges = Purges::default();
        let mut watch = Watch::default();
        loop {
            let (status, running) = {
                let metrics = metrics.borrow_and_update();
                let mut status = status(&metrics, &self.status.borrow());
                status.leader = status.leader.filter(|leader| self.leads(*leader, &metrics));
                (status, metrics.running_state.clone())
            };
            if let Err(reason) = running {
                // The library says "stopped" also when one of its tasks has panicked.
                if !self.stopping.load(Ordering::Relaxed) {
                    self.fail(reason.to_string());
                }
                return;
            }
            let appended_bytes = self.log.appended_bytes();
            let due = snapshots.due(&self.policy, &status, appended_bytes, self.peers.disk.get(), Instant::now());
            let purge = purges.due(&self.policy, &status, self.needed_from(&status), appended_bytes);
            let lag = watch.look(&status, &self.peers, Instant::now().into_std());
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
            // The other metrics change with every entry; they are looked at now and then.
            if let Ok(Err(_)) = tokio::time::timeout(INTERVAL, changes.changed()).await {
                // The core has ended; its last words are in the metrics.
                tokio::time::sleep(INTERVAL).await;
            }
        }
    }

    /// The last entry that somebody has who will need the log behind it, if there is room to keep it.
    fn needed_from(&self, status: &Status) -> Option<u64> {
        let follows = |id| {
            let answered = self.peers.answered_at(id).is_some_and(|answered| answered.elapsed() < self.silence_max);
            answered && self.peers.error(id).is_none()
        };
        let followers = status.replication.iter().filter(|(id, _)| **id != status.id && follows(**id));
        // Whoever has less than the log needs a snapshot, which counts as soon as it is on its way.
        let served = followers.filter_map(|(_, matched)| matched.filter(|_| *matched >= status.purged));
        let needed = served.map(|matched| matched.index).chain(self.peers.transfers.needed_from());
        needed.min().filter(|_| self.peers.disk.get() == Room::Enough)
    }

    /// Whether the leader that consensus knows still is one, as far as can be seen from here: it remembers the last one,
    /// also over a restart.
    fn leads(&self, leader: NodeId, metrics: &RaftMetrics<Config<M>>) -> bool {
        if leader != metrics.id {
            return self.peers.led_at(leader).is_some_and(|heard| heard.elapsed() < self.silence_max);
        }
        let is_alone = metrics.membership_config.voter_ids().all(|id| id == leader);
        // Right after its election there is no answer yet.
        is_alone || metrics.last_quorum_acked.is_none_or(|answered| answered.elapsed() < self.silence_max)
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

/// Converts the library's metrics; what has not changed is shared with the status before.
fn status<R: crate::types::Response>(metrics: &RaftMetrics<TypeConfig<R>>, before: &Status) -> Status {
    let log_id = |id: crate::types::LogId| ports::LogId::from(id);
    let stored = &metrics.membership_config;
    let membership = match before.membership.log_id == stored.log_id().map(log_id) {
        true => before.membership.clone(),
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

/// One more than the index.
fn next(id: Option<ports::LogId>) -> u64 {
    id.map_or(0, |id| id.index + 1)
}

/// What the policy has to remember.
#[derive(Default)]
struct Snapshots {
    last: Option<ports::LogId>,
    bytes_at_last: u64,
    asked: Option<Instant>,
    made: Option<Instant>,
}

impl Snapshots {
    fn due(&mut self, policy: &SnapshotPolicy, status: &Status, appended_bytes: u64, room: Room, now: Instant) -> bool {
        if status.snapshot != self.last {
            self.last = status.snapshot;
            self.bytes_at_last = appended_bytes;
            (self.asked, self.made) = (None, Some(now));
        }
        let entries = next(status.applied).saturating_sub(next(status.snapshot));
        // An old snapshot holds files that have been compacted away since: on a full disk a new one makes room.
        let old = self.made.is_none_or(|made| now.duration_since(made) >= SNAPSHOT_RETRY);
        let enough = appended_bytes - self.bytes_at_last >= policy.bytes || (room != Room::Enough && old);
        // Nobody could go on behind it: a crash has come between a state that was installed and a snapshot of it.
        let useless = status.purged > status.snapshot;
        let wanted = entries >= policy.entries || useless || (entries > 0 && enough);
        let waiting = self.asked.is_some_and(|asked| now.duration_since(asked) < SNAPSHOT_RETRY);
        let due = wanted && !waiting;
        if due {
            self.asked = Some(now);
        }
        due
    }
}

/// Decides how much of the log goes. Whatever a snapshot covers could; what stays saves members that were away for a
/// moment a snapshot, and lets those that catch up, with a snapshot or without, go on.
#[derive(Default)]
struct Purges {
    /// What the library was last told.
    asked: Option<u64>,
    /// The first entry that is held for somebody, and the bytes that were appended when that began.
    held: Option<(u64, u64)>,
}

impl Purges {
    /// The index up to which the log should go now, if that is news.
    fn due(
        &mut self,
        policy: &SnapshotPolicy,
        status: &Status,
        needed_from: Option<u64>,
        appended_bytes: u64,
    ) -> Option<u64> {
        let end = next(status.snapshot).saturating_sub(policy.keep);
        let since = self.held.map_or(appended_bytes, |(_, since)| since);
        self.held = needed_from.map(|index| (index + 1, since)).filter(|(first, _)| *first < end);
        let end = match self.held {
            Some((first, since)) if appended_bytes - since < HELD_BYTES_MAX => first,
            _ => end,
        };
        let upto = end.checked_sub(1)?;
        let news = end > next(status.purged) && self.asked.is_none_or(|asked| asked < upto);
        news.then(|| {
            self.asked = Some(upto);
            upto
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_due_by_entries_or_bytes_and_asked_for_once() {
        let policy = SnapshotPolicy { entries: 100, bytes: 1000, keep: 0 };
        let at = |applied: u64, snapshot: Option<u64>| {
            let id = |index| ports::LogId { term: 1, node_id: 1, index };
            Status { applied: Some(id(applied)), snapshot: snapshot.map(id), ..Status::default() }
        };
        let start = Instant::now();
        let mut snapshots = Snapshots::default();
        assert!(!snapshots.due(&policy, &at(50, None), 999, Room::Enough, start));
        assert!(snapshots.due(&policy, &at(50, None), 1000, Room::Enough, start));
        assert!(!snapshots.due(&policy, &at(60, None), 1100, Room::Enough, start));
        assert!(snapshots.due(&policy, &at(60, None), 1100, Room::Enough, start + SNAPSHOT_RETRY));
        assert!(!snapshots.due(&policy, &at(60, Some(60)), 1200, Room::Enough, start + SNAPSHOT_RETRY));
        assert!(
            !snapshots.due(&policy, &at(60, Some(60)), 9999, Room::Enough, start + SNAPSHOT_RETRY),
            "nothing new to keep"
        );
        assert!(!snapshots.due(&policy, &at(159, Some(60)), 2199, Room::Enough, start + SNAPSHOT_RETRY));
        assert!(snapshots.due(&policy, &at(160, Some(60)), 2199, Room::Enough, start + SNAPSHOT_RETRY));
    }

    #[test]
    fn a_snapshot_from_before_the_log_is_replaced() {
        let policy = SnapshotPolicy { entries: 100, bytes: 1000, keep: 0 };
        let id = |index| Some(ports::LogId { term: 1, node_id: 1, index });
        let status = |snapshot| Status { applied: id(70), purged: id(70), snapshot: id(snapshot), ..Status::default() };
        assert!(Snapshots::default().due(&policy, &status(60), 0, Room::Enough, Instant::now()));
        assert!(!Snapshots::default().due(&policy, &status(70), 0, Room::Enough, Instant::now()));
    }

    #[test]
    fn a_full_disk_gets_a_new_snapshot_for_any_entry() {
        let policy = SnapshotPolicy { entries: 100, bytes: 1000, keep: 0 };
        let id = |index| Some(ports::LogId { term: 1, node_id: 1, index });
        let status = |applied| Status { applied: id(applied), snapshot: id(10), ..Status::default() };
        let (mut snapshots, start) = (Snapshots::default(), Instant::now());
        let later = start + SNAPSHOT_RETRY;
        assert!(!snapshots.due(&policy, &status(11), 0, Room::Enough, start));
        assert!(!snapshots.due(&policy, &status(11), 0, Room::Short, start), "the last one is new");
        assert!(!snapshots.due(&policy, &status(10), 0, Room::Short, later), "nothing has changed");
        assert!(snapshots.due(&policy, &status(11), 0, Room::Short, later));
    }

    #[test]
    fn the_log_is_purged_behind_a_snapshot_but_for_those_who_need_it() {
        let policy = SnapshotPolicy { entries: 100, bytes: 1000, keep: 20 };
        let id = |index| Some(ports::LogId { term: 1, node_id: 1, index });
        let status = |snapshot, purged| Status { snapshot, purged, ..Status::default() };
        let mut purges = Purges::default();
        assert_eq!(purges.due(&policy, &status(None, None), None, 0), None);
        assert_eq!(purges.due(&policy, &status(id(10), None), None, 0), None);
        assert_eq!(purges.due(&policy, &status(id(99), None), None, 0), Some(79));
        assert_eq!(purges.due(&policy, &status(id(99), None), None, 0), None, "asked for once");
        assert_eq!(purges.due(&policy, &status(id(99), id(79)), None, 0), None);
        // Somebody is being sent the snapshot up to 99, while others are made.
        assert_eq!(purges.due(&policy, &status(id(199), id(79)), Some(99), 5), Some(99));
        assert_eq!(purges.due(&policy, &status(id(299), id(99)), Some(99), 6), None);
        assert_eq!(
            purges.due(&policy, &status(id(299), id(99)), Some(99), 5 + HELD_BYTES_MAX),
            Some(279),
            "not for ever"
        );
        assert_eq!(purges.due(&policy, &status(id(399), id(279)), None, 6), Some(379));
        // A follower that is not far behind holds nothing back, and its time begins when it does.
        assert_eq!(purges.due(&policy, &status(id(499), id(379)), Some(490), 7), Some(479));
        assert_eq!(purges.due(&policy, &status(id(599), id(479)), Some(490), 8 + HELD_BYTES_MAX), Some(490));
    }
}
