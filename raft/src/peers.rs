//! What a member learns of the others beside the log: why one does not answer, whose disk is short, how far the leader
//! is, and the snapshots on their way.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use parking_lot::Mutex;

use crate::{
    ports::{DiskRoom, NodeId, Room},
    transfer::Transfers,
};

/// Shared by the network, which learns it, and by whoever reports or decides.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    pub(crate) transfers: Arc<Transfers>,
    /// The room on this member's own disk.
    pub(crate) disk: Arc<DiskRoom>,
    /// One more than the index of the last entry that a leader has called committed.
    committed_below: AtomicU64,
    known: Mutex<HashMap<NodeId, Peer>>,
}

#[derive(Debug, Default)]
struct Peer {
    /// Why it did not take the last entries that were sent.
    error: Option<String>,
    short_of_disk: bool,
    answered: Option<Instant>,
    led: Option<Instant>,
}

impl Peers {
    pub(crate) fn new(disk: DiskRoom) -> Self {
        Self { disk: Arc::new(disk), ..Self::default() }
    }

    /// A leader says that entries up to `index` are committed.
    pub(crate) fn committed(&self, index: u64) {
        self.committed_below.fetch_max(index + 1, Ordering::Relaxed);
    }

    pub(crate) fn committed_below(&self) -> u64 {
        self.committed_below.load(Ordering::Relaxed)
    }

    /// Entries did not reach the peer.
    pub(crate) fn failed(&self, id: NodeId, reason: &str) {
        self.known.lock().entry(id).or_default().error = Some(reason.to_owned());
    }

    /// The peer has answered an append or a heartbeat.
    pub(crate) fn answered(&self, id: NodeId, short_of_disk: bool, now: Instant) {
        let mut known = self.known.lock();
        let peer = known.entry(id).or_default();
        peer.short_of_disk = short_of_disk;
        peer.answered = Some(now);
    }

    /// The peer has answered an append that may carry entries: replication works again.
    pub(crate) fn clear_error(&self, id: NodeId) {
        self.known.lock().entry(id).or_default().error = None;
    }

    /// An append has come from the peer, as the leader.
    pub(crate) fn led_by(&self, id: NodeId, now: Instant) {
        self.known.lock().entry(id).or_default().led = Some(now);
    }

    /// When that was the last time.
    pub(crate) fn led_at(&self, id: NodeId) -> Option<Instant> {
        self.known.lock().get(&id).and_then(|peer| peer.led)
    }

    pub(crate) fn error(&self, id: NodeId) -> Option<String> {
        self.known.lock().get(&id).and_then(|peer| peer.error.clone())
    }

    /// When the peer last answered to an append, heartbeats included.
    pub(crate) fn answered_at(&self, id: NodeId) -> Option<Instant> {
        self.known.lock().get(&id).and_then(|peer| peer.answered)
    }

    /// Whether the member `id` (this one is `own`) has said that its disk is short.
    pub(crate) fn is_short_of_disk(&self, id: NodeId, own: NodeId) -> bool {
        match id == own {
            true => self.disk.get() != Room::Enough,
            false => self.known.lock().get(&id).is_some_and(|peer| peer.short_of_disk),
        }
    }
}
