//! Event fan-out. Committed transactions go into a small in-memory ring, which each subscriber reads from its position.
//! A reader only takes references under the ring's lock, and sends afterwards, so a slow one never delays publishing.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::RwLock;
use tokio::sync::{Notify, watch};

use crate::mvcc::TxnEvents;

/// Maximum bytes of events in the ring. It serves only sessions that lag slightly; older events are read from disk.
const RING_BYTES_MAX: usize = 2 << 20;
/// The ring shrinks to this size by dropping what every subscriber has read. The rest is for a session that moves here
/// from another member.
const RING_BYTES_MIN: usize = 128 << 10;
/// Maximum transactions in the ring. Small events reach this limit before [`RING_BYTES_MAX`].
const RING_TXNS_MAX: usize = 8_192;

/// The `first_unread` of a subscriber that may have missed any transaction.
const ALL_UNREAD: u64 = 0;
/// The `first_unread` of a subscriber that has read every event under its prefix.
const NONE_UNREAD: u64 = u64::MAX;

/// The state machine's position. Values only increase, except when a snapshot is installed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    pub applied_index: u64,
    pub revision: u64,
    pub compact_revision: u64,
}

/// The result of reading the ring after a position.
#[derive(Debug)]
pub enum RingRead {
    /// The transactions that end after the position, in order and complete up to `up_to`. Empty if there are none yet.
    /// They include events under other prefixes, which the subscriber must filter out.
    Events { txns: Vec<Arc<TxnEvents>>, up_to: u64 },
    /// The ring no longer reaches so far back.
    Behind,
}

/// One subscriber's place in the hub. Events under other prefixes neither wake it nor make it fall behind.
pub struct Subscription {
    pub prefix: Bytes,
    /// The revision of the first transaction that the subscriber may still need. Those between its position and this
    /// one have no event under the prefix, so it skips them, and the ring need not keep them for it.
    /// The publisher lowers it under the ring's write lock, and the one subscriber sets it under the read lock.
    first_unread: AtomicU64,
    /// Signaled when there may be something to read.
    pub wake: Notify,
}

impl Subscription {
    fn wants(&self, txn: &TxnEvents) -> bool {
        txn.events.iter().any(|event| event.key.starts_with(&self.prefix))
    }

    fn notify(&self, revision: u64) {
        self.first_unread.fetch_min(revision, Ordering::Relaxed);
        self.wake.notify_one();
    }
}

/// The ring, its subscriptions, and the state machine's progress.
pub struct Hub {
    ring: RwLock<Ring>,
    progress: watch::Sender<Progress>,
}

/// Invariant: holds every transaction that ends in `(floor, newest]` and changed something.
struct Ring {
    txns: VecDeque<Arc<TxnEvents>>,
    bytes: usize,
    floor: u64,
    newest: u64,
    subscriptions: Vec<Weak<Subscription>>,
}

impl Ring {
    fn evict(&mut self) {
        let subscriptions = self.subscriptions.iter().filter_map(Weak::upgrade);
        let first_unread = subscriptions
            .map(|s| s.first_unread.load(Ordering::Relaxed))
            .min()
            .unwrap_or(NONE_UNREAD);

        while let Some(oldest) = self.txns.front() {
            let bytes_max = if oldest.revision < first_unread {
                RING_BYTES_MIN
            } else {
                RING_BYTES_MAX
            };
            if self.bytes <= bytes_max && self.txns.len() <= RING_TXNS_MAX {
                break;
            }

            self.bytes -= txn_bytes(oldest);
            self.floor = oldest.revision;
            self.txns.pop_front();
        }
    }
}

fn txn_bytes(txn: &TxnEvents) -> usize {
    txn.events.iter().map(|e| e.key.len() + e.value.len() + size_of_val(e)).sum()
}

/// Returns how many revisions a transaction has taken.
fn revision_count(txn: &TxnEvents) -> u64 {
    txn.events.first().map_or(0, |first| txn.revision - first.revision + 1)
}

impl Hub {
    pub fn new(progress: Progress) -> Self {
        let ring = Ring {
            txns: VecDeque::new(),
            bytes: 0,
            floor: progress.revision,
            newest: progress.revision,
            subscriptions: Vec::new(),
        };
        Self {
            ring: RwLock::new(ring),
            progress: watch::Sender::new(progress),
        }
    }

    /// Subscribes to the events under `prefix`, until the result is dropped.
    pub fn subscribe(&self, prefix: Bytes) -> Arc<Subscription> {
        let first_unread = AtomicU64::new(ALL_UNREAD);
        let subscription = Arc::new(Subscription { prefix, first_unread, wake: Notify::new() });
        let mut ring = self.ring.write();
        ring.subscriptions.retain(|other| other.strong_count() > 0);
        ring.subscriptions.push(Arc::downgrade(&subscription));
        subscription
    }

    /// Adds committed and written transactions, and wakes their subscribers. Only the state machine calls it.
    pub fn publish(&self, txns: Vec<TxnEvents>, progress: Progress) {
        // If the revision has grown by more than the transactions explain, revisions were skipped. That may be the
        // start of a new history, which must end all sessions. The reset makes subscribers read from the disk, where a
        // new history has compacted their position, and a mere skip has not.
        let expected_revision = self.current_progress().revision + txns.iter().map(revision_count).sum::<u64>();
        if progress.revision > expected_revision {
            return self.reset(progress);
        }

        if !txns.is_empty() {
            let mut ring = self.ring.write();
            for subscription in ring.subscriptions.iter().filter_map(Weak::upgrade) {
                if let Some(first) = txns.iter().find(|txn| subscription.wants(txn)) {
                    subscription.notify(first.revision);
                }
            }

            for txn in txns {
                debug_assert!(txn.revision > ring.newest);
                ring.bytes += txn_bytes(&txn);
                ring.newest = txn.revision;
                ring.txns.push_back(Arc::new(txn));
            }
            ring.evict();
        }
        self.progress.send_replace(progress);
    }

    /// Clears the ring after a snapshot install or a skip of revisions, because its events do not lead up to
    /// `progress`.
    pub fn reset(&self, progress: Progress) {
        let mut ring = self.ring.write();
        ring.txns.clear();
        ring.bytes = 0;
        ring.floor = progress.revision;
        ring.newest = progress.revision;
        ring.subscriptions
            .iter()
            .filter_map(Weak::upgrade)
            .for_each(|subscription| subscription.notify(ALL_UNREAD));
        drop(ring);
        self.progress.send_replace(progress);
    }

    /// Returns the transactions that end after `after`, up to about `bytes_max` but at least one if any exists. Leading
    /// ones that have nothing for the subscription may be left out. `after` must not decrease between calls.
    pub fn read_after(&self, subscription: &Subscription, after: u64, bytes_max: usize) -> RingRead {
        let ring = self.ring.read();

        // The subscriber skips what has no event under its prefix. A quiet prefix thus never falls behind the ring,
        // however much the others write.
        let first_unread = subscription.first_unread.load(Ordering::Relaxed);
        let skippable_up_to = first_unread.saturating_sub(1).min(ring.newest);
        let after = after.max(skippable_up_to);
        if after < ring.floor {
            return RingRead::Behind;
        }

        let first = ring.txns.partition_point(|txn| txn.revision <= after);
        let mut txns = Vec::new();
        let mut bytes = 0;
        for txn in ring.txns.range(first..) {
            if bytes >= bytes_max {
                break;
            }
            bytes += txn_bytes(txn);
            txns.push(txn.clone());
        }

        // A subscriber can be ahead of the ring, because a batch is on the disk before it is published.
        let up_to = txns.last().map_or(ring.newest.max(after), |last| last.revision);
        let first_unread = if up_to < ring.newest { up_to + 1 } else { NONE_UNREAD };
        subscription.first_unread.store(first_unread, Ordering::Relaxed);
        RingRead::Events { txns, up_to }
    }

    /// Subscribes to the state machine's progress.
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    /// Returns the state machine's current progress.
    pub fn current_progress(&self) -> Progress {
        *self.progress.borrow()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use kuorum_proto::v1::Event;

    use super::*;

    fn publish(hub: &Hub, revision: u64, bytes: usize) {
        let event = Event { revision, value: vec![0; bytes].into(), ..Default::default() };
        let events = TxnEvents { revision, events: vec![event] };
        hub.publish(vec![events], Progress { revision, ..Default::default() });
    }

    fn revisions(read: RingRead) -> Option<(Vec<u64>, u64)> {
        match read {
            RingRead::Events { txns, up_to } => Some((txns.iter().map(|r| r.revision).collect(), up_to)),
            RingRead::Behind => None,
        }
    }

    #[test]
    fn read_returns_all_later_revisions_or_behind() {
        let hub = Hub::new(Progress { revision: 10, ..Default::default() });
        assert_eq!(revisions(hub.read_after(&hub.subscribe(Bytes::new()), 9, 1)), None);
        assert_eq!(revisions(hub.read_after(&hub.subscribe(Bytes::new()), 10, 1)), Some((vec![], 10)));

        publish(&hub, 11, 1);
        publish(&hub, 12, 1);
        assert_eq!(revisions(hub.read_after(&hub.subscribe(Bytes::new()), 10, usize::MAX)), Some((vec![11, 12], 12)));
        assert_eq!(
            revisions(hub.read_after(&hub.subscribe(Bytes::new()), 10, 1)),
            Some((vec![11], 11)),
            "at least one, whatever its size"
        );
        assert_eq!(revisions(hub.read_after(&hub.subscribe(Bytes::new()), 12, 1)), Some((vec![], 12)));

        publish(&hub, 13, RING_BYTES_MAX);
        assert_eq!(revisions(hub.read_after(&hub.subscribe(Bytes::new()), 11, 1)), None, "evicted by a large revision");
        assert_eq!(hub.current_progress().revision, 13);
        hub.reset(Progress { revision: 50, ..Default::default() });
        assert_eq!(revisions(hub.read_after(&hub.subscribe(Bytes::new()), 13, 1)), None);
        publish(&hub, 1000, 1);
        assert_eq!(revisions(hub.read_after(&hub.subscribe(Bytes::new()), 50, 1)), None, "a new history has begun");
    }

    #[test]
    fn a_transaction_with_several_revisions_is_kept_and_read_whole() {
        let hub = Hub::new(Progress::default());
        let subscription = hub.subscribe(Bytes::new());
        let events = (1..=3).map(|revision| Event { revision, ..Default::default() }).collect();
        hub.publish(vec![TxnEvents { revision: 3, events }], Progress { revision: 3, ..Default::default() });
        publish(&hub, 4, 1);
        assert_eq!(revisions(hub.read_after(&subscription, 0, 1)), Some((vec![3], 3)));
    }

    #[test]
    fn other_prefixes_neither_wake_a_subscription_nor_leave_it_behind() {
        let hub = Hub::new(Progress::default());
        let quiet = hub.subscribe("/quiet/".into());
        let is_woken = || quiet.wake.notified().now_or_never().is_some();
        assert_eq!(revisions(hub.read_after(&quiet, 0, 1)), Some((vec![], 0)));
        (1..=3).for_each(|revision| publish(&hub, revision, RING_BYTES_MAX));
        assert!(!is_woken());
        assert_eq!(revisions(hub.read_after(&quiet, 0, 1)), Some((vec![], 3)));

        publish(&hub, 4, RING_BYTES_MAX);
        let events = vec![Event { key: "/quiet/a".into(), revision: 5, ..Default::default() }];
        hub.publish(vec![TxnEvents { revision: 5, events }], Progress { revision: 5, ..Default::default() });
        assert!(is_woken());
        assert_eq!(revisions(hub.read_after(&quiet, 3, 1)), Some((vec![5], 5)));

        hub.reset(Progress { revision: 9, ..Default::default() });
        assert!(is_woken());
        assert_eq!(revisions(hub.read_after(&quiet, 5, 1)), None, "the snapshot may hold its events");
    }

    #[test]
    fn large_revisions_stay_only_until_every_subscriber_has_read_them() {
        let hub = Hub::new(Progress::default());
        let [fast, slow] = [(); 2].map(|()| hub.subscribe(Bytes::new()));
        publish(&hub, 1, RING_BYTES_MIN);
        assert_eq!(revisions(hub.read_after(&fast, 0, usize::MAX)), Some((vec![1], 1)));

        publish(&hub, 2, 1);
        assert_eq!(revisions(hub.read_after(&slow, 0, usize::MAX)), Some((vec![1, 2], 2)));
        publish(&hub, 3, 1);
        assert_eq!(hub.ring.read().floor, 1);
    }

    #[test]
    fn the_ring_is_bounded() {
        let hub = Hub::new(Progress::default());
        let _stalled = hub.subscribe(Bytes::new());
        for revision in 1..=2 * RING_TXNS_MAX as u64 {
            publish(&hub, revision, 0);
        }

        let ring = hub.ring.read();
        assert!(ring.txns.len() <= RING_TXNS_MAX && ring.bytes <= RING_BYTES_MAX);
        assert_eq!(ring.floor + 1, ring.txns[0].revision);
    }
}
