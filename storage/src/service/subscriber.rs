//! A subscriber to events under a prefix. It reads from the ring, or from disk when it is behind.

use std::sync::Arc;

use bytes::Bytes;
use kuorum_proto::v1::Event;
use kuorum_raft::{CommitSubscription, Node};

use crate::machine::Store;
use crate::mvcc;
use crate::tenant::PrefixRestriction;
use crate::watch::{RingRead, Subscription};

/// Maximum payload per delivery: large enough to be efficient, and small enough for sessions to interleave.
const DELIVERY_BYTES_MAX: usize = 512 << 10;

/// One batch of events: whole transactions, in order.
#[derive(Debug)]
pub struct Delivery {
    pub events: Vec<Event>,
    /// The last revision of each transaction, in order.
    pub txn_ends: Vec<u64>,
    /// Everything under the prefix up to this revision has now been delivered.
    pub up_to: u64,
}

/// Delivers each event under its prefix once, in revision order, from its starting position.
pub struct Subscriber {
    store: Arc<Store>,
    subscription: Arc<Subscription>,
    position: u64,
    restriction: PrefixRestriction,
    _commits: CommitSubscription,
}

impl Subscriber {
    /// Creates a subscriber for the events with a revision greater than `after`.
    pub fn new(node: &Node, store: Arc<Store>, prefix: Bytes, after: u64) -> Self {
        let subscription = store.hub().subscribe(prefix);
        Self {
            store,
            subscription,
            position: after,
            restriction: PrefixRestriction::default(),
            _commits: node.subscribe_to_commits(),
        }
    }

    /// Counts the reads from disk against the caller's tenant.
    pub fn on_behalf_of(self, restriction: PrefixRestriction) -> Self {
        Self { restriction, ..self }
    }

    /// Returns the revision up to which all events were delivered.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Resolves when there may be new events under the prefix since the last call.
    pub async fn changed(&self) {
        self.subscription.wake.notified().await;
    }

    /// Returns the next events after the position, or `None` if there are none.
    ///
    /// # Errors
    /// [`mvcc::Error::Compacted`] if the position was compacted.
    pub async fn next(&mut self) -> mvcc::Result<Option<Delivery>> {
        let hub = self.store.hub();
        match hub.read_after(&self.subscription, self.position, DELIVERY_BYTES_MAX) {
            RingRead::Events { up_to, .. } if up_to == self.position => Ok(None),
            RingRead::Events { txns, up_to } => {
                let txn_ends = txns.iter().map(|txn| txn.revision).collect();
                // The first position may be inside a transaction.
                let events = txns.iter().flat_map(|txn| &txn.events).filter(|e| e.revision > self.position);
                let events = events
                    .filter(|e| e.key.starts_with(&self.subscription.prefix))
                    .cloned()
                    .collect();
                self.position = up_to;
                Ok(Some(Delivery { events, txn_ends, up_to }))
            }
            RingRead::Behind => self.read_from_disk().await.map(Some),
        }
    }

    async fn read_from_disk(&mut self) -> mvcc::Result<Delivery> {
        let store = self.store.clone();
        let prefix = self.subscription.prefix.clone();
        let after = self.position;
        let read = move || store.change_log(mvcc::EventQuery::new(&prefix, after, u64::MAX), DELIVERY_BYTES_MAX);

        let outcome = self.restriction.read_on(|tenant| &tenant.catch_ups, read).await;
        let outcome = outcome.map_err(|error| crate::engine::Error::Database {
            operation: "read history",
            message: error.to_string(),
        })?;
        let (txns, up_to) = outcome?;
        self.position = up_to;

        let txn_ends = txns.iter().map(|txn| txn.revision).collect();
        let events = txns.into_iter().flat_map(|txn| txn.events).collect();
        Ok(Delivery { events, txn_ends, up_to })
    }
}
