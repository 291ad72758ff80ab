//! Starts a leadership transfer, and ends one that fails.
//!
//! The pinned openraft stays in a transfer until another member is elected: it sends no heartbeats, rejects proposals
//! and never campaigns. If only the old leader has the log to win, the cluster would stay without a leader.

use std::time::Duration;

use openraft::{async_runtime::watch::WatchReceiver, raft::VoteRequest};

use crate::{
    core_state,
    error::AdminError,
    machine::Raft,
    ports::{self, NodeId},
    types::Vote,
};

/// No member has this id, and every candidate of the same term ranks above it.
const NOBODY: NodeId = 0;

/// Asks `to` to take over. If this member still leads after `timeout`, it steps down and may be elected again.
pub(crate) async fn begin_transfer(raft: &Raft, to: NodeId, timeout: Duration) -> Result<(), AdminError> {
    let (id, vote) = {
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        (metrics.id, metrics.vote)
    };
    if !vote.committed || vote.leader_id.node_id != id {
        return Err(AdminError::NotLeader(None));
    }
    // A task of its own, because the caller may be canceled.
    tokio::spawn(step_down_after(raft.clone(), vote, timeout));
    raft.trigger().transfer_leader(to).await.map_err(|_| AdminError::Stopped)
}

async fn step_down_after(raft: Raft, leadership: Vote, timeout: Duration) {
    tokio::time::sleep(timeout).await;
    let state = core_state::read(&raft, |state| (*state.vote_ref(), state.log_ids.last().copied())).await;
    let Some((_, last_log_id)) = state.filter(|(vote, _)| *vote == leadership) else { return };
    tracing::warn!("no member has taken over the leadership within {timeout:?}: stepping down for an election");
    // openraft has no call to step down. A vote in the next term has that effect, and this one binds to no candidate.
    let vote = ports::Vote { term: leadership.leader_id.term + 1, node_id: NOBODY, committed: false }.into();
    let _ = raft.vote(VoteRequest { vote, last_log_id, leadership_transfer: true }).await;
}
