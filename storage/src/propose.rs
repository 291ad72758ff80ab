//! Group commit: all waiting transactions become one log entry. An idle store proposes immediately. A busy one fills
//! the next entry while earlier ones are in flight, so many transactions share an fsync and a round trip.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kuorum_proto::v1::{self, command, op, txn_result};
use kuorum_raft::{Node, Proposal, ProposeError};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::clock::wall_clock_ms;
use crate::feature_level::{Requirement, WALL_TIME_LEVEL};
use crate::machine::{Machine, Store};
use crate::mvcc::CommandResult;
use crate::quota::Quota;

/// Maximum transactions per entry: enough to amortize an entry's fixed cost, and few enough to apply within a
/// millisecond.
const BATCH_TXNS_MAX: usize = 512;
/// Maximum bytes per entry, which keeps replication smooth. A larger transaction gets an entry of its own.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Maximum entries in flight. A small number makes batches form, and more than one keeps the disk and the network busy
/// concurrently.
const ENTRIES_IN_FLIGHT_MAX: usize = 2;
/// Maximum queued transactions. Beyond this, submitters block and backpressure reaches the clients.
const QUEUE_MAX: usize = 4_096;

/// An entry that takes longer has lost its quorum or is on a stalled disk. Its transactions fail with an unknown
/// outcome, and it keeps its in-flight slot. Longer than a write to a loaded disk, shorter than a front-end's timeout.
const STALLED_AFTER: Duration = Duration::from_secs(2);

/// How long a leader with an expired lease retries an entry. Longer than a healthy leader's lease gaps, and short
/// enough for clients to fail over to a new leader.
const LEASE_GAP_MAX: Duration = Duration::from_millis(500);
/// Short, because a new leader has no lease until its first round trip, and every write after a failover waits for it.
const LEASE_GAP_PAUSE: Duration = Duration::from_millis(2);

/// The response to a submitted transaction.
#[derive(Debug)]
pub enum TxnReply {
    Result(v1::TxnResult),
    /// The transaction was not proposed, because this member is not the leader or is stalled.
    NotLeader,
}

struct PendingTxn {
    txn: command::ClientTxn,
    seq: u64,
    bytes: usize,
    puts: bool,
    reply: mpsc::UnboundedSender<TxnReply>,
}

/// Handle for submitting transactions. Cheap to clone.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::Sender<PendingTxn>,
}

impl Proposer {
    /// Starts the task that batches transactions into entries. It ends when the last clone is dropped.
    pub fn start(node: Arc<Node<Machine>>, store: Arc<Store>, member_id: u64, quota: Arc<Quota>) -> Self {
        let (queue, waiting) = mpsc::channel(QUEUE_MAX);
        let in_flight = Arc::new(Semaphore::new(ENTRIES_IN_FLIGHT_MAX));
        let worker = ProposeWorker { node, store, member_id, quota, in_flight, unapplied: Arc::default() };
        tokio::spawn(worker.run(waiting));
        Self { queue }
    }

    /// Queues a transaction, waiting while the queue is full. The response is sent to `reply`, even if the transaction
    /// cannot be proposed. Returns false if the member has stopped.
    pub async fn submit(
        &self,
        client_id: Bytes,
        acked_below: u64,
        txn: v1::Txn,
        reply: mpsc::UnboundedSender<TxnReply>,
    ) -> bool {
        let (seq, bytes) = (txn.seq, txn.encoded_len());
        let puts = txn.ops.iter().any(|op| matches!(op.op, Some(op::Op::Put(_))));
        let txn = command::ClientTxn { client_id, acked_below, txn: Some(txn) };
        self.queue.send(PendingTxn { txn, seq, bytes, puts, reply }).await.is_ok()
    }
}

struct ProposeWorker {
    node: Arc<Node<Machine>>,
    store: Arc<Store>,
    member_id: u64,
    quota: Arc<Quota>,
    in_flight: Arc<Semaphore>,
    /// Bytes of puts that are proposed and not yet in the counters.
    unapplied: Arc<AtomicU64>,
}

impl ProposeWorker {
    async fn run(self, mut waiting: mpsc::Receiver<PendingTxn>) {
        let mut next = None;
        // How long to wait for an in-flight slot. After one timeout, fail fast until a slot is free again.
        let mut slot_timeout = STALLED_AFTER;
        loop {
            let first: PendingTxn = match next.take() {
                Some(pending) => pending,
                None => match waiting.recv().await {
                    Some(pending) => pending,
                    None => return,
                },
            };
            let permit = match tokio::time::timeout(slot_timeout, self.in_flight.clone().acquire_owned()).await {
                Ok(Ok(permit)) => permit,
                Ok(Err(_)) => return,
                Err(_) => {
                    slot_timeout = Duration::ZERO;
                    reply_not_leader(first);
                    while let Ok(pending) = waiting.try_recv() {
                        reply_not_leader(pending);
                    }
                    continue;
                }
            };
            slot_timeout = STALLED_AFTER;
            let mut bytes = first.bytes;
            let mut group = vec![first];
            while group.len() < BATCH_TXNS_MAX {
                match waiting.try_recv() {
                    Ok(pending) if bytes + pending.bytes > BATCH_BYTES_MAX => {
                        next = Some(pending);
                        break;
                    }
                    Ok(pending) => {
                        bytes += pending.bytes;
                        group.push(pending);
                    }
                    Err(_) => break,
                }
            }
            self.reject_if_disk_low(&mut group);
            self.reject_over_quota(&mut group).await;
            if !group.is_empty() {
                self.propose(group, permit).await;
            }
        }
    }

    /// Rejects puts while disk space is low, keeping the reserve for deletes and compaction. No alarm is raised, so
    /// puts resume as soon as there is space.
    fn reject_if_disk_low(&self, group: &mut Vec<PendingTxn>) {
        if self.node.has_disk_space() || self.node.status().borrow().leader != Some(self.member_id) {
            return;
        }
        group.retain(|pending| {
            if pending.puts {
                let code = txn_result::rejected::Code::NoSpace;
                let _ = pending.reply.send(rejected(pending.seq, code, "no space on the disk of the store"));
            }
            !pending.puts
        });
    }

    /// Rejects the puts for which the quota has no room, even after [`Quota::make_room`].
    async fn reject_over_quota(&self, group: &mut Vec<PendingTxn>) {
        let bytes: u64 = group.iter().filter(|p| p.puts).map(|p| p.bytes as u64).sum();
        // Read before the counters, so that an entry that is applied in between is not missed.
        let unapplied = self.unapplied.load(Ordering::Acquire);
        let fits = bytes + unapplied <= self.quota.free_bytes() && !self.quota.is_alarmed();
        if bytes == 0 || fits || self.node.status().borrow().leader != Some(self.member_id) {
            return;
        }
        let make_room = async {
            // The counters are exact only when no other entry is in flight.
            let _others = self.in_flight.acquire_many(ENTRIES_IN_FLIGHT_MAX as u32 - 1).await;
            self.quota.make_room(bytes).await
        };
        let Ok(Ok(mut free)) = tokio::time::timeout(STALLED_AFTER, make_room).await else {
            return group.drain(..).for_each(reply_not_leader);
        };
        group.retain(|pending| {
            let needed = if pending.puts { pending.bytes as u64 } else { 0 };
            if needed > free {
                let code = txn_result::rejected::Code::NoSpace;
                let _ = pending.reply.send(rejected(pending.seq, code, "database space exceeded"));
                return false;
            }
            free -= needed;
            true
        });
    }

    async fn propose(&self, group: Vec<PendingTxn>, permit: OwnedSemaphorePermit) {
        metrics::histogram!("kuorum_group_commit_transactions").record(group.len() as f64);
        let bytes: usize = group.iter().filter(|p| p.puts).map(|p| p.bytes).sum();
        let (txns, replies): (Vec<_>, Vec<_>) = group.into_iter().map(|p| (p.txn, (p.seq, p.reply))).unzip();
        let time_ms = self.store.clock().now_ms();
        let command = encode(&self.node, time_ms, command::Body::Batch(command::Batch { txns }));
        let proposal = match self.node.propose(command.clone()).await {
            Ok(proposal) => proposal,
            Err(error) => return send_replies(replies, Err(error)),
        };
        self.unapplied.fetch_add(bytes as u64, Ordering::Relaxed);
        let (node, unapplied) = (self.node.clone(), self.unapplied.clone());
        tokio::spawn(async move {
            let mut applied = std::pin::pin!(await_with_lease_retry(&node, command, proposal));
            match tokio::time::timeout(STALLED_AFTER, &mut applied).await {
                Ok(outcome) => send_replies(replies, outcome.map(|(_, response)| response)),
                Err(_) => {
                    send_replies(replies, Err(ProposeError::OutcomeUnknown));
                    // Keep the slot, because more entries would only lengthen the wait.
                    let _ = applied.await;
                }
            }
            unapplied.fetch_sub(bytes as u64, Ordering::Release);
            drop(permit);
        });
    }
}

/// Waits for an entry's outcome. A leader whose lease has expired rejects entries without proposing them. This happens
/// briefly on high-latency links, so the entry is retried.
async fn await_with_lease_retry(
    node: &Node<Machine>,
    command: Bytes,
    first: Proposal<CommandResult>,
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

/// Returns the reply to a transaction that is not applied.
pub fn rejected(seq: u64, code: txn_result::rejected::Code, message: &str) -> TxnReply {
    let rejected = txn_result::Rejected { code: code as i32, message: message.into() };
    TxnReply::Result(v1::TxnResult { seq, outcome: Some(txn_result::Outcome::Rejected(rejected)) })
}

/// Reports that the transaction was not proposed. The client may retry on any member.
fn reply_not_leader(pending: PendingTxn) {
    let _ = pending.reply.send(TxnReply::NotLeader);
}

/// Sends each submitter its result, ignoring those that have disconnected.
fn send_replies(replies: Vec<(u64, mpsc::UnboundedSender<TxnReply>)>, outcome: Result<CommandResult, ProposeError>) {
    match outcome {
        Ok(CommandResult::Txns(results)) if results.len() == replies.len() => {
            for ((_, reply), result) in replies.into_iter().zip(results) {
                let _ = reply.send(TxnReply::Result(result));
            }
        }
        Err(ProposeError::NotLeader(_)) => {
            for (_, reply) in replies {
                let _ = reply.send(TxnReply::NotLeader);
            }
        }
        outcome => {
            use txn_result::rejected::Code;
            let (code, message) = match outcome {
                Err(error @ ProposeError::TooLarge(_)) => (Code::TooLarge, error.to_string()),
                Err(error) => (Code::OutcomeUnknown, error.to_string()),
                Ok(_) => (Code::OutcomeUnknown, "unexpected result type for a transaction batch".to_string()),
            };
            metrics::counter!("etcd_server_proposals_failed_total").increment(replies.len() as u64);
            for (seq, reply) in replies {
                let _ = reply.send(rejected(seq, code, &message));
            }
        }
    }
}

/// Proposes a single time-independent command and waits for its result.
///
/// # Errors
/// As [`Node::propose`].
pub async fn propose(node: &Node<Machine>, body: command::Body) -> Result<CommandResult, ProposeError> {
    propose_at(node, 0, body).await
}

/// Proposes a single command at the given store time and waits for its result.
///
/// # Errors
/// As [`Node::propose`].
pub async fn propose_at(
    node: &Node<Machine>,
    time_ms: u64,
    body: command::Body,
) -> Result<CommandResult, ProposeError> {
    let requirement = Requirement::of(&body);
    if !requirement.is_met(node) {
        return Err(ProposeError::FeatureLevel(requirement.to_string()));
    }
    let (_, applied) = node.propose(encode(node, time_ms, body)).await?.await?;
    Ok(applied)
}

fn encode(node: &Node<Machine>, time_ms: u64, body: command::Body) -> Bytes {
    let wall_time_ms = if node.feature_level() >= WALL_TIME_LEVEL { wall_clock_ms() } else { 0 };
    v1::Command { time_ms, wall_time_ms, body: Some(body) }.encode_to_vec().into()
}
