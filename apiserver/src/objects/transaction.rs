//! The transaction of one write. Whoever joins it gives a reason, and a lost race returns that reason.

use std::sync::Arc;

use kuorum_cache::{CommitOutcome, Expect, Object, Store, Txn};
use smallvec::SmallVec;

use super::store_error;
use crate::status::ApiError;
use crate::turns::Turn;

/// Why a precondition is in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The object is still as it was read, or still absent.
    Object,
    /// Its namespace has not begun to terminate.
    Namespace,
    /// Its custom kind is still defined as it was.
    Definition,
    /// A cluster address or node port is free, and its range still offered.
    Address,
    /// A ResourceQuota has not been charged by somebody else.
    Quota,
    /// A PodDisruptionBudget has not been charged by somebody else.
    Budget,
    /// Webhooks and policies are still those that have admitted it.
    Admission,
}

/// Why an attempt to write has not succeeded.
#[derive(Debug)]
pub enum Failure {
    /// The write is not acceptable, judged by the object that the attempt has seen.
    Refused(ApiError),
    /// A precondition did not hold, and nothing was written. `current` is what its key holds now.
    Conflict { reason: Reason, current: Option<Arc<Object>> },
    /// The write may have happened, or has: another attempt could write twice.
    Final(ApiError),
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Failure::Refused(error)
    }
}

/// What is written together, or not at all.
#[derive(Default)]
pub struct Transaction {
    txn: Txn,
    /// Of each precondition in `txn`.
    reasons: SmallVec<[Reason; 8]>,
    turns: Vec<Turn>,
    waits_for_caches: bool,
}

impl Transaction {
    /// A transaction about the object at `key`, which must be at `revision`, or absent without one.
    pub fn about(key: String, revision: Option<u64>) -> Self {
        let mut transaction = Transaction::default();
        transaction.join(Reason::Object, Txn::new().expect(key, revision.map_or(Expect::Absent, Expect::ModRevision)));
        transaction
    }

    /// Adds preconditions and writes.
    pub fn join(&mut self, reason: Reason, part: Txn) {
        self.reasons.extend(std::iter::repeat_n(reason, part.preconditions()));
        self.txn = std::mem::take(&mut self.txn).and(part);
    }

    /// Joins with one precondition: `key` is still at `revision`.
    pub fn require(&mut self, reason: Reason, key: String, revision: u64) {
        self.join(reason, Txn::new().expect(key, Expect::ModRevision(revision)));
    }

    /// Keeps other writers of this front-end waiting until the caches show the outcome.
    pub fn hold(&mut self, turn: Turn) {
        self.turns.push(turn);
    }

    /// Makes the commit return only when the caches of this front-end show it.
    pub fn wait_for_caches(&mut self) {
        self.waits_for_caches = true;
    }

    /// Returns the revision of the write.
    pub async fn commit(self, store: &Store, deadline: tokio::time::Instant) -> Result<u64, Failure> {
        let Transaction { txn, reasons, turns, waits_for_caches } = self;
        let revision = match store.commit(txn, deadline).await.map_err(|error| Failure::Final(store_error(error)))? {
            CommitOutcome::Committed(revision) => revision,
            CommitOutcome::Conflict { index, current, .. } => {
                let unknown = || Failure::Final(ApiError::internal("the store names a precondition that was not sent"));
                return Err(Failure::Conflict { reason: *reasons.get(index).ok_or_else(unknown)?, current });
            }
        };
        if waits_for_caches {
            store.wait_for_revision(revision, deadline).await;
        }
        if !turns.is_empty() {
            let store = store.clone();
            tokio::spawn(async move {
                store.wait_for_revision(revision, deadline).await;
                drop(turns);
            });
        }
        Ok(revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test]
    async fn a_conflict_names_the_reason_of_its_precondition() {
        let store = Store::memory();
        store.start();
        let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
        let mut transaction = Transaction::about("/object".to_owned(), None);
        transaction.join(Reason::Address, Txn::new().expect("/a", Expect::Absent).expect("/b", Expect::Absent));
        transaction.join(Reason::Budget, Txn::new());
        transaction.require(Reason::Quota, "/quota".to_owned(), 7);
        transaction.require(Reason::Namespace, "/namespace".to_owned(), 7);
        let outcome = transaction.commit(&store, deadline).await;
        assert!(matches!(outcome, Err(Failure::Conflict { reason: Reason::Quota, .. })), "{outcome:?}");
    }
}
