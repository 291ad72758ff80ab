//! What a member observes outside the log, about its peers and itself: errors, disk pressure, the commit index, the
//! leader's streams and snapshot transfers. It stays readable while the Raft core is blocked.

pub(crate) mod announcements;
mod apply_backlog;
pub(crate) mod byte_counters;
pub(crate) mod commit_guard;
pub(crate) mod elections;
pub(crate) mod latency;
pub(crate) mod leader_link;
mod log_writes;
mod removals;
mod saved_vote;
pub(crate) mod subscribers;
pub(crate) mod transfer;

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use self::{
    announcements::Announcements, apply_backlog::ApplyBacklog, commit_guard::CommitGuard, elections::Elections,
    latency::LatencyRecorder, leader_link::LeaderLink, log_writes::LogWrites, removals::Removals,
    saved_vote::SavedVote, subscribers::Subscribers, transfer::Transfers,
};
use crate::{
    damage::Damage,
    ports::{DiskSpace, DiskStatus, LogId, NodeId},
};

/// The search for a follower's last matching entry moves back with each conflict, but never below what the follower has
/// acknowledged. So many repetitions of one conflict therefore mean that it has lost such entries.
const REVERTED_AFTER_REPEATS: u32 = 2;

/// Written by the transport, the log and the state machine, and read by the monitor and the node. Each method that
/// takes an id concerns that peer.
#[derive(Debug, Default)]
pub(crate) struct Observed {
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) announcements: Arc<Announcements>,
    /// Free space on the local disk.
    pub(crate) disk: Arc<DiskStatus>,
    pub(crate) log_writes: Arc<LogWrites>,
    pub(crate) apply_backlog: ApplyBacklog,
    pub(crate) applies: LatencyRecorder,
    pub(crate) leader: LeaderLink,
    pub(crate) elections: Elections,
    pub(crate) saved_vote: SavedVote,
    pub(crate) commit_guard: CommitGuard,
    pub(crate) removals: Removals,
    pub(crate) subscribers: Subscribers,
    pub(crate) damage: Damage,
    /// The highest commit index known, plus one. It is raised before this member applies or announces that index.
    committed_below: AtomicU64,
    states: Mutex<HashMap<NodeId, PeerState>>,
}

#[derive(Debug, Default)]
struct PeerState {
    /// Why the last append failed.
    error: Option<String>,
    /// The conflict with which the last append was rejected.
    conflict: Option<LogId>,
    /// How often that conflict was repeated.
    conflict_repeats: u32,
    short_of_disk: bool,
    responded_at: Option<Instant>,
    /// When the peer last reported that an append is still arriving.
    receiving_at: Option<Instant>,
    leader_contact: Option<Instant>,
    reads: Arc<Notify>,
}

impl Observed {
    pub(crate) fn new(disk: DiskStatus) -> Self {
        Self { disk: Arc::new(disk), ..Self::default() }
    }

    pub(crate) fn record_commit(&self, index: u64) {
        self.committed_below.fetch_max(index + 1, Ordering::Relaxed);
    }

    pub(crate) fn committed_below(&self) -> u64 {
        self.committed_below.load(Ordering::Relaxed)
    }

    /// Returns the signal with which the peer's append stream is told to send the committed entries at once, because a
    /// read on the peer waits for them.
    pub(crate) fn reads(&self, id: NodeId) -> Arc<Notify> {
        self.states.lock().entry(id).or_default().reads.clone()
    }

    /// Records the removed members after a change of membership.
    pub(crate) fn record_removals(&self, removed: &[NodeId]) {
        // Only the members that an earlier change has removed are forgotten. The one that this change removes may be a
        // leader that is still handing over.
        for id in removed.iter().filter(|id| self.removals.contains(**id)) {
            self.states.lock().remove(id);
            self.announcements.withdraw(*id);
        }
        self.removals.set(removed);
    }

    /// Records a failure to replicate to the peer.
    pub(crate) fn record_failure(&self, id: NodeId, reason: &str) {
        self.states.lock().entry(id).or_default().error = Some(reason.to_owned());
    }

    /// Records a response to an append or heartbeat.
    pub(crate) fn record_response(&self, id: NodeId, short_of_disk: bool, now: Instant) {
        let mut states = self.states.lock();
        let peer = states.entry(id).or_default();
        peer.short_of_disk = short_of_disk;
        peer.responded_at = Some(now);
    }

    pub(crate) fn record_receiving(&self, id: NodeId, now: Instant) {
        self.states.lock().entry(id).or_default().receiving_at = Some(now);
    }

    /// Returns when the peer last reported that an append is still arriving.
    pub(crate) fn last_receiving_at(&self, id: NodeId) -> Option<Instant> {
        self.states.lock().get(&id).and_then(|peer| peer.receiving_at)
    }

    /// Records a response on the peer's replication stream, which clears its error.
    pub(crate) fn record_append(&self, id: NodeId, conflict: Option<LogId>) {
        let mut states = self.states.lock();
        let peer = states.entry(id).or_default();
        let is_repeated = conflict.is_some() && conflict == peer.conflict;
        peer.conflict_repeats = if is_repeated { peer.conflict_repeats.saturating_add(1) } else { 0 };
        peer.conflict = conflict;
        peer.error = None;
    }

    /// Returns whether the peer's log lacks entries that it has acknowledged.
    pub(crate) fn has_reverted(&self, id: NodeId) -> bool {
        let states = self.states.lock();
        states
            .get(&id)
            .is_some_and(|peer| peer.conflict_repeats >= REVERTED_AFTER_REPEATS)
    }

    /// Like [`Observed::has_reverted`], with proof: the peer lacks an entry below the index that it has acknowledged.
    pub(crate) fn lacks_entry_below(&self, id: NodeId, acknowledged_below: u64) -> bool {
        let conflict = self.states.lock().get(&id).and_then(|peer| peer.conflict);
        self.has_reverted(id) && conflict.is_some_and(|conflict| conflict.index < acknowledged_below)
    }

    /// Records an append received from the peer as leader.
    pub(crate) fn record_leader_contact(&self, id: NodeId, now: Instant) {
        self.states.lock().entry(id).or_default().leader_contact = Some(now);
    }

    /// Returns when the peer last sent an append as leader.
    pub(crate) fn last_leader_contact(&self, id: NodeId) -> Option<Instant> {
        self.states.lock().get(&id).and_then(|peer| peer.leader_contact)
    }

    pub(crate) fn error(&self, id: NodeId) -> Option<String> {
        self.states.lock().get(&id).and_then(|peer| peer.error.clone())
    }

    /// Returns when the peer last responded to an append or heartbeat.
    pub(crate) fn last_response_at(&self, id: NodeId) -> Option<Instant> {
        self.states.lock().get(&id).and_then(|peer| peer.responded_at)
    }

    /// Returns the follower that can take over soonest, given the last entry of each: reachable, then most up to date.
    pub(crate) fn best_successor(&self, followers: impl Iterator<Item = (NodeId, Option<LogId>)>) -> Option<NodeId> {
        let best = followers.max_by_key(|(id, last)| {
            let is_reachable = self.error(*id).is_none() && !self.has_reverted(*id);
            (is_reachable, *last, self.last_response_at(*id))
        });
        best.map(|(id, _)| id)
    }

    /// Returns whether member `id` is low on disk space. `local_id` is this member's id.
    pub(crate) fn is_short_of_disk(&self, id: NodeId, local_id: NodeId) -> bool {
        if id == local_id {
            self.disk.get() != DiskSpace::Sufficient
        } else {
            self.states.lock().get(&id).is_some_and(|peer| peer.short_of_disk)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_member_is_forgotten_at_the_next_change_of_membership() {
        let observed = Observed::default();
        observed.record_failure(1, "down");
        observed.record_removals(&[1]);
        assert!(observed.error(1).is_some());

        observed.record_removals(&[1, 2]);
        assert_eq!(observed.error(1), None);
    }
}
