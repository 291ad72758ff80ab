//! Carries the outcome of a transaction back to its submitter, with the budget that the transaction holds.

use kuorum_proto::v1::TxnResult;
use kuorum_proto::v1::txn_result::rejected::Code;
use kuorum_proto::v1::txn_result::{Outcome, Rejected};
use kuorum_raft::ProposeError;
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use crate::mvcc::CommandResult;

/// The response to a submitted transaction.
#[derive(Debug)]
pub enum TxnReply {
    Result(TxnResult),
    /// The transaction was not proposed, because this member is not the leader or is stalled.
    NotLeader,
}

/// A channel of replies. The receiver frees a transaction's budget by dropping the permit.
pub type Replies = mpsc::UnboundedSender<(TxnReply, Option<OwnedSemaphorePermit>)>;

/// Where the reply to one transaction goes.
pub struct Reply {
    replies: Replies,
    permit: Option<OwnedSemaphorePermit>,
    /// Whether the permit counts bytes, and must cover the result.
    counts_bytes: bool,
    /// The tenant's share of the log. Unlike `permit`, it is freed when the reply is queued, so a client that does not
    /// read its results cannot keep it.
    _unapplied: Option<OwnedSemaphorePermit>,
}

impl Reply {
    pub fn new(replies: Replies, slot: Option<OwnedSemaphorePermit>) -> Self {
        Self { replies, permit: slot, counts_bytes: false, _unapplied: None }
    }

    /// Creates a reply whose result must fit into `bytes`, or into what their semaphore has left.
    pub fn within(replies: Replies, bytes: Option<OwnedSemaphorePermit>) -> Self {
        Self { replies, permit: bytes, counts_bytes: true, _unapplied: None }
    }

    /// Keeps `permit` until the transaction has its outcome.
    pub fn holding(self, permit: Option<OwnedSemaphorePermit>) -> Self {
        Self { _unapplied: permit, ..self }
    }

    pub fn reject(self, seq: u64, code: Code, message: &str) {
        self.send_rejection(
            seq,
            Rejected {
                code: code as i32,
                message: message.into(),
                is_prefix_quota: false,
            },
        );
    }

    pub(super) fn reject_over_prefix_quota(self, seq: u64, message: String) {
        self.send_rejection(seq, Rejected { code: Code::NoSpace as i32, message, is_prefix_quota: true });
    }

    fn send_rejection(self, seq: u64, rejected: Rejected) {
        self.send(TxnReply::Result(TxnResult { seq, outcome: Some(Outcome::Rejected(rejected)) }));
    }

    /// Sends the reply, unless the submitter has disconnected.
    pub(super) fn send(mut self, reply: TxnReply) {
        // A failed compare returns a value, which may have grown since the transaction was measured. If the budget has
        // no room for it, the transaction is reported as rejected. That is also true, because it had no effect.
        if let TxnReply::Result(TxnResult { seq, outcome: Some(Outcome::Failed(failed)) }) = &reply
            && !self.make_room(failed.encoded_len())
        {
            return self.reject(*seq, Code::Overloaded, "the prefix has too many bytes of results in flight");
        }
        let _ = self.replies.send((reply, self.permit));
    }

    /// Grows the permit until it covers a result of `bytes`. Returns false if its semaphore has too little left.
    fn make_room(&mut self, bytes: usize) -> bool {
        if !self.counts_bytes {
            return true;
        }
        let Some(held) = &mut self.permit else { return true };

        let missing = bytes.saturating_sub(held.num_permits()) as u32;
        let Ok(more) = held.semaphore().clone().try_acquire_many_owned(missing) else {
            return false;
        };
        held.merge(more);
        true
    }
}

/// Sends each submitter of an entry its result.
pub(super) fn send_replies(replies: Vec<(u64, Reply)>, outcome: Result<CommandResult, ProposeError>) {
    match outcome {
        Ok(CommandResult::Txns(results)) if results.len() == replies.len() => {
            for ((_, reply), result) in replies.into_iter().zip(results) {
                reply.send(TxnReply::Result(result));
            }
        }
        Err(ProposeError::NotLeader(_)) => {
            for (_, reply) in replies {
                reply.send(TxnReply::NotLeader);
            }
        }
        outcome => {
            let (code, message) = match outcome {
                Err(error @ ProposeError::TooLarge(_)) => (Code::TooLarge, error.to_string()),
                Err(error) => (Code::OutcomeUnknown, error.to_string()),
                Ok(_) => (Code::OutcomeUnknown, "unexpected result type for a transaction batch".to_string()),
            };
            metrics::counter!("etcd_server_proposals_failed_total").increment(replies.len() as u64);
            for (seq, reply) in replies {
                reply.reject(seq, code, &message);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::Arc;

    use kuorum_proto::v1::KeyValue;
    use kuorum_proto::v1::txn_result::CompareFailed;
    use tokio::sync::Semaphore;

    use super::*;

    #[test]
    fn result_that_outgrows_the_budget_becomes_a_rejection() {
        let budget = Arc::new(Semaphore::new(1500));
        let (replies, mut unread) = mpsc::unbounded_channel();
        let current = Some(KeyValue { value: vec![0; 1000].into(), ..Default::default() });
        let outcome = Some(Outcome::Failed(CompareFailed { current, ..Default::default() }));
        for seq in 0..2 {
            let reply = Reply::within(replies.clone(), budget.clone().try_acquire_many_owned(10).ok());
            reply.send(TxnReply::Result(TxnResult { seq, outcome: outcome.clone() }));
        }

        let mut next = || match unread.try_recv().unwrap().0 {
            TxnReply::Result(result) => result.outcome,
            TxnReply::NotLeader => None,
        };
        assert_eq!(next(), outcome);
        assert_matches!(next(), Some(Outcome::Rejected(rejected)) if rejected.code() == Code::Overloaded);
        assert_eq!(budget.available_permits(), 1500);
    }
}
