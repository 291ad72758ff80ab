//! Probes members, so that a membership change cannot leave the cluster without a quorum (etcd's
//! `--strict-reconfig-check`), nor a transfer without a leader. Earlier responses do not count, because a member may
//! have died a moment ago.

use std::{collections::BTreeSet, fmt, io, time::Duration};

use futures_util::{
    StreamExt,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use kuorum_proto::error::failure_reason;
use kuorum_proto::v1::{self, raft_client::RaftClient};
use openraft::async_runtime::watch::WatchReceiver;
use tonic::transport::Channel;

use crate::{
    error::AdminError,
    network::client::with_timeout,
    node::Node,
    ports::{Member, Membership, NodeId},
};

/// Lower bound of the probe timeout, which includes a TLS handshake on a loaded machine.
const PROBE_TIMEOUT_MIN: Duration = Duration::from_millis(1500);

/// A member that cannot count toward a quorum now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unavailable {
    name: String,
    problem: String,
}

impl fmt::Display for Unavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.name, self.problem)
    }
}

impl Node {
    /// Probes the other voters, and returns those that do not respond.
    pub fn unreachable_voters(&self) -> BoxFuture<'_, Vec<Unavailable>> {
        Box::pin(async move {
            let stored = self.status().borrow().membership.clone();
            let membership = &stored.membership;
            let others = membership
                .members
                .iter()
                .filter(|(id, _)| **id != self.id() && membership.is_voter(**id));
            let probes = others.map(|(id, member)| self.probe(*id, member, self.transport().control(*id, member)));
            join_all(probes).await.into_iter().filter_map(Result::err).collect()
        })
    }

    /// Checks that every voter set of `current` and `target` has a live majority, which the joint configuration needs,
    /// and that every new voter is live. Returns as soon as that is known.
    pub(super) async fn require_live_quorum(
        &self,
        current: &Membership,
        target: &Membership,
    ) -> Result<(), AdminError> {
        let voters: BTreeSet<NodeId> = current.voters.iter().chain(&target.voters).flatten().copied().collect();
        let check = |id: NodeId| async move { (id, self.check_voter(id, current, target).await) };
        let mut checks: FuturesUnordered<_> = voters.into_iter().map(check).collect();
        let mut live = BTreeSet::new();
        let mut unavailable = Vec::new();

        while let Some(objection) = objection(current, target, &live) {
            match checks.next().await {
                Some((id, Ok(()))) => live.extend([id]),
                Some((_, Err(member))) => unavailable.push(member.to_string()),
                None => {
                    unavailable.sort();
                    return Err(AdminError::Rejected(format!("{objection}: {}", unavailable.join("; "))));
                }
            }
        }
        Ok(())
    }

    /// Checks that a voter can take over the leadership. openraft does not check that, and stops serving as soon as a
    /// transfer begins.
    pub(super) async fn require_successor(&self, id: NodeId) -> Result<(), AdminError> {
        let stored = self.status().borrow().membership.clone();
        let checked = self.check_voter(id, &stored.membership, &stored.membership).await;
        checked.map_err(|member| AdminError::Rejected(format!("leadership was not transferred: {member}")))
    }

    /// Checks that a voter responds at the address that it will have, and stores the log.
    async fn check_voter(&self, id: NodeId, current: &Membership, target: &Membership) -> Result<(), Unavailable> {
        let Some(member) = target.members.get(&id).or(current.members.get(&id)) else {
            return Ok(());
        };

        let moves = current.members.get(&id).is_some_and(|old| old.peer_urls != member.peer_urls);
        let is_alone = target.voters.iter().flatten().all(|voter| *voter == id);

        // This member probes itself only at a new address, and only if other voters will have to reach it there.
        if id == self.id() && (!moves || is_alone) {
            return self.check_replication(id, member).await;
        }

        let client = if moves {
            self.transport().connector.channel(id, member).map(RaftClient::new)
        } else {
            self.transport().control(id, member)
        };
        self.probe(id, member, client).await?;
        // A member that moves cannot have received entries at its new address yet.
        if moves { Ok(()) } else { self.check_replication(id, member).await }
    }

    /// Sends a pre-vote for term 0, which changes nothing. Every version responds to it, from its Raft core.
    async fn probe(
        &self,
        id: NodeId,
        member: &Member,
        client: io::Result<RaftClient<Channel>>,
    ) -> Result<(), Unavailable> {
        let unavailable = |cause: String| Unavailable {
            name: member.name.clone(),
            problem: format!("does not respond at {} ({cause})", member.peer_urls.join(",")),
        };
        let mut client = client.map_err(|error| unavailable(error.to_string()))?;
        let vote = Some(v1::VoteState { term: 0, node_id: self.id(), committed: false });
        let request = self
            .transport()
            .request(id, member, v1::VoteRequest { vote, pre: true, ..Default::default() });
        let response = with_timeout(self.probe_timeout(), client.vote(request)).await;
        response.map(drop).map_err(|status| unavailable(failure_reason(&status)))
    }

    /// Rejects a member that responds but cannot help to commit, for example because its disk hangs or is full.
    async fn check_replication(&self, id: NodeId, member: &Member) -> Result<(), Unavailable> {
        let last = self.raft().metrics().borrow_watched().last_log_index;
        let caught_up = self.wait_for_metrics(|metrics| {
            let matched = *metrics.replication.as_ref()?.get(&id)?;
            (matched.map(|entry| entry.index) >= last).then_some(())
        });
        match tokio::time::timeout(self.probe_timeout(), caught_up).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(Unavailable {
                name: member.name.clone(),
                problem: "has not caught up with the log".into(),
            }),
        }
    }

    pub(super) fn probe_timeout(&self) -> Duration {
        self.config().election_timeout_max.max(PROBE_TIMEOUT_MIN)
    }
}

/// Returns why the change must not be made if only `live` members are available.
fn objection(current: &Membership, target: &Membership, live: &BTreeSet<NodeId>) -> Option<&'static str> {
    if !current.is_quorum(|id| live.contains(&id)) {
        return Some("the cluster has no quorum for this change");
    }
    if !target.is_quorum(|id| live.contains(&id)) {
        return Some("the cluster would have no quorum after this change");
    }

    let mut promoted = target.voters.iter().flatten().filter(|id| !current.is_voter(**id));
    promoted
        .any(|id| !live.contains(id))
        .then_some("a learner must be available to become a voter")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_and_new_voters_each_need_a_live_majority() {
        let voters = |ids: &[NodeId]| Membership {
            voters: vec![ids.iter().copied().collect()],
            ..Default::default()
        };
        let allowed = |current: &[NodeId], target: &[NodeId], live: &[NodeId]| {
            objection(&voters(current), &voters(target), &live.iter().copied().collect()).is_none()
        };
        assert!(allowed(&[1, 2, 3], &[1, 2], &[1, 2]), "the dead member is removed");
        assert!(!allowed(&[1, 2, 3], &[1, 3], &[1, 2]), "a live member is removed instead");
        assert!(!allowed(&[1, 2], &[1], &[1]), "the joint configuration needs the old majority");
        assert!(allowed(&[1, 2, 3, 4, 5], &[1, 2, 3, 5], &[1, 2, 3, 4]));
        assert!(allowed(&[1, 2, 3], &[1, 2, 3, 4], &[1, 2, 4]));
        assert!(!allowed(&[1, 2, 3], &[1, 2, 3, 4], &[1, 2, 3]), "the learner is dead");
    }
}
