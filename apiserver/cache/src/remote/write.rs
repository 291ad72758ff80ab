//! Pipelines transactions on one stream, with at-most-once semantics.
//!
//! A transaction keeps its sequence number across retries, and the store deduplicates by it. The outcome is reported as
//! unknown only if the transaction was sent and has no result when the wait times out. The timeout is extended while
//! the leader keeps deciding other transactions, or reports progress.

pub(super) mod stream;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::Stream;
use kuorum_proto::v1;
use kuorum_proto::v1::txn_result::Outcome;
use kuorum_proto::v1::txn_result::rejected::Code as RejectedCode;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::batching::Batcher;
use super::contact::{LEADER_TIMEOUT, LeaderContact};
use super::keyspace::Keyspace;
use super::position::Position;
use crate::error::StoreError;
use crate::inner::CacheInner;
use crate::txn::{CommitOutcome, Txn};

/// Maximum transactions per message. The store proposes them together.
const BATCH_TXNS_MAX: usize = 1024;
/// Maximum bytes per message. A larger transaction is sent alone.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// How long after a message the next one may wait for more transactions.
const BATCH_INTERVAL: Duration = Duration::from_millis(6);
/// Maximum pending transactions; more are rejected immediately. The API server admits fewer concurrent requests, so
/// this is reached only if the store stalls.
const PENDING_MAX: usize = 8192;
/// Grace period after the timeout for a response that is already in transit.
const RESPONSE_GRACE: Duration = Duration::from_millis(500);

const SUSPENDED: &str = "the cluster is being restored or dropped";

pub(crate) struct TxnWriter {
    client_id: bytes::Bytes,
    contact: Arc<LeaderContact>,
    pub position: Arc<Position>,
    pub keyspace: Arc<Keyspace>,
    state: Mutex<WriterState>,
    /// Signaled when there is something to send and no open stream.
    work_available: Notify,
}

#[derive(Default)]
struct WriterState {
    last_seq: u64,
    /// Transactions without a result, by sequence number.
    pending: BTreeMap<u64, PendingTxn>,
    /// Sequence numbers up to here have been sent on the current stream.
    sent_through: u64,
    /// The stream generation. Request streams of earlier generations end.
    stream: u64,
    /// Whether a member has accepted the current stream. Without a leader, a stream is refused many times a second, and
    /// each would otherwise carry all pending transactions.
    is_accepted: bool,
    waker: Option<Waker>,
    batcher: Batcher,
    /// When a transaction was last decided.
    decided: Option<Instant>,
    /// When the current stream last reported progress on a slow transaction that is still undecided.
    progress: Option<Instant>,
    /// When `pending` last ceased to be empty.
    busy_since: Option<Instant>,
    failures: Option<Failures>,
    last_error: String,
    /// Set while the cluster is being restored or dropped.
    is_suspended: bool,
}

impl WriterState {
    fn unsent(&self) -> usize {
        self.pending.range(self.sent_through + 1..).count()
    }

    fn has_complete_batch(&self) -> bool {
        let unsent = self.unsent();
        unsent > 0 && self.batcher.is_complete(unsent, self.pending.len() - unsent)
    }

    /// Marks the transactions of the next message as sent, and drops those whose callers have left.
    fn take_batch(&mut self) -> Vec<v1::Txn> {
        let mut txns = Vec::new();
        let mut bytes = 0;
        let mut abandoned = Vec::new();

        for (seq, pending) in self.pending.range(self.sent_through + 1..) {
            if txns.len() >= BATCH_TXNS_MAX || (bytes + pending.bytes > BATCH_BYTES_MAX && !txns.is_empty()) {
                break;
            }

            self.sent_through = *seq;

            // A caller that gives up closes its receiver and then reads this flag. The order here is the opposite, so
            // the caller never reports a sent transaction as unwritten.
            pending.maybe_applied.store(true, Ordering::SeqCst);
            if pending.done.is_closed() {
                abandoned.push(*seq);
                continue;
            }

            bytes += pending.bytes;
            txns.push(pending.txn.clone());
        }

        for seq in abandoned {
            self.pending.remove(&seq);
        }
        tracing::debug!(transactions = txns.len(), bytes, pending = self.pending.len(), "sending a batch to the store");
        txns
    }
}

struct PendingTxn {
    txn: v1::Txn,
    bytes: usize,
    done: oneshot::Sender<Outcome>,
    /// Set before the transaction is handed to a stream; shared with the caller.
    maybe_applied: Arc<AtomicBool>,
    /// An earlier attempt has ended without a result, so no later rejection proves that nothing was written.
    has_undecided_attempt: bool,
    /// The caller has timed out, and only waits for the result of the current attempt.
    is_last_attempt: bool,
}

/// When streams have ended, since one last worked or the session opened.
#[derive(Clone, Copy)]
pub(crate) struct Failures {
    pub first: Instant,
    pub last: Instant,
}

/// What may have become of the transactions that a stream has carried without a result.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unanswered {
    MaybeProposed,
    NotProposed,
}

impl TxnWriter {
    pub fn new(
        client_id: [u8; 16],
        contact: Arc<LeaderContact>,
        position: Arc<Position>,
        keyspace: Arc<Keyspace>,
    ) -> Self {
        TxnWriter {
            client_id: bytes::Bytes::copy_from_slice(&client_id),
            contact,
            position,
            keyspace,
            state: Mutex::default(),
            work_available: Notify::new(),
        }
    }

    pub async fn commit(
        &self,
        mut txn: Txn,
        deadline: Instant,
        cache: &CacheInner,
    ) -> Result<CommitOutcome, StoreError> {
        if deadline <= Instant::now() {
            return Err(StoreError::Deadline);
        }

        self.keyspace.map_to_store(&mut txn);
        let maybe_applied = Arc::new(AtomicBool::new(false));
        let (seq, mut receiver) = self.enqueue(txn, maybe_applied.clone())?;

        // The wait goes on while other transactions are decided, because the store is slow but working.
        let mut received = self.contact.unless_silent(deadline, || self.decided(), &mut receiver).await;
        if received.is_none() {
            self.withdraw(seq);
            // A rejection in transit would turn an unknown outcome into a definite "not written".
            let grace_end = deadline.min(Instant::now() + RESPONSE_GRACE);
            received = tokio::time::timeout_at(grace_end, &mut receiver).await.ok();
        }

        if let Some(Ok(outcome)) = received {
            return to_commit_outcome(outcome, &self.keyspace, cache).await;
        }

        // Once the receiver is closed, the transaction is not sent any more. A result may have arrived just before.
        receiver.close();
        if let Ok(outcome) = receiver.try_recv() {
            return to_commit_outcome(outcome, &self.keyspace, cache).await;
        }

        let last_error = self.last_error();
        if maybe_applied.load(Ordering::SeqCst) {
            Err(StoreError::OutcomeUnknown(last_error))
        } else {
            Err(StoreError::Unavailable(last_error))
        }
    }

    fn enqueue(
        &self,
        txn: Txn,
        maybe_applied: Arc<AtomicBool>,
    ) -> Result<(u64, oneshot::Receiver<Outcome>), StoreError> {
        let (done, receiver) = oneshot::channel();
        let mut txn = v1::Txn { seq: 0, compares: txn.compares, ops: txn.ops };
        let bytes = txn.encoded_len();
        let mut state = self.state.lock();
        if state.is_suspended {
            return Err(StoreError::Unavailable(SUSPENDED.to_owned()));
        }
        if state.pending.len() >= PENDING_MAX {
            return Err(StoreError::Overloaded(format!("{PENDING_MAX} transactions are waiting")));
        }

        if state.pending.is_empty() {
            state.busy_since = Some(Instant::now());
        }

        state.last_seq += 1;
        let seq = state.last_seq;
        txn.seq = seq;
        state.pending.insert(
            seq,
            PendingTxn {
                txn,
                bytes,
                done,
                maybe_applied,
                has_undecided_attempt: false,
                is_last_attempt: false,
            },
        );

        let outstanding = state.pending.len();
        state.batcher.record_arrival(outstanding);
        let waker = state.waker.take();
        drop(state);
        match waker {
            Some(waker) => waker.wake(),
            None => self.work_available.notify_one(),
        }
        Ok((seq, receiver))
    }

    /// Ensures that a transaction is not sent again. It is dropped at once, or when the stream that carries it ends.
    fn withdraw(&self, seq: u64) {
        let mut state = self.state.lock();
        if seq > state.sent_through {
            state.pending.remove(&seq);
        } else if let Some(pending) = state.pending.get_mut(&seq) {
            pending.is_last_attempt = true;
        }
    }

    fn decided(&self) -> Option<Instant> {
        self.state.lock().decided
    }

    /// Returns for how long transactions have waited without any being decided.
    pub fn silence(&self) -> Duration {
        let state = self.state.lock();
        if state.pending.is_empty() {
            return Duration::ZERO;
        }

        let since = state.busy_since.max(state.decided);
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn record_progress(&self) {
        self.state.lock().progress = Some(Instant::now());
        self.contact.record_progress();
    }

    fn is_progressing(&self) -> bool {
        self.state.lock().progress.is_some_and(|at| at.elapsed() < LEADER_TIMEOUT)
    }

    pub fn failures(&self) -> Option<Failures> {
        self.state.lock().failures
    }

    /// Returns whether no stream has worked for longer than an election takes.
    pub fn is_failing(&self) -> bool {
        self.failures()
            .is_some_and(|failures| failures.first.elapsed() > LEADER_TIMEOUT)
    }

    /// Records that a stream works, or that the writes have a new path to try.
    pub fn clear_failure(&self) {
        self.state.lock().failures = None;
    }

    /// Records why there is no session. That is also why the writes wait, unless their stream has outlived it.
    pub fn record_session_end(&self, reason: &str) {
        let mut state = self.state.lock();
        if !state.is_accepted {
            reason.clone_into(&mut state.last_error);
        }
    }

    fn last_error(&self) -> String {
        let state = self.state.lock();
        if state.last_error.is_empty() {
            "no leader is responding".to_owned()
        } else {
            state.last_error.clone()
        }
    }

    /// Starts a stream. All pending transactions are sent on it after [`TxnWriter::start_sending`].
    fn open(self: &Arc<Self>) -> WriteRequests {
        let mut state = self.state.lock();
        state.stream += 1;
        state.sent_through = 0;
        state.waker = None;
        WriteRequests { writer: self.clone(), stream: state.stream, is_first: true }
    }

    /// Records that a member has accepted the stream.
    fn start_sending(&self) {
        let mut state = self.state.lock();
        state.is_accepted = true;
        let waker = state.waker.take();
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }

    /// Ends the stream. The next one sends the pending transactions again.
    fn close(&self, last_error: &str, unanswered: Unanswered) {
        metrics::counter!("kuorum_store_write_streams_lost_total").increment(1);
        let mut state = self.state.lock();
        tracing::debug!(
            reason = last_error,
            pending = state.pending.len(),
            "the write stream has ended; the next one retries"
        );
        state.stream += 1;
        state.is_accepted = false;
        state.last_error = last_error.to_owned();
        state.progress = None;

        let now = Instant::now();
        let first = state.failures.map_or(now, |failures| failures.first);
        state.failures = Some(Failures { first, last: now });

        let sent_through = std::mem::take(&mut state.sent_through);
        for (_, pending) in state.pending.range_mut(..=sent_through) {
            if unanswered == Unanswered::MaybeProposed && pending.maybe_applied.load(Ordering::SeqCst) {
                pending.has_undecided_attempt = true;
            }
            // A transaction that no member can have proposed counts as unsent again.
            pending.maybe_applied.store(pending.has_undecided_attempt, Ordering::SeqCst);
        }

        state.pending.retain(|_, pending| !pending.is_last_attempt);
        let waker = state.waker.take();
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }

    /// Fails all pending transactions, which were meant for a history that has been replaced.
    pub fn fail_pending(&self) {
        let mut state = self.state.lock();
        state.last_error = "the store has begun a new history".to_owned();
        state.pending.clear();
    }

    /// Fails all pending and new transactions until [`TxnWriter::resume`].
    pub fn suspend(&self) {
        let mut state = self.state.lock();
        state.is_suspended = true;
        state.last_error = SUSPENDED.to_owned();
        state.pending.clear();
    }

    /// Accepts transactions again.
    pub fn resume(&self) {
        self.state.lock().is_suspended = false;
    }

    pub fn is_suspended(&self) -> bool {
        self.state.lock().is_suspended
    }

    /// Drops abandoned transactions and returns whether any remain.
    fn has_work(&self) -> bool {
        let mut state = self.state.lock();
        state.pending.retain(|_, pending| !pending.done.is_closed());
        !state.pending.is_empty()
    }

    /// Delivers results to their callers. Returns whether any transaction was decided.
    fn deliver_results(&self, results: Vec<v1::TxnResult>) -> bool {
        let mut decided = false;
        let mut state = self.state.lock();
        for result in results {
            let Some(mut outcome) = result.outcome else { continue };
            if is_unknown(&outcome) {
                // The store ends the stream after an unknown outcome. Resending on the next stream is safe and returns
                // the actual outcome.
                if let Some(pending) = state.pending.get_mut(&result.seq) {
                    pending.has_undecided_attempt = true;
                }
                continue;
            }

            decided = true;
            if let Some(pending) = state.pending.remove(&result.seq) {
                // A leader checks the quota before it looks for an earlier attempt, which may have been applied.
                if pending.has_undecided_attempt
                    && let Outcome::Rejected(rejected) = &mut outcome
                {
                    rejected.set_code(RejectedCode::OutcomeUnknown);
                }
                // A caller that timed out has dropped its receiver.
                let _ = pending.done.send(outcome);
            }
        }

        if decided {
            state.decided = Some(Instant::now());
            state.progress = None;
        }

        // The next message may have waited only for this round.
        let waker = if state.has_complete_batch() { state.waker.take() } else { None };
        drop(state);
        waker.into_iter().for_each(Waker::wake);
        decided
    }
}

fn is_unknown(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Rejected(rejected) if rejected.code() == RejectedCode::OutcomeUnknown)
}

async fn to_commit_outcome(
    outcome: Outcome,
    keyspace: &Keyspace,
    cache: &CacheInner,
) -> Result<CommitOutcome, StoreError> {
    match outcome {
        Outcome::Committed(revision) => Ok(CommitOutcome::Committed(revision)),
        Outcome::Failed(mut failed) => {
            keyspace.map_kvs(failed.current.as_mut_slice());
            cache.context.prepare_kvs(failed.current.as_slice(), Duration::MAX).await;
            cache.conflict_outcome(failed.index as usize, failed.current, failed.revision)
        }
        Outcome::Rejected(rejected) => {
            let code = rejected.code();
            let message = rejected.message;
            Err(match code {
                RejectedCode::NoSpace if rejected.is_prefix_quota => StoreError::OverPrefixQuota(message),
                RejectedCode::NoSpace => StoreError::NoSpace(message),
                RejectedCode::TooLarge => StoreError::TooLarge(message),
                RejectedCode::Overloaded => StoreError::Overloaded(message),
                RejectedCode::StaleSequence | RejectedCode::OutcomeUnknown => StoreError::OutcomeUnknown(message),
                RejectedCode::Unknown => StoreError::Internal(message),
            })
        }
    }
}

/// The request stream. Each message batches the transactions that are pending when the connection can send.
struct WriteRequests {
    writer: Arc<TxnWriter>,
    stream: u64,
    is_first: bool,
}

impl Stream for WriteRequests {
    type Item = v1::WriteRequest;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<v1::WriteRequest>> {
        let this = self.get_mut();
        let mut state = this.writer.state.lock();
        if state.stream != this.stream {
            return Poll::Ready(None);
        }

        let state = &mut *state;
        let is_due = state.is_accepted
            && state.unsent() > 0
            && (state.has_complete_batch() || state.batcher.poll_elapsed(cx, BATCH_INTERVAL).is_ready());
        if !is_due {
            state.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }

        state.batcher.record_send(state.pending.len());
        let txns = state.take_batch();
        if txns.is_empty() {
            state.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }

        // No transaction below this number will be sent again, so the store can forget their results.
        let acked_below = state.pending.first_key_value().map_or(state.last_seq + 1, |(seq, _)| *seq);
        let position = if std::mem::take(&mut this.is_first) {
            this.writer.position.with_fingerprints()
        } else {
            this.writer.position.history_only()
        };
        Poll::Ready(Some(v1::WriteRequest {
            client_id: this.writer.client_id.clone(),
            acked_below,
            txns,
            position,
        }))
    }
}
