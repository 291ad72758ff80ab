//! Tracks replication lag and detects stalled members. A stalled member adds no fault tolerance, so each member reports
//! its own stall and the leader reports those of its followers.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use crate::{
    observed::{
        Observed,
        transfer::{Direction, Transfer},
    },
    ports::{DiskSpace, NodeId},
    status::Status,
};

/// A lagging member without progress for this long is stalled. Longer than an election with retries.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Consecutive snapshot failures tolerated before a member counts as stalled. Network errors are transient, whereas
/// repeated failures indicate a persistent cause such as a full disk.
const FAILURES_TOLERATED: u32 = 2;

const REVERTED: &str = "it lacks entries that it has acknowledged, so its data directory was rolled back; replace it";
const NOT_APPLIED: &str =
    "its state machine does not apply the entries that it has; check its disk, and then restart it";
/// A follower cannot tell a rollback from a lack of CPU time or a bad link, so it gives no advice of its own.
const NOT_RECEIVED: &str = "the leader's entries do not reach its log; the leader's status has the cause";

/// Replication lag relative to the commit index.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lag {
    /// Entries that are committed and not applied on this member.
    pub entries: u64,
    /// Why this member is stalled, or `None` if it is catching up or up to date.
    pub error: Option<String>,
    /// On the leader, the other members.
    pub followers: Vec<Follower>,
}

/// The leader's view of another member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Follower {
    /// The member id.
    pub id: NodeId,
    /// The member name.
    pub name: String,
    /// Entries of the leader's log that the follower has not persisted.
    pub entries: u64,
    /// Why replication is stalled, or `None` if it is healthy.
    pub error: Option<String>,
}

/// Records when each member last made progress.
#[derive(Debug, Default)]
pub(crate) struct LagTracker {
    local: MemberProgress,
    followers: BTreeMap<NodeId, MemberProgress>,
}

/// What a member has received so far. A change of either number is progress.
#[derive(Debug, Default, PartialEq, Eq)]
struct Received {
    entries: u64,
    snapshot_bytes: u64,
}

impl Received {
    fn new(entries: u64, transfer: Option<&Transfer>) -> Self {
        Self {
            entries,
            snapshot_bytes: transfer.map_or(0, |transfer| transfer.bytes_done),
        }
    }
}

#[derive(Debug, Default)]
struct MemberProgress {
    received: Received,
    /// When `received` last changed or no entries were missing.
    progressed_at: Option<Instant>,
    /// When this member was first observed.
    first_seen: Option<Instant>,
    /// Whether the stall has been logged.
    stall_logged: bool,
}

impl MemberProgress {
    /// Returns how long the member has been missing entries without progress.
    fn idle_time(&mut self, received: Received, missing: u64, now: Instant) -> Duration {
        if self.received != received || missing == 0 {
            self.received = received;
            self.progressed_at = Some(now);
        }
        now.saturating_duration_since(*self.progressed_at.get_or_insert(now))
    }
}

/// Returns `index + 1`, or 0 for `None`.
fn next_index(index: Option<u64>) -> u64 {
    index.map_or(0, |index| index + 1)
}

impl LagTracker {
    /// Computes the current lag, and logs stalls and recoveries.
    pub(crate) fn update(&mut self, status: &Status, observed: &Observed, now: Instant) -> Lag {
        let transfers = observed.transfers.list();
        let applied = next_index(status.applied.map(|id| id.index));
        let committed = observed.committed_below().max(next_index(status.committed.map(|id| id.index)));
        let entries = committed.saturating_sub(applied);

        let receiving = transfers.iter().find(|transfer| transfer.direction == Direction::Receiving);
        let idle = self.local.idle_time(Received::new(applied, receiving), entries, now);

        // No member can catch up without a leader, which is reported separately.
        let stalled = entries > 0 && status.leader.is_some() && is_stalled(idle, receiving);
        let error = stalled.then(|| local_stall_reason(status, receiving, observed));
        match (&error, self.local.stall_logged) {
            (Some(error), false) => tracing::error!(behind = entries, "this member cannot catch up: {error}"),
            (None, true) => tracing::info!(behind = entries, "this member is catching up again"),
            _ => {}
        }
        self.local.stall_logged = error.is_some();

        let is_leader = status.leader == Some(status.id);
        let followers = if is_leader {
            self.update_followers(status, &transfers, observed, now)
        } else {
            Vec::new()
        };
        self.followers
            .retain(|id, _| followers.iter().any(|follower| follower.id == *id));
        Lag { entries, error, followers }
    }

    /// Computes the leader's view of each other member.
    fn update_followers(
        &mut self,
        status: &Status,
        transfers: &[Transfer],
        observed: &Observed,
        now: Instant,
    ) -> Vec<Follower> {
        let mut followers = Vec::new();
        for (&id, member) in &status.membership.membership.members {
            if id == status.id {
                continue;
            }

            let matched = next_index(status.replication.get(&id).copied().flatten().map(|entry| entry.index));
            let entries = next_index(status.last_log_index).saturating_sub(matched);
            let sending = transfers.iter().find(|t| t.direction == Direction::Sending && t.peer == id);

            let progress = self.followers.entry(id).or_default();
            let error = progress.stall_reason(matched, entries, sending, observed, id, now);
            progress.log_transition(&member.name, error.as_deref());
            followers.push(Follower { id, name: member.name.clone(), entries, error });
        }
        followers
    }
}

impl MemberProgress {
    /// Returns why replication is stalled to a follower that has the log below `matched` and lacks `entries`.
    fn stall_reason(
        &mut self,
        matched: u64,
        entries: u64,
        sending: Option<&Transfer>,
        observed: &Observed,
        id: NodeId,
        now: Instant,
    ) -> Option<String> {
        let idle = self.idle_time(Received::new(matched, sending), entries, now);

        // A follower's silence counts only from when this member became its leader, because it was not asked before.
        let first_seen = *self.first_seen.get_or_insert(now);
        let last_contact = observed
            .last_response_at(id)
            .map_or(first_seen, |responded_at| responded_at.max(first_seen));

        let with_cause = |message: &str, reason: Option<String>| {
            Some(reason.map_or(message.to_owned(), |reason| format!("{message}: {reason}")))
        };
        if now.saturating_duration_since(last_contact) > STALL_TIMEOUT {
            return with_cause("peer is not responding", observed.error(id));
        }
        if entries > 0 && sending.is_none() && observed.lacks_entry_below(id, matched) {
            return with_cause("peer is not accepting entries", Some(REVERTED.to_owned()));
        }

        let is_receiving = observed
            .last_receiving_at(id)
            .is_some_and(|at| now.saturating_duration_since(at) < STALL_TIMEOUT);
        if entries > 0 && is_stalled(idle, sending) && !is_receiving {
            let reason = sending
                .and_then(|transfer| transfer.error.clone())
                .or_else(|| observed.error(id));
            return with_cause("peer is not accepting entries", reason);
        }
        None
    }

    fn log_transition(&mut self, name: &str, error: Option<&str>) {
        match (error, self.stall_logged) {
            (Some(error), false) => tracing::warn!("replication to {name} is stalled: {error}"),
            (None, true) => tracing::info!("replication to {name} has resumed"),
            _ => {}
        }
        self.stall_logged = error.is_some();
    }
}

fn is_stalled(idle: Duration, transfer: Option<&Transfer>) -> bool {
    idle > STALL_TIMEOUT || transfer.is_some_and(|transfer| transfer.failures > FAILURES_TOLERATED)
}

/// Returns why this member is stalled.
fn local_stall_reason(status: &Status, receiving: Option<&Transfer>, observed: &Observed) -> String {
    if let Some(error) = receiving.and_then(|transfer| transfer.error.clone()) {
        return format!("failed to receive the required snapshot: {error}");
    }

    if observed.disk.get() != DiskSpace::Sufficient {
        "its disk is full".to_owned()
    } else if observed.log_writes.is_stalled() {
        "its disk is stalled".to_owned()
    } else if status.committed > status.applied || status.leader == Some(status.id) {
        NOT_APPLIED.to_owned()
    } else {
        NOT_RECEIVED.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::ports::{LogId, Member, Membership, StoredMembership};

    fn id(index: u64) -> LogId {
        LogId { term: 1, node_id: 1, index }
    }

    fn status(local: NodeId, last: u64, applied: u64, matched: u64) -> Status {
        let member = |name: &str| Member { name: name.into(), ..Member::default() };
        let members = [(1, member("a")), (2, member("b"))].into();
        let membership = Membership { voters: vec![[1, 2].into()], members };
        Status {
            id: local,
            leader: Some(1),
            last_log_index: Some(last),
            committed: Some(id(applied)),
            applied: Some(id(applied)),
            membership: Arc::new(StoredMembership { log_id: None, membership }),
            replication: Arc::new([(2, Some(id(matched)))].into()),
            ..Status::default()
        }
    }

    #[test]
    fn stalled_member_reports_itself() {
        let mut tracker = LagTracker::default();
        let observed = Observed::default();
        let start = Instant::now();
        let later = |seconds| start + Duration::from_secs(seconds);
        observed.record_commit(100);
        assert_eq!(tracker.update(&status(2, 90, 90, 0), &observed, start).entries, 10);
        assert_eq!(tracker.update(&status(2, 95, 95, 0), &observed, later(8)).error, None);
        assert_eq!(
            tracker.update(&status(2, 95, 95, 0), &observed, later(17)).error,
            None,
            "the last progress was 9 s ago"
        );

        let stuck = tracker.update(&status(2, 95, 95, 0), &observed, later(30));
        assert_eq!(stuck.error.unwrap(), NOT_RECEIVED);
        assert_eq!(tracker.update(&status(2, 100, 100, 0), &observed, later(60)), Lag::default());
        assert_eq!(tracker.update(&status(2, 100, 100, 0), &observed, later(89)), Lag::default());
        observed.record_commit(101);
        let lag = tracker.update(&status(2, 100, 100, 0), &observed, later(90));
        assert_eq!((lag.entries, lag.error), (1, None), "nothing was missing for long");
    }

    #[test]
    fn member_that_has_the_entries_is_not_advised_to_be_replaced() {
        for local in [1, 2] {
            let mut tracker = LagTracker::default();
            let observed = Observed::default();
            let start = Instant::now();
            let status = Status { committed: Some(id(100)), ..status(local, 100, 90, 100) };
            tracker.update(&status, &observed, start);
            assert_eq!(tracker.update(&status, &observed, start + 2 * STALL_TIMEOUT).error.unwrap(), NOT_APPLIED);
        }
    }

    #[test]
    fn replacement_is_advised_only_for_the_loss_of_an_acknowledged_entry() {
        for (conflict, is_advised) in [(50, true), (51, false)] {
            let observed = Observed::default();
            (0..3).for_each(|_| observed.record_append(2, Some(id(conflict))));
            let lag = LagTracker::default().update(&status(1, 100, 50, 50), &observed, Instant::now());
            assert_eq!(lag.followers[0].error.is_some(), is_advised, "{lag:?}");
        }
    }

    #[test]
    fn repeated_snapshot_failures_are_reported_immediately() {
        let mut tracker = LagTracker::default();
        let observed = Observed::default();
        let now = Instant::now();
        observed.record_commit(100);

        for attempt in 0..4 {
            let lag = tracker.update(&status(2, 9, 9, 0), &observed, now);
            assert_eq!(lag.error.is_some(), attempt > FAILURES_TOLERATED, "{attempt}: {lag:?}");
            let attempt = observed.transfers.attempt((Direction::Receiving, 1, "a"), 100, 10);
            attempt.start();
            attempt.fail("the disk is full");
        }

        assert!(
            tracker
                .update(&status(2, 9, 9, 0), &observed, now)
                .error
                .unwrap()
                .ends_with("the disk is full")
        );
    }

    #[test]
    fn leader_reports_stalled_followers_with_reason() {
        let mut tracker = LagTracker::default();
        let observed = Observed::default();
        let start = Instant::now();
        let later = |seconds| start + Duration::from_secs(seconds);
        let mut update = |last, matched, at| {
            tracker
                .update(&status(1, last, last, matched), &observed, at)
                .followers
                .remove(0)
        };
        observed.record_response(2, false, start);
        observed.record_append(2, None);
        assert_eq!(update(10, 10, start), Follower { id: 2, name: "b".into(), entries: 0, error: None });
        assert_eq!(update(20, 10, later(5)).error, None);

        observed.record_failure(2, "connection refused");
        assert_eq!(update(20, 10, later(20)).error.unwrap(), "peer is not responding: connection refused");

        observed.record_response(2, false, later(40));
        observed.record_append(2, None);
        assert_eq!(update(20, 20, later(41)).error, None);
        assert_eq!(update(21, 20, later(49)).error, None, "nothing was missing for long");
        observed.record_response(2, false, later(59));
        assert_eq!(update(21, 20, later(60)).error.unwrap(), "peer is not accepting entries");
    }
}
