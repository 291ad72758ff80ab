//! Group commit: all waiting transactions become one log entry. An idle store proposes immediately. A busy one fills
//! the next entry while earlier ones are in flight, so many transactions share an fsync and a round trip. When
//! more wait than fit into an entry, each *flow* gets an equal share of it. A flow is a tenant whose front-ends are
//! confined to its prefix, or any other single client.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kuorum_proto::v1::txn_result::rejected::Code;
use kuorum_proto::v1::{self, command};
use kuorum_raft::{Node, Proposal, ProposeError};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;

use super::batching::{Batching, Undecided};
use super::command::encode;
use super::event_room::{self, EventRoom};
use super::fair_queue::FairQueue;
use super::reply::{Reply, TxnReply, send_replies};
use super::{Quota, WriteGate};
use crate::machine::Store;
use crate::machine::prefix_quota::{Exceeded, Reservation};
use crate::mvcc::CommandResult;

/// Maximum transactions per entry: enough to amortize an entry's fixed cost, and few enough to apply quickly.
const BATCH_TXNS_MAX: usize = 512;
/// Maximum [`Submission::size`] per entry, which keeps replication and apply smooth. A larger transaction gets an entry
/// of its own.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Maximum entries in flight: enough for a round trip of 100 ms.
const ENTRIES_IN_FLIGHT_MAX: usize = 64;

/// An entry that makes no progress for this long has lost its quorum or is on a stalled disk. Its transactions fail
/// with an unknown outcome, and it keeps its slot. Longer than a write to a loaded disk, shorter than a front-end's
/// timeout.
const STALLED_AFTER: Duration = Duration::from_secs(2);

/// How long a leader with an expired lease retries an entry. Longer than a healthy leader's lease gaps, and short
/// enough for clients to fail over to a new leader.
const LEASE_GAP_MAX: Duration = Duration::from_millis(500);
/// Short, because a new leader has no lease until its first round trip, and every write after a failover waits for it.
const LEASE_GAP_PAUSE: Duration = Duration::from_millis(2);

/// What a key costs a member apart from its bytes: a lookup, and the rows of a change.
const KEY_COST: usize = 512;

const SPACE_EXCEEDED: &str = "database space exceeded";

/// A transaction on its way into the log.
pub struct Submission {
    pub client_id: Bytes,
    pub acked_below: u64,
    pub txn: v1::Txn,
    /// Waiting transactions with the same value keep their order, and have one share of each entry.
    pub flow: Bytes,
    /// The work of applying it, in bytes, which the fair queue charges to its flow. At least [`cost`].
    pub cost: usize,
    /// What it counts against [`BATCH_BYTES_MAX`]: its encoded length, or for a tenant its cost.
    pub size: usize,
    pub limits: Limits,
    pub reply: Reply,
}

/// The limits on space that apply to the puts of a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Limits {
    /// The store's quota, the disk's reserve and the quotas of prefixes apply.
    All,
    /// Only the store's quota and the disk's reserve apply, so that an operator can restore a prefix beyond its quota.
    Store,
    /// No limit applies. `ctl prefix drop` first writes a marker key, and must work in a full store.
    None,
}

/// Returns the cost of a transaction without the stored values that it reads.
pub fn cost(txn: &v1::Txn) -> usize {
    txn.encoded_len() + KEY_COST * (1 + txn.compares.len() + txn.ops.len())
}

impl Submission {
    /// Creates the submission of a client that is not confined, and so is a flow of its own.
    pub fn new(client_id: Bytes, acked_below: u64, txn: v1::Txn, limits: Limits, reply: Reply) -> Self {
        Self {
            flow: client_id.clone(),
            cost: cost(&txn),
            size: txn.encoded_len(),
            client_id,
            acked_below,
            txn,
            limits,
            reply,
        }
    }

    /// Moves it to the flow of a tenant. It then takes its whole cost of an entry, so that no tenant can make an entry
    /// slow to apply.
    pub fn for_tenant(self, flow: Bytes, cost: usize) -> Self {
        Self { flow, cost, size: cost, ..self }
    }

    /// Returns whether it writes an Event that must leave room for other objects. An operator's restore may bring back
    /// Events up to the quota itself.
    fn is_limited_event(&self) -> bool {
        self.limits == Limits::All && self.txn.puts_event()
    }

    /// Returns the bytes that it needs of the store's quota: 0 if it has no put, or is exempt from all limits.
    fn put_bytes(&self) -> u64 {
        let needs_room = self.limits != Limits::None && self.txn.puts().next().is_some();
        if needs_room { self.txn.encoded_len() as u64 } else { 0 }
    }
}

fn enqueue(waiting: &mut FairQueue<Submission>, submission: Submission) {
    waiting.push(submission.flow.clone(), submission.cost, submission);
}

fn next_entry(waiting: &mut FairQueue<Submission>) -> Vec<Submission> {
    waiting.pop_batch(BATCH_TXNS_MAX, BATCH_BYTES_MAX, |submission| submission.size)
}

/// Removes and rejects the submissions for whose [`Submission::put_bytes`] `is_full` returns true.
fn reject_no_space(group: &mut Vec<Submission>, message: &str, mut is_full: impl FnMut(u64) -> bool) {
    for Submission { txn, reply, .. } in group.extract_if(.., |submission| is_full(submission.put_bytes())) {
        reply.reject(txn.seq, Code::NoSpace, message);
    }
}

fn reject_event(Submission { txn, reply, .. }: Submission, reason: String) {
    event_room::report_rejection(&reason);
    // The rejection counts as one by a prefix's quota, whatever limit the Event has met. Only then does a front-end
    // pass the reason on to its client, instead of reporting a full store.
    reply.reject_over_prefix_quota(txn.seq, reason);
}

/// Handle for submitting transactions. Cheap to clone.
#[derive(Clone)]
pub struct Proposer {
    /// Each submitter limits what it has pending. A shared limit would let one of them keep the others out.
    queue: mpsc::UnboundedSender<Submission>,
    quota: Arc<Quota>,
}

impl Proposer {
    /// Starts the task that batches transactions into entries. It ends when the last clone is dropped.
    pub fn start(node: Arc<Node>, store: Arc<Store>, member_id: u64, quota: Arc<Quota>, gate: WriteGate) -> Self {
        let (queue, arrivals) = mpsc::unbounded_channel();
        let in_flight = Arc::new(Semaphore::new(ENTRIES_IN_FLIGHT_MAX));
        let worker = ProposeWorker {
            node,
            store,
            member_id,
            quota: quota.clone(),
            gate,
            in_flight,
            batching: Batching::default(),
            unapplied: Arc::default(),
        };
        kuorum_raft::threads::spawn(worker.run(arrivals));
        Self { queue, quota }
    }

    /// Returns the quota against which transactions are checked.
    pub fn quota(&self) -> &Quota {
        &self.quota
    }

    /// Queues a transaction. It gets a reply, even if it cannot be proposed. Returns false if the member has stopped.
    pub fn submit(&self, submission: Submission) -> bool {
        self.queue.send(submission).is_ok()
    }
}

struct ProposeWorker {
    node: Arc<Node>,
    store: Arc<Store>,
    member_id: u64,
    quota: Arc<Quota>,
    gate: WriteGate,
    in_flight: Arc<Semaphore>,
    batching: Batching,
    /// Bytes of puts that are proposed and not yet in the counters.
    unapplied: Arc<AtomicU64>,
}

/// The right to have an entry in flight.
type Slot = OwnedSemaphorePermit;

/// How the wait for a [`Slot`] has ended.
enum Wait {
    Free(Slot),
    /// No slot will ever be free again.
    Stopped,
    /// The entries in flight make no progress.
    Stalled,
}

impl ProposeWorker {
    async fn run(mut self, mut arrivals: mpsc::UnboundedReceiver<Submission>) {
        let mut waiting = FairQueue::default();
        let mut slot_timeout = STALLED_AFTER;

        loop {
            if waiting.is_empty() {
                let Some(first) = arrivals.recv().await else { return };
                enqueue(&mut waiting, first);
            }

            // The transactions that arrive during this wait share the next entry. That is how batches form.
            let wait = self.wait_for_slot(slot_timeout).await;
            while let Ok(submission) = arrivals.try_recv() {
                enqueue(&mut waiting, submission);
            }

            match wait {
                Wait::Free(slot) => {
                    slot_timeout = STALLED_AFTER;
                    self.admit_and_propose(next_entry(&mut waiting), slot).await;
                }
                Wait::Stopped => return,
                Wait::Stalled => {
                    tracing::debug!("earlier entries are stalled; refusing the waiting transactions");
                    // Until a slot is free again, later transactions fail at once, and can try another member.
                    slot_timeout = Duration::ZERO;
                    let all = waiting.pop_batch(usize::MAX, usize::MAX, |_| 0);
                    all.into_iter().for_each(reply_not_leader);
                }
            }
        }
    }

    /// Waits until [`Batching`] no longer holds back the next entry, and then for a slot.
    async fn wait_for_slot(&mut self, timeout: Duration) -> Wait {
        let Self { node, batching, in_flight, .. } = self;
        let slot = async {
            batching.wait_for_turn().await;
            Arc::clone(in_flight).acquire_owned().await
        };

        match unless_stalled(node, timeout, slot).await {
            Ok(Ok(slot)) => Wait::Free(slot),
            Ok(Err(_closed)) => Wait::Stopped,
            Err(Stalled) => Wait::Stalled,
        }
    }

    /// Returns whether this member leads and has contact with a quorum. Unlike [`Node::is_leader`], it is false for a
    /// leader that is cut off, whose view of the free space may be outdated.
    fn is_active_leader(&self) -> bool {
        self.node.status().borrow().leader == Some(self.member_id)
    }

    /// Only a leader is about to open the gate, so any other member does not wait for it.
    async fn pass_gate(&mut self) -> bool {
        self.gate.is_open()
            || (self.node.is_leader() && tokio::time::timeout(STALLED_AFTER, self.gate.opened()).await.is_ok())
    }

    /// Rejects the transactions for which there is no room, and proposes the others as one entry.
    ///
    /// The four `reject_` methods reject nothing on a member that is not the leader. Its counters may be outdated, and
    /// the proposal will fail with an error that sends the client to the leader.
    async fn admit_and_propose(&mut self, mut group: Vec<Submission>, slot: Slot) {
        if !self.pass_gate().await {
            return group.into_iter().for_each(reply_not_leader);
        }

        self.reject_if_disk_low(&mut group);
        self.reject_events_without_room(&mut group);
        let reservation = self.reject_over_prefix_quotas(&mut group);
        self.reject_over_quota(&mut group).await;

        // Under the alarm NOSPACE, members reject every put, even one without limits. The alarm is therefore cleared
        // before this entry and raised again after it, and the entry's other puts are rejected here instead.
        let lifts_alarm = group.iter().any(|submission| submission.limits == Limits::None) && self.quota.is_alarmed();
        if lifts_alarm {
            reject_no_space(&mut group, SPACE_EXCEEDED, |bytes| bytes > 0);
            // If this fails, the members reject the put, and its submitter gets that error.
            let _ = tokio::time::timeout(STALLED_AFTER, self.quota.clear_alarm()).await;
        }

        if !group.is_empty() {
            self.propose(group, slot, reservation).await;
        }
        if lifts_alarm {
            // If this fails, the next put that does not fit raises the alarm.
            let _ = tokio::time::timeout(STALLED_AFTER, self.quota.raise_alarm()).await;
        }
    }

    /// Returns the bytes of the puts in flight. Call it before reading the store's counters: an entry that is applied
    /// in between then counts twice, whereas in the other order it would not count at all.
    fn unapplied_bytes(&self) -> u64 {
        self.unapplied.load(Ordering::Acquire)
    }

    fn reject_events_without_room(&self, group: &mut Vec<Submission>) {
        if !group.iter().any(Submission::is_limited_event) || !self.is_active_leader() {
            return;
        }

        let unapplied = self.unapplied_bytes();
        let quota_bytes = self.quota.free_bytes_for_events().saturating_sub(unapplied);
        let (disk_free_bytes, disk_reserve_bytes) = self.node.disk().bytes();
        let mut room = EventRoom::new(quota_bytes, disk_free_bytes, disk_reserve_bytes);

        for submission in std::mem::take(group) {
            if submission.is_limited_event()
                && let Err(reason) = room.take(submission.put_bytes())
            {
                reject_event(submission, reason.to_string());
            } else {
                group.push(submission);
            }
        }
    }

    /// Rejects the puts for which the quota of a prefix has no room, and reserves room for the others.
    fn reject_over_prefix_quotas(&self, group: &mut Vec<Submission>) -> Option<Reservation> {
        let quotas = self.store.prefix_quotas()?;
        if !self.is_active_leader() {
            return None;
        }

        let mut reservation = Reservation::new(quotas.clone());
        for submission in std::mem::take(group) {
            let reserved = match submission.limits {
                Limits::All => reservation.add(&submission.txn),
                Limits::Store | Limits::None => Ok(()),
            };
            match reserved {
                Ok(()) => group.push(submission),
                Err(exceeded @ Exceeded::Events { .. }) => reject_event(submission, exceeded.to_string()),
                Err(exceeded) => submission
                    .reply
                    .reject_over_prefix_quota(submission.txn.seq, exceeded.to_string()),
            }
        }
        Some(reservation)
    }

    /// Rejects puts while disk space is low, keeping the reserve for deletes and compaction. No alarm is raised, so
    /// puts resume as soon as there is space.
    fn reject_if_disk_low(&self, group: &mut Vec<Submission>) {
        if self.node.has_disk_space() || !self.is_active_leader() {
            return;
        }
        reject_no_space(group, "no space on the disk of the store", |bytes| bytes > 0);
    }

    /// Rejects the puts for which the quota has no room, even after [`Quota::make_room`].
    async fn reject_over_quota(&mut self, group: &mut Vec<Submission>) {
        let bytes: u64 = group.iter().map(Submission::put_bytes).sum();
        let unapplied = self.unapplied_bytes();
        let fits = bytes + unapplied <= self.quota.free_bytes() && !self.quota.is_alarmed();
        if bytes == 0 || fits || !self.is_active_leader() {
            return;
        }

        let make_room = async {
            // The counters are exact only when no other entry is in flight, so this takes all the other slots.
            let _others = self.in_flight.acquire_many(ENTRIES_IN_FLIGHT_MAX as u32 - 1).await;
            self.quota.make_room(bytes).await
        };
        let Ok(Ok(mut free)) = unless_stalled(&self.node, STALLED_AFTER, make_room).await else {
            // This member has stalled or lost its leadership, so the clients should try another one.
            return group.drain(..).for_each(reply_not_leader);
        };
        reject_no_space(group, SPACE_EXCEEDED, |bytes| {
            let is_full = bytes > free;
            if !is_full {
                free -= bytes;
            }
            is_full
        });
    }

    async fn propose(&mut self, group: Vec<Submission>, slot: Slot, reservation: Option<Reservation>) {
        metrics::histogram!("kuorum_group_commit_transactions").record(group.len() as f64);
        let put_bytes: u64 = group.iter().map(Submission::put_bytes).sum();
        let size: usize = group.iter().map(|submission| submission.size).sum();
        tracing::debug!(transactions = group.len(), bytes = size, "proposing an entry");

        let mut txns = Vec::with_capacity(group.len());
        let mut replies = Vec::with_capacity(group.len());
        for Submission { client_id, acked_below, txn, reply, .. } in group {
            replies.push((txn.seq, reply));
            txns.push(command::ClientTxn { client_id, acked_below, txn: Some(txn) });
        }

        let time_ms = self.store.clock().now_ms();
        let command = encode(&self.node, time_ms, command::Body::Batch(command::Batch { txns }));
        let proposal = match self.node.propose(command.clone()).await {
            Ok(proposal) => proposal,
            Err(error) => return send_replies(replies, Err(error)),
        };
        self.unapplied.fetch_add(put_bytes, Ordering::Relaxed);

        let entry = EntryInFlight {
            command,
            proposal,
            replies,
            reservation,
            put_bytes,
            slot,
            undecided: self.batching.record_proposal(size),
        };
        tokio::spawn(entry.finish(self.node.clone(), self.unapplied.clone()));
    }
}

/// A proposed entry, with everything that it holds until it has an outcome.
struct EntryInFlight {
    command: Bytes,
    proposal: Proposal,
    /// The sequence number and the reply of each transaction, in the entry's order.
    replies: Vec<(u64, Reply)>,
    reservation: Option<Reservation>,
    /// Its part of [`ProposeWorker::unapplied`].
    put_bytes: u64,
    slot: Slot,
    /// Until it is dropped, [`Batching`] may hold back later entries.
    undecided: Undecided,
}

impl EntryInFlight {
    /// Waits for the outcome, replies to the submitters, and frees what the entry holds.
    async fn finish(self, node: Arc<Node>, unapplied: Arc<AtomicU64>) {
        let Self {
            command,
            proposal,
            replies,
            reservation,
            put_bytes,
            slot,
            undecided,
        } = self;
        let mut applied = std::pin::pin!(await_with_lease_retry(&node, command, proposal));
        match unless_stalled(&node, STALLED_AFTER, &mut applied).await {
            Ok(outcome) => {
                // The prefix's account now has the puts. The reservation is freed before the replies, or a client's
                // next put could be rejected because its last one still counts twice.
                drop(reservation);
                send_replies(replies, outcome.map(|(_, response)| response));
            }
            Err(Stalled) => {
                tracing::debug!("an entry is not applied after {STALLED_AFTER:?}; its outcome is unknown");
                send_replies(replies, Err(ProposeError::OutcomeUnknown));
                // The entry keeps its slot until it is decided, because more entries would only lengthen the wait.
                let _ = applied.await;
            }
        }

        unapplied.fetch_sub(put_bytes, Ordering::Release);
        drop(slot);
        drop(undecided);
    }
}

/// A wait has timed out, and no slow link explains that.
struct Stalled;

/// Awaits `future` for `timeout`, and for longer while an entry is still on its way over a slow link.
async fn unless_stalled<T>(node: &Node, mut timeout: Duration, future: impl Future<Output = T>) -> Result<T, Stalled> {
    let mut future = std::pin::pin!(future);
    loop {
        match tokio::time::timeout(timeout, &mut future).await {
            Ok(output) => return Ok(output),
            Err(_) if node.is_transmitting(STALLED_AFTER) => timeout = STALLED_AFTER,
            Err(_) => return Err(Stalled),
        }
    }
}

/// Waits for an entry's outcome. A leader whose lease has expired rejects entries without proposing them. This happens
/// briefly on high-latency links, so the entry is retried.
async fn await_with_lease_retry(
    node: &Node,
    command: Bytes,
    first: Proposal,
) -> Result<(u64, CommandResult), ProposeError> {
    let started = Instant::now();
    let mut outcome = first.await;
    while matches!(outcome, Err(ProposeError::NotLeader(None))) && node.is_leader() && started.elapsed() < LEASE_GAP_MAX
    {
        tokio::time::sleep(LEASE_GAP_PAUSE).await;
        outcome = node.propose(command.clone()).await?.await;
    }
    outcome
}

/// Reports that the transaction was not proposed. The client may retry on any member.
fn reply_not_leader(submission: Submission) {
    submission.reply.send(TxnReply::NotLeader);
}

#[cfg(test)]
mod tests {
    use kuorum_storage_testing::{compare, put};

    use super::*;

    #[test]
    fn only_confined_transactions_fill_an_entry_by_their_cost() {
        let txn = v1::Txn {
            seq: 1,
            compares: vec![compare("/a", 1)],
            ops: vec![put("/a", vec![0; 1_500])],
        };

        let count = |adjust: fn(Submission) -> Submission| {
            let mut waiting = FairQueue::default();
            for _ in 0..2 * BATCH_TXNS_MAX {
                let reply = Reply::new(mpsc::unbounded_channel().0, None);
                let submission = adjust(Submission::new(Bytes::new(), 0, txn.clone(), Limits::All, reply));
                enqueue(&mut waiting, submission);
            }
            next_entry(&mut waiting).len()
        };
        assert_eq!(count(|trusted| trusted), BATCH_TXNS_MAX);
        assert_eq!(count(|submission| submission.for_tenant("/a/".into(), BATCH_BYTES_MAX / 8)), 8);
    }
}
