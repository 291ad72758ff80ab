//! Membership changes and leadership transfer, run on the leader. Every membership change is rejected if it would leave
//! no live quorum.

mod change;
mod liveness;

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::BoxFuture;
use openraft::{
    async_runtime::watch::WatchReceiver,
    errors::{InitializeError, RaftError},
};

pub use liveness::Unavailable;

use crate::{
    error::AdminError,
    node::Node,
    ports::{LogId, Member, Membership, NodeId},
};

/// Maximum lag, in entries, at which a learner can be promoted. A lagging voter cannot help to commit.
const PROMOTE_LAG_MAX: u64 = 5000;

impl Node {
    /// Whether this member belongs to a cluster (has a log or has voted).
    ///
    /// # Errors
    /// [`AdminError::Stopped`].
    pub fn is_initialized(&self) -> BoxFuture<'_, Result<bool, AdminError>> {
        Box::pin(async move { self.raft().is_initialized().await.map_err(|_| AdminError::Stopped) })
    }

    /// Bootstraps a cluster with these voters. Every initial member calls this with the same map. Returns once the
    /// membership is durable, and does nothing on an initialized member.
    ///
    /// # Errors
    /// [`AdminError::Rejected`] if this member is not in `members`.
    pub fn initialize(&self, members: BTreeMap<NodeId, Member>) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move {
            match self.raft().initialize(members).await {
                Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
                Err(RaftError::APIError(error)) => Err(AdminError::Rejected(error.to_string())),
                Err(RaftError::Fatal(_)) => Err(AdminError::Stopped),
            }
        })
    }

    /// Adds a learner. Returns once the membership contains it.
    ///
    /// # Errors
    /// [`AdminError::Exists`] if the id, the name or a peer URL is in use.
    pub fn add_learner(&self, id: NodeId, member: Member) -> BoxFuture<'_, Result<(), AdminError>> {
        self.change_membership(Box::new(move |membership| {
            if let Some(other) = membership.members.values().find(|other| other.has_peer_url(&member.peer_urls)) {
                return Err(AdminError::Exists(format!("member {} has this peer URL already", other.name)));
            }
            add(membership, id, member)
        }))
    }

    /// Removes a member and adds a learner under a new id, in one membership change.
    ///
    /// # Errors
    /// If `old` is not a member or is the last voter.
    pub fn replace(&self, old: NodeId, new: NodeId, member: Member) -> BoxFuture<'_, Result<(), AdminError>> {
        self.change_membership(Box::new(move |membership| {
            remove(membership, old).and_then(|()| add(membership, new, member))
        }))
    }

    /// Promotes a learner to a voter.
    ///
    /// # Errors
    /// [`AdminError::Exists`] for a voter, and [`AdminError::Rejected`] for a learner that does not respond or has not
    /// caught up.
    pub fn promote(&self, id: NodeId) -> BoxFuture<'_, Result<(), AdminError>> {
        self.change_membership(Box::new(move |membership| {
            let name = &membership.members.get(&id).ok_or(AdminError::NotAMember(id))?.name;
            if membership.is_voter(id) {
                return Err(AdminError::Exists(format!("{name} is already a voter")));
            }

            let Some(lag) = self.entries_behind(id) else {
                return Err(AdminError::Rejected(format!("{name} has not replicated any entries; is it running?")));
            };
            if lag > PROMOTE_LAG_MAX {
                let message = format!("{name} is {lag} entries behind; wait until it has caught up");
                return Err(AdminError::Rejected(message));
            }

            for voters in &mut membership.voters {
                voters.insert(id);
            }
            Ok(())
        }))
    }

    fn entries_behind(&self, id: NodeId) -> Option<u64> {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let replication = metrics.replication.as_ref()?;
        let matched = replication.get(&id).copied().flatten()?;
        Some(metrics.last_log_index.unwrap_or(0).saturating_sub(matched.index))
    }

    /// Removes a voter or learner.
    ///
    /// # Errors
    /// If `id` is not a member or is the last voter.
    pub fn remove(&self, id: NodeId) -> BoxFuture<'_, Result<(), AdminError>> {
        self.change_membership(Box::new(move |membership| remove(membership, id)))
    }

    /// Changes a member's attributes. A voter that does not respond at its new peer URLs counts as unavailable.
    ///
    /// # Errors
    /// If `id` is not a member, another member has the name, or another call changes the member first.
    pub fn update_member(&self, id: NodeId, member: Member) -> BoxFuture<'_, Result<(), AdminError>> {
        // The caller has derived `member` from the attributes that it sees now. If another change commits first,
        // storing `member` would undo that change.
        let seen = self.status().borrow().membership.membership.members.get(&id).cloned();
        self.change_membership(Box::new(move |membership| {
            let stored = membership.members.remove(&id).ok_or(AdminError::NotAMember(id))?;
            if seen.as_ref() != Some(&stored) && stored != member {
                return Err(AdminError::Rejected(format!("{} was changed meanwhile; try again", stored.name)));
            }
            add(membership, id, member)
        }))
    }

    /// Transfers leadership to `to`, or to the most up-to-date other voter if `None`. Returns once another member
    /// leads, which may not be the target if the transfer ends in an election. All members log the `reason`.
    ///
    /// # Errors
    /// [`AdminError::Rejected`] if the target is not a voter, does not respond or lags, or if no member takes over.
    pub fn transfer_leader(&self, to: Option<NodeId>, reason: &'static str) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(self.hand_over(to, reason))
    }

    async fn hand_over(&self, to: Option<NodeId>, reason: &str) -> Result<(), AdminError> {
        if !self.is_leader() {
            return Err(AdminError::NotLeader(self.leader()));
        }

        let (term, voters, replication) = {
            let metrics = self.raft().metrics();
            let metrics = metrics.borrow_watched();
            let voters: Vec<NodeId> = metrics.membership_config.voter_ids().filter(|id| *id != self.id()).collect();
            let replication: BTreeMap<NodeId, Option<LogId>> = metrics
                .replication
                .iter()
                .flatten()
                .map(|(id, matched)| (*id, matched.map(Into::into)))
                .collect();
            (metrics.current_term, voters, replication)
        };

        let followers = voters.iter().map(|id| (*id, replication.get(id).copied().flatten()));
        let to = match to {
            Some(to) if to == self.id() => return Ok(()),
            Some(to) if voters.contains(&to) => {
                self.require_successor(to).await?;
                Some(to)
            }
            Some(_) => None,
            None => self.observed().best_successor(followers),
        };
        let to = to.ok_or_else(|| AdminError::Rejected("no eligible voter to transfer leadership to".into()))?;
        tracing::debug!(term, "transferring leadership to {to:016x}, because {reason}");
        self.observed().elections.expect_transfer(reason);
        self.raft()
            .trigger()
            .transfer_leader(to)
            .await
            .map_err(|_| AdminError::Stopped)?;
        // The successor needs the whole log before it can stand for election.
        self.observed().reads(to).notify_one();

        // The status names the new leader even if the Raft core is blocked on a stalled disk.
        let mut status = self.status();
        let elected = async {
            let changed = status.wait_for(|status| status.term > term && status.leader.is_some());
            changed.await.map(|status| status.leader).map_err(|_| AdminError::Stopped)
        };

        let timeout: Duration = self.config().election_timeout_max * 2;
        let failure = match tokio::time::timeout(timeout, elected).await {
            Ok(Ok(leader)) if leader != Some(self.id()) => return Ok(()),
            Ok(Ok(_)) => "failed, and the old leader was elected again".to_owned(),
            Ok(Err(stopped)) => return Err(stopped),
            Err(_) => format!("timed out after {timeout:?}"),
        };
        Err(AdminError::Rejected(format!("leadership transfer to {to:016x} {failure}")))
    }

    /// Triggers a snapshot without waiting for it. For automatic snapshots, see [`crate::NodeConfig`].
    ///
    /// # Errors
    /// [`AdminError::Stopped`].
    pub fn snapshot(&self) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move { self.raft().trigger().snapshot().await.map_err(|_| AdminError::Stopped) })
    }
}

fn add(membership: &mut Membership, id: NodeId, member: Member) -> Result<(), AdminError> {
    if membership
        .members
        .iter()
        .any(|(known_id, known)| *known_id == id || known.name == member.name)
    {
        return Err(AdminError::Exists(format!("{:?} is already a member", member.name)));
    }

    membership.members.insert(id, member);
    Ok(())
}

fn remove(membership: &mut Membership, id: NodeId) -> Result<(), AdminError> {
    membership.members.remove(&id).ok_or(AdminError::NotAMember(id))?;
    for voters in &mut membership.voters {
        if voters.remove(&id) && voters.is_empty() {
            return Err(AdminError::Rejected("the last voter cannot be removed".into()));
        }
    }
    Ok(())
}
