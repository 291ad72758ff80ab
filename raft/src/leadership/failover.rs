//! Elects a new leader as soon as the old one's process is gone, without waiting for the election timeout.
//!
//! A follower has *lost* its leader when all append streams from it are closed and it refuses a new connection. The
//! follower then asks the other voters, in a pre-vote that changes no state. If a quorum has lost the leader, each on
//! its own evidence, the most up-to-date of them starts an election that overrides the leader's lease. In every other
//! case the election timeout applies. See `docs/decisions/consensus.md`.

use std::{collections::BTreeMap, error::Error, io, sync::Arc, time::Duration};

use futures_util::future::join_all;
use kuorum_platform::backoff::Backoff;
use kuorum_proto::v1::{self, raft_client::RaftClient};
use openraft::raft::TransferLeaderRequest;
use tonic::{Status, transport::Channel};

use crate::{
    core_state,
    machine::Raft,
    network::client::{Transport, with_timeout},
    observed::leader_link::{LinkState, Streams},
    ports::{LogId, Member, Membership, NodeId, StoredMembership, Vote},
};

/// The first pause between attempts, which then doubles. A dying process closes its sockets within about this time.
const RETRY_MIN: Duration = Duration::from_millis(2);

/// The last log entry of each voter that has lost the leader.
type Witnesses = BTreeMap<NodeId, Option<LogId>>;

/// The task that watches the link to the leader.
pub(crate) struct Failover {
    pub(crate) raft: Raft,
    pub(crate) transport: Arc<Transport>,
    /// The longest election timeout. After it, the ordinary election has begun.
    pub(crate) election_timeout: Duration,
}

impl Failover {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let mut link = self.transport.observed.leader.subscribe();
        loop {
            let state = *link.borrow_and_update();
            let react = async {
                let _ = tokio::time::timeout(self.election_timeout, self.react(state)).await;
                std::future::pending().await
            };
            tokio::select! {
                biased;
                // `self` owns the sender, so this cannot fail.
                _ = link.changed() => {}
                () = react => {}
            }
        }
    }

    /// Takes the next step of a failover. [`Self::run`] cancels it, and calls it again, whenever the link changes.
    async fn react(&self, link: LinkState) {
        let Some(leader) = link.leader else { return };
        if matches!(link.streams, Streams::Open(_)) {
            return;
        }

        let mut backoff = Backoff::doubling(RETRY_MIN, self.election_timeout);
        while let Some((last, membership)) = self.state_under(leader).await {
            let Some(member) = membership.members.get(&leader.node_id) else {
                return;
            };

            if link.streams == Streams::Closed {
                // A live leader closes streams too, so this member first needs evidence of its own. Marking the leader
                // as lost changes the link, and the next call takes the other branch.
                if self.refuses_connections(leader, member).await {
                    tracing::debug!("leader {} refuses connections: asking the other voters", member.name);
                    self.transport.observed.elections.expect_failover();
                    return self.transport.observed.leader.mark_lost(leader, last);
                }
            } else if wins(self.transport.id, &self.pre_vote(leader, last, &membership).await, &membership) {
                tracing::info!("leader {} is gone, as a quorum confirms: starting an election", member.name);
                // This is openraft's only way to an election that voters join despite the leader's lease.
                let election = TransferLeaderRequest::new(leader.into(), self.transport.id, None);
                // If the core declines, the election timeout still applies.
                let _ = self.raft.handle_transfer_leader(election).await;
                return;
            }

            tokio::time::sleep(backoff.delay()).await;
            backoff.grow();
        }
    }

    /// Returns the last log entry and the membership, if this member is still a voter that follows `leader`. The Raft
    /// core responds after it has handled every append that was received.
    async fn state_under(&self, leader: Vote) -> Option<(Option<LogId>, Membership)> {
        let state = core_state::read(&self.raft, |state| {
            (*state.vote_ref(), state.log_ids.last().copied(), state.membership_state.effective().clone())
        });
        let (vote, last, stored) = state.await?;
        let membership = StoredMembership::from((*stored).clone()).membership;
        let follows = Vote::from(vote) == leader && membership.is_voter(self.transport.id);
        follows.then(|| (last.map(LogId::from), membership))
    }

    async fn refuses_connections(&self, leader: Vote, member: &Member) -> bool {
        let Ok(client) = self.transport.dedicated(leader.node_id, member) else {
            return false;
        };
        self.ask(client, leader.node_id, member, leader)
            .await
            .is_err_and(|status| is_refusal(&status))
    }

    /// Asks the other voters whether they have lost `leader`, as this member has.
    async fn pre_vote(&self, leader: Vote, last: Option<LogId>, membership: &Membership) -> Witnesses {
        let is_asked = |id: NodeId| membership.is_voter(id) && id != leader.node_id && id != self.transport.id;
        let asked = membership
            .members
            .iter()
            .filter(|(id, _)| is_asked(**id))
            .map(|(id, member)| async move {
                let client = self.transport.control(*id, member).ok()?;
                let response = self.ask(client, *id, member, leader).await.ok()?;
                response.lost.then(|| (*id, response.last.map(LogId::from)))
            });

        join_all(asked)
            .await
            .into_iter()
            .flatten()
            .chain([(self.transport.id, last)])
            .collect()
    }

    async fn ask(
        &self,
        mut client: RaftClient<Channel>,
        id: NodeId,
        member: &Member,
        leader: Vote,
    ) -> Result<v1::LeaderLostResponse, Status> {
        let request = self
            .transport
            .request(id, member, v1::LeaderLostRequest { leader: Some(leader.into()) });
        // A voter that does not respond must not delay the others for long.
        with_timeout(self.election_timeout / 5, client.leader_lost(request)).await
    }
}

/// Returns whether the witnesses are a quorum and `id` is their one candidate, so that the vote is not split.
fn wins(id: NodeId, witnesses: &Witnesses, membership: &Membership) -> bool {
    let candidate = witnesses.iter().max_by_key(|(id, last)| (**last, **id)).map(|(id, _)| *id);
    candidate == Some(id) && membership.is_quorum(|voter| witnesses.contains_key(&voter))
}

/// Returns whether a new connection was refused or reset, or closed at once, as a proxy does without its backend.
fn is_refusal(status: &Status) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
    std::iter::successors(status.source(), |error| (*error).source())
        .filter_map(|error| error.downcast_ref::<io::Error>())
        .any(|error| matches!(error.kind(), ConnectionRefused | ConnectionReset | BrokenPipe | UnexpectedEof))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn winners(voters: &[&[NodeId]], logs: &[(NodeId, u64)]) -> Vec<NodeId> {
        let voters = voters.iter().map(|set| set.iter().copied().collect()).collect();
        let membership = Membership { voters, ..Membership::default() };
        let witnesses: Witnesses = logs
            .iter()
            .map(|&(id, index)| (id, Some(LogId { term: 1, node_id: 1, index })))
            .collect();
        witnesses
            .keys()
            .copied()
            .filter(|id| wins(*id, &witnesses, &membership))
            .collect()
    }

    #[test]
    fn a_quorum_of_witnesses_has_one_candidate() {
        assert_eq!(winners(&[&[1, 2, 3]], &[(2, 8), (3, 7)]), [2], "the longer log");
        assert_eq!(winners(&[&[1, 2, 3]], &[(2, 7), (3, 7)]), [3], "the higher id");
        assert_eq!(winners(&[&[1, 2, 3, 4, 5]], &[(2, 7), (3, 9), (4, 8), (5, 7)]), [3]);
        assert!(winners(&[&[1, 2, 3]], &[(2, 7)]).is_empty(), "one broken link");
        assert!(winners(&[&[1, 2, 3, 4, 5]], &[(2, 7), (3, 7)]).is_empty(), "two broken links of four");
        assert!(winners(&[&[1, 2, 3], &[1, 2, 4]], &[(2, 7), (3, 7)]).is_empty(), "one half of a joint membership");
    }
}
