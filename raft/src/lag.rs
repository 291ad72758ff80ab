//! Who is behind, and who stays behind. A member that does not come closer to the leader is no member when it is needed:
//! it says so itself, and the leader says it of the others.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::{
    node::Status,
    peers::Peers,
    ports::{NodeId, Room},
    transfer::{Direction, Transfer},
};

/// A member that is behind and has not moved for this long stands still. Longer than an election with its retries.
const STILL_AFTER: Duration = Duration::from_secs(10);
/// Snapshots that may fail one after another before a member is said to stand still: networks break, disks do not fill
/// and empty by themselves.
const FAILURES_TOLERATED: u32 = 2;

/// How far members are behind what is committed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lag {
    /// Entries that are committed and not applied on this member.
    pub entries: u64,
    /// Why this member does not catch up; `None` while it does, or has.
    pub error: Option<String>,
    /// On the leader, the other members.
    pub followers: Vec<Follower>,
}

/// Another member, as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Follower {
    /// Its id.
    pub id: NodeId,
    /// Its name.
    pub name: String,
    /// Entries of the leader's log that it does not have on its disk.
    pub entries: u64,
    /// Why it does not follow; `None` while it does.
    pub error: Option<String>,
}

/// Remembers who moved when.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    own: Movement,
    followers: BTreeMap<NodeId, Movement>,
}

#[derive(Debug, Default)]
struct Movement {
    /// Entries and bytes of a snapshot that have arrived.
    at: (u64, u64),
    /// When that last changed, or there was nothing that could have arrived.
    moved: Option<Instant>,
    /// When this was looked at first.
    seen: Option<Instant>,
    /// Whether it was logged that it stands still.
    told: bool,
}

impl Movement {
    /// How long nothing has arrived of the entries that are missing.
    fn still(&mut self, at: (u64, u64), missing: u64, now: Instant) -> Duration {
        if self.at != at || missing == 0 {
            (self.at, self.moved) = (at, Some(now));
        }
        now.saturating_duration_since(*self.moved.get_or_insert(now))
    }
}

/// One more than an index.
fn below(index: Option<u64>) -> u64 {
    index.map_or(0, |index| index + 1)
}

impl Watch {
    /// How things are now. What has changed for the worse, or for the better again, is logged.
    pub(crate) fn look(&mut self, status: &Status, peers: &Peers, now: Instant) -> Lag {
        let transfers = peers.transfers.list();
        let leads = status.leader == Some(status.id);
        let applied = below(status.applied.map(|id| id.index));
        let committed = peers.committed_below().max(below(status.committed.map(|id| id.index)));
        let entries = committed.saturating_sub(applied);

        let receiving = transfers.iter().find(|transfer| transfer.direction == Direction::Receiving);
        let still = self.own.still((applied, receiving.map_or(0, |transfer| transfer.bytes_done)), entries, now);
        // Without a leader nobody catches up, and that is another story.
        let stands = entries > 0 && status.leader.is_some() && stands_still(still, receiving);
        let error = stands.then(|| own_reason(receiving, peers));
        match (&error, self.own.told) {
            (Some(error), false) => tracing::error!(behind = entries, "this member cannot catch up: {error}"),
            (None, true) => tracing::info!(behind = entries, "this member catches up again"),
            _ => {}
        }
        self.own.told = error.is_some();

        let others = status.membership.membership.members.iter().filter(|(id, _)| leads && **id != status.id);
        let followers: Vec<Follower> = others
            .map(|(id, member)| {
                let matched = below(status.replication.get(id).copied().flatten().map(|id| id.index));
                let sending = transfers.iter().find(|t| t.direction == Direction::Sending && t.peer == *id);
                let entries = below(status.last_log_index).saturating_sub(matched);
                let movement = self.followers.entry(*id).or_default();
                let error = movement.error((matched, entries), sending, peers, *id, now);
                movement.tell(&member.name, error.as_deref());
                Follower { id: *id, name: member.name.clone(), entries, error }
            })
            .collect();
        self.followers.retain(|id, _| followers.iter().any(|follower| follower.id == *id));
        Lag { entries, error, followers }
    }
}

impl Movement {
    /// Why a follower that has the log below `matched` and lacks `entries` does not follow.
    fn error(
        &mut self,
        (matched, entries): (u64, u64),
        sending: Option<&Transfer>,
        peers: &Peers,
        id: NodeId,
        now: Instant,
    ) -> Option<String> {
        let still = self.still((matched, sending.map_or(0, |transfer| transfer.bytes_done)), entries, now);
        // What it has answered to an earlier leadership says nothing.
        let seen = *self.seen.get_or_insert(now);
        let heard = peers.answered_at(id).map_or(seen, |answered| answered.max(seen));
        let because =
            |what: &str, why: Option<String>| Some(why.map_or(what.to_owned(), |why| format!("{what}: {why}")));
        if now.saturating_duration_since(heard) > STILL_AFTER {
            return because("it does not answer", peers.error(id));
        }
        if entries > 0 && stands_still(still, sending) {
            let why = sending.and_then(|transfer| transfer.error.clone()).or_else(|| peers.error(id));
            return because("it takes nothing", why);
        }
        None
    }

    fn tell(&mut self, name: &str, error: Option<&str>) {
        match (error, self.told) {
            (Some(error), false) => tracing::warn!("{name} does not follow: {error}"),
            (None, true) => tracing::info!("{name} follows again"),
            _ => {}
        }
        self.told = error.is_some();
    }
}

fn stands_still(still: Duration, transfer: Option<&Transfer>) -> bool {
    still > STILL_AFTER || transfer.is_some_and(|transfer| transfer.failures > FAILURES_TOLERATED)
}

/// Why this member stands still.
fn own_reason(receiving: Option<&Transfer>, peers: &Peers) -> String {
    if let Some(error) = receiving.and_then(|transfer| transfer.error.clone()) {
        return format!("the snapshot that it needs does not arrive: {error}");
    }
    match peers.disk.get() {
        Room::Enough => "the leader sends nothing that fits behind what is here".to_owned(),
        Room::Short | Room::None => "its disk is full".to_owned(),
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

    fn status(own: NodeId, last: u64, applied: u64, matched: u64) -> Status {
        let member = |name: &str| Member { name: name.into(), ..Member::default() };
        let members = [(1, member("a")), (2, member("b"))].into();
        let membership = Membership { voters: vec![[1, 2].into()], members };
        Status {
            id: own,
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
    fn a_member_that_stands_still_behind_the_leader_says_so() {
        let (mut watch, peers, start) = (Watch::default(), Peers::default(), Instant::now());
        let later = |seconds| start + Duration::from_secs(seconds);
        peers.committed(100);
        assert_eq!(watch.look(&status(2, 90, 90, 0), &peers, start).entries, 10);
        assert_eq!(watch.look(&status(2, 95, 95, 0), &peers, later(8)).error, None);
        assert_eq!(watch.look(&status(2, 95, 95, 0), &peers, later(17)).error, None, "it moved 9 s ago");
        let stuck = watch.look(&status(2, 95, 95, 0), &peers, later(30));
        assert!(stuck.error.unwrap().contains("sends nothing"));
        assert_eq!(watch.look(&status(2, 100, 100, 0), &peers, later(60)), Lag::default());
        assert_eq!(watch.look(&status(2, 100, 100, 0), &peers, later(89)), Lag::default());
        peers.committed(101);
        let lag = watch.look(&status(2, 100, 100, 0), &peers, later(90));
        assert_eq!((lag.entries, lag.error), (1, None), "nothing was missing for long");
    }

    #[test]
    fn snapshots_that_fail_again_and_again_are_told_at_once() {
        let (mut watch, peers, now) = (Watch::default(), Peers::default(), Instant::now());
        peers.committed(100);
        for attempt in 0..4 {
            let lag = watch.look(&status(2, 9, 9, 0), &peers, now);
            assert_eq!(lag.error.is_some(), attempt > FAILURES_TOLERATED, "{attempt}: {lag:?}");
            let attempt = peers.transfers.attempt((Direction::Receiving, 1, "a"), 100, 10);
            attempt.start();
            attempt.fail("the disk is full");
        }
        assert!(watch.look(&status(2, 9, 9, 0), &peers, now).error.unwrap().ends_with("the disk is full"));
    }

    #[test]
    fn the_leader_knows_who_does_not_follow_and_why() {
        let (mut watch, peers, start) = (Watch::default(), Peers::default(), Instant::now());
        let later = |seconds| start + Duration::from_secs(seconds);
        let mut look = |last, matched, at| watch.look(&status(1, last, last, matched), &peers, at).followers.remove(0);
        peers.answered(2, false, start);
        peers.clear_error(2);
        assert_eq!(look(10, 10, start), Follower { id: 2, name: "b".into(), entries: 0, error: None });
        assert_eq!(look(20, 10, later(5)).error, None);
        peers.failed(2, "connection refused");
        assert_eq!(look(20, 10, later(20)).error.unwrap(), "it does not answer: connection refused");
        peers.answered(2, false, later(40));
        peers.clear_error(2);
        assert_eq!(look(20, 20, later(41)).error, None);
        assert_eq!(look(21, 20, later(49)).error, None, "nothing was missing for long");
        peers.answered(2, false, later(59));
        assert_eq!(look(21, 20, later(60)).error.unwrap(), "it takes nothing");
    }
}
