//! The transaction of one write. Each precondition carries a reason, which is reported when it fails.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_telemetry::traces::Span;
use kuorum_cache::{Cache, CommitOutcome, Expect, Object, StoreError, Txn};
use kuorum_diagnostics::steps::Step;
use kuorum_schema::bug;
use smallvec::SmallVec;

use super::charge::StatusCharge;
use super::store_error;
use crate::app::charges::ChargeQueues;
use crate::context::ResourceRequest;
use crate::loopback::Loopback;

/// How long a committed write waits for its event. If the caches lag by more, the client still learns of its success.
const CACHES_WAIT_MAX: Duration = Duration::from_secs(1);

/// The purpose of a precondition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PreconditionReason {
    /// The object is still as it was read, or still absent.
    Object,
    /// Its namespace has not begun to terminate.
    Namespace,
    /// The CRD of its kind is unchanged.
    Crd,
    /// A cluster IP or node port is free, and its ServiceCIDR is unchanged.
    Address,
    /// The webhooks and policies that admitted the write are unchanged.
    Admission,
    /// The built-in controller that has sent the request still leads, and the basis of its decision is unchanged.
    Controller,
}

/// The failure of one write attempt.
#[derive(Debug)]
pub enum AttemptError {
    /// The write was rejected based on the observed object, which may be stale.
    Rejected(ApiError),
    /// A precondition failed and nothing was written. `current` is the current value of its key.
    Conflict { reason: PreconditionReason, current: Option<Arc<Object>> },
    /// The write may have been committed, so that another attempt could apply it twice, or no attempt can succeed.
    Final(ApiError),
}

impl From<ApiError> for AttemptError {
    fn from(error: ApiError) -> Self {
        AttemptError::Rejected(error)
    }
}

/// Preconditions and writes that commit atomically.
#[derive(Clone, Default)]
pub struct Transaction {
    txn: Txn,
    /// One reason for each precondition in `txn`.
    reasons: SmallVec<PreconditionReason, 8>,
    charge: Option<Arc<StatusCharge>>,
    held: Vec<Arc<dyn Send + Sync>>,
    waits_for_caches: bool,
    is_create: bool,
}

impl Transaction {
    /// Starts a transaction for the object at `key`, which must be at `revision`, or absent if that is `None`.
    pub fn for_object(key: String, revision: Option<u64>) -> Self {
        let mut transaction = Transaction { is_create: revision.is_none(), ..Transaction::default() };
        transaction.add(
            PreconditionReason::Object,
            Txn::new().expect(key, revision.map_or(Expect::Absent, Expect::ModRevision)),
        );
        transaction
    }

    /// Adds preconditions and writes.
    pub fn add(&mut self, reason: PreconditionReason, part: Txn) {
        self.reasons.extend(std::iter::repeat_n(reason, part.preconditions()));
        self.txn = std::mem::take(&mut self.txn).and(part);
    }

    /// Adds the precondition that `key` is still at `revision`.
    pub fn require(&mut self, reason: PreconditionReason, key: String, revision: u64) {
        self.add(reason, Txn::new().expect(key, Expect::ModRevision(revision)));
    }

    /// Sets the transaction's charge. Its last write must then change the request's object.
    pub fn set_charge(&mut self, charge: StatusCharge) {
        self.charge = Some(Arc::new(charge));
    }

    /// Holds a lock or a permit until the caches reflect the commit.
    pub fn hold(&mut self, guard: impl Send + Sync + 'static) {
        self.held.push(Arc::new(guard));
    }

    /// Makes the commit wait, within a bound, until this front-end's caches reflect it.
    pub fn wait_for_caches(&mut self) {
        self.waits_for_caches = true;
    }

    /// Returns the revision of the last write, so add that of the request's object last.
    pub fn commit<'a>(
        mut self,
        request: &ResourceRequest<'a>,
    ) -> impl Future<Output = Result<u64, AttemptError>> + use<'a> {
        if let Some(loopback) = request.base.parts().extensions.get::<Loopback>() {
            for precondition in &loopback.preconditions {
                self.require(PreconditionReason::Controller, precondition.key.clone(), precondition.revision);
            }
        }

        let base = request.base;
        let bytes = self.txn.written_bytes();
        let is_create = self.is_create;
        let commit = self.commit_to(&request.app.cache, &request.app.charges, request.deadline, &base.span);
        commit.inspect(move |outcome| {
            if outcome.is_ok() {
                base.record.written_bytes.add(bytes);
            }
            // After a final error, the outcome may be unknown, so the request counts as possibly committed.
            if matches!(outcome, Ok(_) | Err(AttemptError::Final(_))) {
                base.record.created_bytes.add(if is_create { bytes } else { 0 });
                base.mark_possible_commit();
            }
        })
    }

    /// Not an `async fn`, whose future would hold both the arguments and the variables that they are moved into.
    fn commit_to<'a>(
        self,
        cache: &'a Cache,
        charges: &'a ChargeQueues,
        deadline: tokio::time::Instant,
        parent: &Span,
    ) -> impl Future<Output = Result<u64, AttemptError>> + use<'a> {
        let Transaction { txn, reasons, charge, held, waits_for_caches, .. } = self;
        let span = parent.child("Raft commit");
        async move {
            // Another task may commit a charged transaction, so the store's own check does not suffice.
            bug::check().map_err(|bug| AttemptError::Final(ApiError::internal(bug)))?;

            let _step = Step::Commit.begin();
            let outcome = match charge {
                Some(charge) => Box::pin(charge.commit(txn)).await?,
                None => {
                    let started = tokio::time::Instant::now();
                    cache
                        .commit(txn, deadline)
                        .await
                        .inspect(|_| charges.record_latency(started.elapsed()))
                }
            };

            let revision = committed_revision(outcome, &reasons, span)?;
            if waits_for_caches {
                let until = deadline.min(tokio::time::Instant::now() + CACHES_WAIT_MAX);
                cache.wait_for_revision(revision, until).await;
            }

            // The response need not wait for the caches, but the next writer must.
            if !held.is_empty() {
                let cache = cache.clone();
                tokio::spawn(async move {
                    cache.wait_for_revision(revision, deadline).await;
                    drop(held);
                });
            }
            Ok(revision)
        }
    }
}

/// Returns the revision of a commit, or why it has none, and ends its span.
fn committed_revision(
    outcome: Result<CommitOutcome, StoreError>,
    reasons: &[PreconditionReason],
    span: Span,
) -> Result<u64, AttemptError> {
    match outcome {
        Ok(CommitOutcome::Committed(revision)) => {
            span.set_number("revision", revision);
            Ok(revision)
        }
        Ok(CommitOutcome::Conflict { index, current, .. }) => {
            span.set_text("outcome", "conflict");
            Err(match reasons.get(index) {
                // Another attempt would have the same precondition. Only the controller can decide anew.
                Some(PreconditionReason::Controller) => {
                    let message = "the controller's term or the basis of its decision has changed";
                    AttemptError::Final(ApiError::plain_conflict(message))
                }
                Some(&reason) => AttemptError::Conflict { reason, current },
                None => {
                    AttemptError::Final(ApiError::internal("the store reported a conflict on an unknown precondition"))
                }
            })
        }
        Err(error) => {
            span.fail();
            Err(AttemptError::Final(store_error(error)))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use kuorum_cache_testing::InMemory;

    use super::*;

    #[tokio::test]
    async fn a_conflict_names_the_reason_of_its_precondition() {
        let cache = Cache::memory();
        cache.start();
        let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
        let mut transaction = Transaction::for_object("/object".to_owned(), None);
        transaction
            .add(PreconditionReason::Address, Txn::new().expect("/a", Expect::Absent).expect("/b", Expect::Absent));
        transaction.add(PreconditionReason::Admission, Txn::new());
        transaction.require(PreconditionReason::Crd, "/crd".to_owned(), 7);
        transaction.require(PreconditionReason::Namespace, "/namespace".to_owned(), 7);

        let charges = ChargeQueues::default();
        let outcome = transaction.commit_to(&cache, &charges, deadline, &Span::NONE).await;
        assert_matches!(outcome, Err(AttemptError::Conflict { reason: PreconditionReason::Crd, .. }));
    }
}
