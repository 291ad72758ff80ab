//! The leader's task that gives the history its id: in a new cluster, after an upgrade, and after a restore.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::{StatusRequest, command};
use kuorum_raft::ports::{Connector, Member, NO_DIRECTORY, NodeId};
use kuorum_raft::{ProposeError, ReadError};

use super::{History, random_id};
use crate::consensus::propose;
use crate::consensus::requirement::HISTORY_NAMING;
use crate::timing::RetryLog;
use crate::transport::connect::PeerConnector;

/// Longest time between a leader's attempts. A change of leader is noticed at once.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long a member may take to report its history.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Why the history was not named.
#[derive(Debug, thiserror::Error)]
enum AssignError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("a member that may know the ID does not respond")]
    SilentPeer,
    #[error("another leader was faster")]
    Overtaken,
}

impl History {
    /// Names the history whenever this member leads a cluster in which some member may lack the id.
    pub async fn assign_ids(self, connector: Arc<PeerConnector>) {
        let mut status = self.node.status();
        let mut done_in_term = None;
        let mut retries = RetryLog::default();
        // An attempt that has failed may still be committed, so every attempt proposes the same id.
        let new_id = random_id();

        loop {
            let term = status.borrow_and_update().term;
            if !self.node.is_leader() || !HISTORY_NAMING.is_met(&self.node) {
                done_in_term = None;
                retries.reset();
            } else if done_in_term != Some(term) {
                match self.assign_id(&connector, new_id).await {
                    Ok(()) => done_in_term = Some(term),
                    Err(error) => retries.record_failure("the history's ID was not assigned", &error),
                }
            }

            let has_work = self.node.is_leader() && done_in_term != Some(term);
            tokio::select! {
                biased;
                changed = status.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(CHECK_INTERVAL), if has_work => {}
            }
        }
    }

    async fn assign_id(&self, connector: &PeerConnector, new_id: u64) -> Result<(), AssignError> {
        // An earlier leader's command may not be applied yet.
        self.fences.read().await?;
        let _changing = self.changing.lock().await;
        let own = self.row();
        if own.is_unstarted_restore() {
            return Ok(self.renew(0).await?);
        }

        // At feature level 1, a member's stored state may lack the id, because release 0.1 has skipped the command.
        // Each leader therefore repeats the id, and a leader without one asks the others before it draws one.
        let id = match own.id {
            0 => {
                let known = self.id_known_to_peers(connector).await?;
                // While the peers were asked, another member may have led, and named the history.
                self.fences.read().await?;
                if self.row().id != 0 {
                    return Err(AssignError::Overtaken);
                }
                known.unwrap_or(new_id)
            }
            _ if self.is_level_raised() => return Ok(()),
            id => id,
        };
        let set = command::SetHistory { id, first_revision: 0 };
        propose(&self.node, command::Body::SetHistory(set)).await?;

        if own.id == 0 {
            tracing::info!("the store has {}", self.identity());
        }
        Ok(())
    }

    async fn id_known_to_peers(&self, connector: &PeerConnector) -> Result<Option<u64>, AssignError> {
        let members = self.node.status().borrow().membership.membership.members.clone();
        // A member that has never joined may hold the data of the cluster that this one was founded beside.
        let peers = members
            .iter()
            .filter(|(id, member)| **id != self.node.id() && member.directory_id != NO_DIRECTORY);
        let responses = join_all(peers.map(|(id, member)| fetch_id(connector, *id, member))).await;
        let known = responses.iter().flatten().copied().find(|id| *id != 0);
        if known.is_none() && responses.contains(&None) && !self.is_level_raised() {
            return Err(AssignError::SilentPeer);
        }
        Ok(known)
    }
}

/// Returns the id of a peer's history, which is 0 if it knows none, or `None` if the peer does not respond.
async fn fetch_id(connector: &PeerConnector, id: NodeId, member: &Member) -> Option<u64> {
    let mut client = ClusterClient::new(connector.channel(id, member).ok()?);
    let status = tokio::time::timeout(STATUS_TIMEOUT, client.status(StatusRequest::default()))
        .await
        .ok()?
        .ok()?;
    let status = status.into_inner();
    let is_same_member = status
        .member
        .is_some_and(|own| own.id == id && !member.has_other_directory(own.directory_id));
    match status.history {
        Some(history) if is_same_member => Some(history.id),
        _ => Some(0),
    }
}
