//! Peer state observed outside the log: errors, disk pressure, the commit index, and snapshot transfers.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{
    announcements::Announcements,
    disk_stall::LogWrites,
    leader_link::LeaderLink,
    ports::{DiskSpace, DiskStatus, LogId, NodeId},
    saved_vote::SavedVote,
    transfer::Transfers,
};

/// Written by the transport, and read by the monitor and the node.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) announcements: Arc<Announcements>,
    /// Free space on the local disk.
    pub(crate) disk: Arc<DiskStatus>,
    pub(crate) log_writes: Arc<LogWrites>,
    pub(crate) leader: LeaderLink,
    pub(crate) saved_vote: SavedVote,
    /// The highest commit index known, plus one. It is raised before this member applies or announces that index.
    committed_below: AtomicU64,
    states: Mutex<HashMap<NodeId, PeerState>>,
}

#[derive(Debug, Default)]
struct PeerState {
    /// Why the last append failed.
    error: Option<String>,
    short_of_disk: bool,
    responded_at: Option<Instant>,
    leader_contact: Option<Instant>,
    reads: Arc<Notify>,
}

impl Peers {
    pub(crate) fn new(disk: DiskStatus) -> Self {
        Self { disk: Arc::new(disk), ..Self::default() }
    }

    pub(crate) fn record_commit(&self, index: u64) {
        self.committed_below.fetch_max(index + 1, Ordering::Relaxed);
    }

    pub(crate) fn committed_below(&self) -> u64 {
        self.committed_below.load(Ordering::Relaxed)
    }

    /// Returns the signal that a read on the peer waits for the entries that are committed.
    pub(crate) fn reads(&self, id: NodeId) -> Arc<Notify> {
        self.states.lock().entry(id).or_default().reads.clone()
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

    /// Clears the peer's error after a successful append on its replication stream.
    pub(crate) fn clear_error(&self, id: NodeId) {
        self.states.lock().entry(id).or_default().error = None;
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
        let best = followers.max_by_key(|(id, last)| (self.error(*id).is_none(), *last, self.last_response_at(*id)));
        best.map(|(id, _)| id)
    }

    /// Returns whether member `id` is low on disk space. `local_id` is this member's id.
    pub(crate) fn is_short_of_disk(&self, id: NodeId, local_id: NodeId) -> bool {
        match id == local_id {
            true => self.disk.get() != DiskSpace::Sufficient,
            false => self.states.lock().get(&id).is_some_and(|peer| peer.short_of_disk),
        }
    }
}
