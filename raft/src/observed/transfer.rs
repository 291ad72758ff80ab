//! Tracks the progress and errors of snapshot transfers. Both sides log the start and the end of each transfer.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::byte_counters::ByteCounters;
use crate::ports::NodeId;

/// A failed transfer that is not retried for this long is dropped, because the receiver no longer needs it.
const EXPIRE_AFTER: Duration = Duration::from_secs(30);
/// Minimum interval between log lines for a repeatedly failing transfer.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The direction of a snapshot transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Direction {
    /// From this member.
    Sending,
    /// To this member.
    Receiving,
}

/// A snapshot transfer that is in progress, or has failed and will be retried.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transfer {
    /// To this member or from it.
    pub direction: Direction,
    /// The member at the other end.
    pub peer: NodeId,
    /// That member's name.
    pub name: String,
    /// The index of the last entry in the snapshot.
    pub last_index: u64,
    /// Bytes of its files.
    pub bytes_total: u64,
    /// Bytes transferred so far.
    pub bytes_done: u64,
    /// Consecutive failed attempts before the current one.
    pub failures: u32,
    /// The error of the last failed attempt.
    pub error: Option<String>,
}

/// How many transfers there were with one peer since the member started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TransferCount {
    /// Snapshots that were installed.
    pub succeeded: u64,
    /// Attempts that failed.
    pub failed: u64,
}

/// The registry of transfers, shared by the client, the server and the monitor.
#[derive(Debug, Default)]
pub(crate) struct Transfers(Mutex<TransferTable>);

#[derive(Debug, Default)]
struct TransferTable {
    current: BTreeMap<(Direction, NodeId), TransferState>,
    counts: BTreeMap<(Direction, NodeId), TransferCount>,
    /// The last index of the latest snapshot that each peer has installed from this member.
    installed: BTreeMap<NodeId, u64>,
}

#[derive(Debug)]
struct TransferState {
    name: String,
    last_index: u64,
    bytes_total: u64,
    bytes_done: Arc<AtomicU64>,
    /// When the first attempt began.
    started_at: Instant,
    failures: u32,
    error: Option<String>,
    /// When the last attempt failed, or `None` while an attempt is running.
    failed_at: Option<Instant>,
    /// When a failure was last logged.
    logged_at: Option<Instant>,
}

impl TransferState {
    fn is_expired(&self) -> bool {
        self.failed_at.is_some_and(|failed| failed.elapsed() > EXPIRE_AFTER)
    }
}

impl Transfers {
    /// Prepares an attempt. It counts as begun with [`Attempt::start`].
    pub(crate) fn attempt(
        self: &Arc<Self>,
        (direction, peer, name): (Direction, NodeId, &str),
        last_index: u64,
        bytes_total: u64,
    ) -> Arc<Attempt> {
        Arc::new(Attempt {
            transfers: self.clone(),
            direction,
            peer,
            name: name.to_owned(),
            last_index,
            bytes_total,
            bytes_done: Arc::default(),
            started: AtomicBool::new(false),
            finished: AtomicBool::new(false),
        })
    }

    /// All transfers, those that failed and will be tried again included.
    pub(crate) fn list(&self) -> Vec<Transfer> {
        let mut state = self.0.lock();
        state.current.retain(|_, entry| !entry.is_expired());
        let transfer = |((direction, peer), entry): (&(Direction, NodeId), &TransferState)| Transfer {
            direction: *direction,
            peer: *peer,
            name: entry.name.clone(),
            last_index: entry.last_index,
            bytes_total: entry.bytes_total,
            bytes_done: entry.bytes_done.load(Ordering::Relaxed),
            failures: entry.failures,
            error: entry.error.clone(),
        };
        state.current.iter().map(transfer).collect()
    }

    pub(crate) fn counts(&self) -> BTreeMap<(Direction, NodeId), TransferCount> {
        self.0.lock().counts.clone()
    }

    /// Returns the lowest last index among the outgoing snapshots. Their receivers will need the log after that index.
    pub(crate) fn needed_from(&self) -> Option<u64> {
        let state = self.0.lock();
        let sending = state
            .current
            .iter()
            .filter(|((direction, _), _)| *direction == Direction::Sending);
        sending
            .filter(|(_, entry)| !entry.is_expired())
            .map(|(_, entry)| entry.last_index)
            .min()
    }

    /// Returns the last index of the latest snapshot that `peer` has installed from this member.
    pub(crate) fn installed_index(&self, peer: NodeId) -> Option<u64> {
        self.0.lock().installed.get(&peer).copied()
    }
}

/// One attempt at a snapshot transfer. Dropping it without an outcome cancels it.
#[derive(Debug)]
pub(crate) struct Attempt {
    transfers: Arc<Transfers>,
    direction: Direction,
    peer: NodeId,
    name: String,
    last_index: u64,
    bytes_total: u64,
    bytes_done: Arc<AtomicU64>,
    started: AtomicBool,
    finished: AtomicBool,
}

impl Attempt {
    /// Registers the transfer once the peer is connected, and logs it if this is the first attempt.
    pub(crate) fn start(&self) {
        if self.started.swap(true, Ordering::Relaxed) {
            return;
        }

        let mut state = self.transfers.0.lock();
        let previous = state.current.remove(&self.key()).filter(|entry| !entry.is_expired());
        if self.direction == Direction::Receiving {
            // Only one snapshot is received at a time, and the previous sender is no longer the leader.
            state.current.retain(|(direction, _), _| *direction == Direction::Sending);
        }

        if previous.is_none() {
            let name = &self.name;
            let bytes = self.bytes_total;
            let last_index = self.last_index;

            match self.direction {
                Direction::Sending => {
                    tracing::info!(
                        bytes,
                        last_index,
                        "sending a snapshot to {name}: the log entries that it needs were purged"
                    );
                }
                Direction::Receiving => {
                    tracing::info!(
                        bytes,
                        last_index,
                        "too far behind the leader's log: receiving a snapshot from {name}"
                    );
                }
            }
        }

        let entry = TransferState {
            name: self.name.clone(),
            last_index: self.last_index,
            bytes_total: self.bytes_total,
            bytes_done: self.bytes_done.clone(),
            started_at: previous.as_ref().map_or_else(Instant::now, |entry| entry.started_at),
            failures: previous.as_ref().map_or(0, |entry| entry.failures),
            failed_at: None,
            logged_at: previous.as_ref().and_then(|entry| entry.logged_at),
            error: previous.and_then(|entry| entry.error),
        };
        state.current.insert(self.key(), entry);
    }

    /// Adds to the count of transferred bytes.
    pub(crate) fn add(&self, bytes: usize) {
        self.bytes_done.fetch_add(bytes as u64, Ordering::Relaxed);
        let counters = ByteCounters::new(self.peer);
        match self.direction {
            Direction::Sending => counters.record_sent(bytes),
            Direction::Receiving => counters.record_received(bytes),
        }
    }

    pub(crate) fn bytes_done(&self) -> u64 {
        self.bytes_done.load(Ordering::Relaxed)
    }

    /// Records that the snapshot was installed.
    pub(crate) fn succeed(&self) {
        self.finished.store(true, Ordering::Relaxed);
        let mut state = self.transfers.0.lock();
        let Some(entry) = state.current.remove(&self.key()) else { return };
        state.counts.entry(self.key()).or_default().succeeded += 1;

        let name = &self.name;
        let seconds = entry.started_at.elapsed().as_secs_f64();
        let seconds = (seconds * 10.0).round() / 10.0;
        match self.direction {
            Direction::Sending => {
                state.installed.insert(self.peer, self.last_index);
                tracing::info!(seconds, last_index = self.last_index, "{name} has installed the snapshot");
            }
            Direction::Receiving => {
                tracing::info!(seconds, last_index = self.last_index, "the snapshot from {name} is installed");
            }
        }
    }

    /// Returns its key in the [`TransferTable`].
    fn key(&self) -> (Direction, NodeId) {
        (self.direction, self.peer)
    }

    /// Returns whether `entry` belongs to this attempt and not to a newer one.
    fn owns(&self, entry: &TransferState) -> bool {
        Arc::ptr_eq(&entry.bytes_done, &self.bytes_done)
    }

    /// Records a failure. The leader will retry.
    pub(crate) fn fail(&self, reason: &str) {
        self.finished.store(true, Ordering::Relaxed);
        if !self.started.load(Ordering::Relaxed) {
            return;
        }

        let mut state = self.transfers.0.lock();
        state.counts.entry(self.key()).or_default().failed += 1;
        let Some(entry) = state.current.get_mut(&self.key()).filter(|entry| self.owns(entry)) else {
            return;
        };

        if entry.logged_at.is_none_or(|logged_at| logged_at.elapsed() > LOG_INTERVAL) {
            entry.logged_at = Some(Instant::now());
            let name = &self.name;
            match self.direction {
                Direction::Sending => tracing::warn!("failed to send snapshot to {name}, will retry: {reason}"),
                Direction::Receiving => {
                    tracing::warn!("failed to receive snapshot from {name}, waiting for a retry: {reason}");
                }
            }
        }

        entry.failures += 1;
        entry.failed_at = Some(Instant::now());
        entry.error = Some(reason.to_owned());
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if *self.finished.get_mut() || !*self.started.get_mut() {
            return;
        }
        let mut state = self.transfers.0.lock();
        if state.current.get(&self.key()).is_some_and(|entry| self.owns(entry)) {
            state.current.remove(&self.key());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfer_is_listed_from_start_to_finish() {
        let transfers = Arc::new(Transfers::default());
        let to = (Direction::Sending, 7, "b");
        let attempt = transfers.attempt(to, 100, 10);
        assert_eq!(transfers.list(), [], "the attempt has not started");

        attempt.start();
        attempt.add(4);
        let expected = Transfer {
            direction: Direction::Sending,
            peer: 7,
            name: "b".into(),
            last_index: 100,
            bytes_total: 10,
            bytes_done: 4,
            failures: 0,
            error: None,
        };
        assert_eq!(transfers.list(), [expected]);
        assert_eq!(transfers.needed_from(), Some(100));

        attempt.fail("the disk is full");
        drop(attempt);
        let failed = transfers.list();
        assert_eq!(failed[0].error.as_deref(), Some("the disk is full"));
        assert_eq!(transfers.needed_from(), Some(100), "it is tried again");

        let attempt = transfers.attempt(to, 120, 10);
        attempt.start();
        let retried = &transfers.list()[0];
        assert_eq!((retried.last_index, retried.bytes_done, retried.failures), (120, 0, 1));
        assert_eq!(transfers.installed_index(7), None);

        attempt.succeed();
        assert_eq!(transfers.installed_index(7), Some(120));
        drop(attempt);
        assert_eq!((transfers.list(), transfers.needed_from()), (Vec::new(), None));
        let count = TransferCount { succeeded: 1, failed: 1 };
        assert_eq!(transfers.counts(), [((Direction::Sending, 7), count)].into());
    }

    #[test]
    fn canceled_or_unstarted_transfer_is_not_recorded() {
        let transfers = Arc::new(Transfers::default());
        let from = (Direction::Receiving, 7, "b");
        transfers.attempt(from, 100, 10).fail("connection refused");
        let attempt = transfers.attempt(from, 100, 10);
        attempt.start();
        assert_eq!(transfers.needed_from(), None, "an incoming snapshot retains no local log");

        drop(attempt);
        assert_eq!((transfers.list(), transfers.counts()), (Vec::new(), BTreeMap::new()));
    }
}
