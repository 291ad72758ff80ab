//! Proposes membership entries, one change at a time, and completes the changes that an earlier leader has left.

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use openraft::{
    ChangeMembers, Precondition, RaftMetrics,
    async_runtime::watch::WatchReceiver,
    errors::{ClientWriteError, RaftError},
};

use crate::{
    error::AdminError,
    node::Node,
    ports::{Member, Membership, NodeId},
    status::{Status, leader_of},
    types::{LogId, TypeConfig},
};

/// Changes a membership, or rejects the change.
type Edit<'a> = Box<dyn FnOnce(&mut Membership) -> Result<(), AdminError> + Send + 'a>;

/// The committed state on which a leader bases a change.
struct Base {
    membership: Membership,
    membership_log_id: Option<LogId>,
}

impl Node {
    /// Commits the membership that `edit` makes of the current one, unless too few of its voters respond. Both have a
    /// single voter set.
    pub(super) fn change_membership<'a>(&'a self, edit: Edit<'a>) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(self.commit_edit(edit))
    }

    async fn commit_edit(&self, edit: Edit<'_>) -> Result<(), AdminError> {
        if !self.is_leader() {
            return Err(AdminError::NotLeader(self.leader()));
        }

        let ready = async { (self.membership_lock().lock().await, self.uniform_base().await) };
        let Ok((_lock, base)) = tokio::time::timeout(2 * self.probe_timeout(), ready).await else {
            // The usual cause is a lost quorum, and that error names the members.
            let current = self.status().borrow().membership.membership.clone();
            self.require_live_quorum(&current, &current).await?;
            return Err(AdminError::Rejected("an earlier change or election is not committed yet; try again".into()));
        };

        let base = base?;
        let mut target = base.membership.clone();
        edit(&mut target)?;
        if target == base.membership {
            return Ok(());
        }

        if target.voters != base.membership.voters {
            // A member whose disk has just failed still has every entry, so it must show that it can store a new one.
            let _ = tokio::time::timeout(self.probe_timeout(), self.raft().write_blank()).await;
        }
        self.require_live_quorum(&base.membership, &target).await?;
        self.propose_membership(&base, target).await
    }

    /// Leaves every joint configuration that an earlier leader or a cancelled request did not. Runs until Raft stops.
    pub(in crate::node) async fn complete_joint_configurations(self) {
        let mut changes = self.raft().server_metrics();
        loop {
            let stored = changes.borrow_and_update().membership_config.clone();
            let is_joint = stored.membership().get_joint_config().len() > 1;
            if is_joint && self.is_leader() {
                let completed = {
                    let _lock = self.membership_lock().lock().await;
                    self.uniform_base().await
                };
                match completed {
                    Ok(_) => {}
                    Err(AdminError::Stopped) => return,
                    Err(_) => {
                        tokio::time::sleep(self.config().heartbeat_interval).await;
                        continue;
                    }
                }
            }

            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits until openraft accepts a change and, if the membership is joint, completes that one.
    async fn uniform_base(&self) -> Result<Base, AdminError> {
        loop {
            let base = self.wait_for_metrics(committed_base).await??;

            // A joint membership has the old voters first and the new ones last. One with a single set is uniform.
            let [_old_voters, .., new_voters] = base.membership.voters.as_slice() else {
                return Ok(base);
            };

            tracing::info!("completing an interrupted membership change");
            let target = Membership {
                voters: vec![new_voters.clone()],
                members: base.membership.members.clone(),
            };
            self.propose_membership(&base, target).await?;
        }
    }

    /// Commits `target`, through a joint configuration if an old and a new quorum could be disjoint.
    async fn propose_membership(&self, base: &Base, target: Membership) -> Result<(), AdminError> {
        let unchanged = [Precondition::LastMembershipLogId { last_membership_log_id: base.membership_log_id }];
        let removes_self = !target.members.contains_key(&self.id());
        let written = self
            .raft()
            .change_membership_if(transition(&base.membership, target), false, unchanged);
        let index = tokio::select! {
            biased;
            written = written => written.map_err(admin_error)?.log_id.index,
            removed = self.removed_and_deposed(), if removes_self => return removed,
        };

        // Callers read the result from the status, which another task publishes. That task ends if this member was
        // removed.
        let _ = self
            .status()
            .wait_for(|status| status.membership.log_id.is_some_and(|id| id.index >= index))
            .await;
        Ok(())
    }

    /// Resolves when this member has removed itself and has stepped down, with the outcome of that removal.
    ///
    /// Nobody replicates to a removed member, so if it steps down before it has applied the change, openraft never
    /// responds. Unless it has seen the entry committed, only the next leader knows the outcome.
    async fn removed_and_deposed(&self) -> Result<(), AdminError> {
        let mut status = self.status();
        let is_gone = |status: &Status| {
            status.leader != Some(status.id) && !status.membership.membership.members.contains_key(&status.id)
        };
        let status = status.wait_for(is_gone).await.map_err(|_| AdminError::Stopped)?;
        if status.committed >= status.membership.log_id {
            Ok(())
        } else {
            Err(AdminError::NotLeader(None))
        }
    }

    /// Waits until `check` returns a value.
    pub(super) async fn wait_for_metrics<T>(
        &self,
        check: impl Fn(&RaftMetrics<TypeConfig>) -> Option<T>,
    ) -> Result<T, AdminError> {
        let mut metrics = self.raft().metrics();
        loop {
            let value = check(&metrics.borrow_and_update());
            if let Some(value) = value {
                return Ok(value);
            }
            metrics.changed().await.map_err(|_| AdminError::Stopped)?;
        }
    }
}

/// Returns the base for a change once the leader has committed an entry of its own, and the membership in effect.
/// openraft rejects a change until then.
fn committed_base(metrics: &RaftMetrics<TypeConfig>) -> Option<Result<Base, AdminError>> {
    let stored = &metrics.membership_config;
    if metrics.current_leader != Some(metrics.id) {
        let member = metrics.current_leader.and_then(|id| stored.get_node(&id).cloned());
        return Some(Err(AdminError::NotLeader(leader_of(metrics.current_leader, member))));
    }
    // A removed leader leads for another moment, but would not learn the outcome of a further change.
    if stored.get_node(&metrics.id).is_none() {
        return Some(Err(AdminError::NotLeader(None)));
    }

    let leader = metrics.vote.leader_id;
    let committed = metrics.cluster_committed?;
    let membership_log_id = *stored.log_id();
    // Several leaders can share a term, so the whole leader id must match.
    let is_ready = committed.leader_id == leader && membership_log_id <= Some(committed);
    if !is_ready {
        return None;
    }
    Some(Ok(Base {
        membership: stored.membership().clone().into(),
        membership_log_id,
    }))
}

fn transition(current: &Membership, mut target: Membership) -> ChangeMembers<NodeId, Member> {
    // A removed voter is still part of the joint configuration. openraft drops it with the old voter set.
    for (id, member) in current.members.iter().filter(|(id, _)| current.is_voter(**id)) {
        target.members.entry(*id).or_insert_with(|| member.clone());
    }
    let voters: BTreeSet<NodeId> = target.voters.into_iter().flatten().collect();
    ChangeMembers::Batch(vec![ChangeMembers::ReplaceAllNodes(target.members), ChangeMembers::ReplaceAllVoters(voters)])
}

fn admin_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> AdminError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            AdminError::NotLeader(leader_of(forward.leader_id, forward.leader_node))
        }
        RaftError::APIError(error) => AdminError::Rejected(error.to_string()),
        RaftError::Fatal(_) => AdminError::Stopped,
    }
}
