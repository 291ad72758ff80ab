//! Submits commands to the log, and waits for their results.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use kuorum_proto::CommandResult;
use openraft::{errors::ClientWriteError, impls::ProgressResponder, raft::ClientWriteResult};
use tokio::sync::oneshot;

use super::Node;
use crate::{
    error::ProposeError,
    status::leader_of,
    types::{Command, TypeConfig},
};

/// Maximum proposal size. A proposal and its framing must fit in one peer message.
pub const PROPOSAL_BYTES_MAX: usize = 32 << 20;
const _: () = assert!(2 * PROPOSAL_BYTES_MAX <= kuorum_proto::MESSAGE_BYTES_MAX);

impl Node {
    /// Submits a command to the log. Returns once the command is queued; log order is call order. Many proposals may be
    /// in flight.
    ///
    /// # Errors
    /// [`ProposeError::TooLarge`] or [`ProposeError::Stopped`]. The returned [`Proposal`] reports a non-leader.
    pub async fn propose(&self, command: Bytes) -> Result<Proposal, ProposeError> {
        if command.len() > PROPOSAL_BYTES_MAX {
            return Err(ProposeError::TooLarge(command.len()));
        }
        let (responder, outcome) = ProgressResponder::complete_only();
        let accepted = self.inner.raft.client_write_ff(Command(command), Some(responder)).await;
        accepted.map(|()| Proposal { outcome }).map_err(|_| ProposeError::Stopped)
    }
}

/// A pending proposal. Resolves to its log index and the state machine's response once it is applied locally. Dropping
/// it does not cancel the proposal.
#[must_use = "a proposal may fail after it was accepted"]
pub struct Proposal {
    outcome: oneshot::Receiver<ClientWriteResult<TypeConfig>>,
}

impl Future for Proposal {
    type Output = Result<(u64, CommandResult), ProposeError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.outcome).poll(cx).map(|outcome| match outcome {
            Ok(Ok(written)) => written
                .data
                .map(|response| (written.log_id.index, response))
                .ok_or(ProposeError::OutcomeUnknown),
            Ok(Err(ClientWriteError::ForwardToLeader(forward))) => {
                Err(ProposeError::NotLeader(leader_of(forward.leader_id, forward.leader_node)))
            }
            Ok(Err(_)) => Err(ProposeError::OutcomeUnknown),
            Err(_) => Err(ProposeError::Stopped),
        })
    }
}
