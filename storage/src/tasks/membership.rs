//! Keeps the membership current. Every member publishes its own addresses, and the leader promotes learners.

use std::time::Duration;

use kuorum_proto::v1;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_raft::AdminError;
use kuorum_raft::ports::{Connector, Member};

use super::Housekeeping;
use crate::timing::{RetryLog, ticks};

/// Delay between attempts to publish this member's addresses.
const PUBLISH_RETRY: Duration = Duration::from_millis(500);
/// How often the leader looks for new members that have caught up.
const PROMOTE_INTERVAL: Duration = Duration::from_millis(500);

/// Why this member's addresses were not published.
#[derive(Debug, thiserror::Error)]
enum PublishError {
    #[error("no leader")]
    NoLeader,
    #[error(transparent)]
    Connect(#[from] std::io::Error),
    #[error("{}", .0.message())]
    Rejected(#[from] tonic::Status),
    #[error(transparent)]
    Update(#[from] AdminError),
}

impl Housekeeping {
    /// Updates this member's addresses and directory id in the membership whenever they differ from the local values.
    /// The peer URLs are published once per start, so that an operator can record the next ones before the member
    /// moves.
    pub(super) async fn publish(mut self) {
        let mut retries = RetryLog::default();
        let mut has_published_peer_urls = false;
        let mut changes = self.node.status();
        let id = self.identity.member_id;

        loop {
            let status = changes.borrow_and_update().clone();
            let stored = status.membership.membership.members.get(&id);
            if let Some(stored) =
                stored.filter(|stored| has_published_peer_urls || stored.peer_urls == self.member.peer_urls)
            {
                has_published_peer_urls = true;
                self.member.peer_urls.clone_from(&stored.peer_urls);
            }

            // Keep the stored `promote` flag, which the member does not control.
            let member = stored.map(|stored| Member { promote: stored.promote, ..self.member.clone() });
            if let Some(member) = member.filter(|member| Some(member) != stored && status.leader.is_some()) {
                let published = if status.leader == Some(id) {
                    self.node.update_member(id, member).await.map_err(PublishError::from)
                } else {
                    self.publish_via_leader().await
                };

                match published {
                    Ok(()) => {
                        tracing::info!(client_urls = ?self.member.client_urls, "addresses of this member published")
                    }
                    Err(error) => {
                        retries.record_failure("the addresses of this member were not published", &error);
                        tokio::time::sleep(PUBLISH_RETRY).await;
                        continue;
                    }
                }
            }

            retries.reset();
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Promotes learners that have the `promote` flag once they have caught up.
    pub(super) async fn promote(self) {
        let mut ticks = ticks(PROMOTE_INTERVAL);
        loop {
            ticks.tick().await;
            if !self.is_leader() {
                continue;
            }

            let stored = self.node.status().borrow().membership.clone();
            let membership = &stored.membership;
            let waiting = membership
                .members
                .iter()
                .filter(|(id, m)| m.promote && !membership.is_voter(**id));

            for (id, member) in waiting {
                match self.node.promote(*id).await {
                    Ok(()) => {
                        tracing::info!("member {} ({id:016x}) has caught up and was promoted to voter", member.name)
                    }
                    Err(error) => tracing::debug!(%error, "member {} cannot be promoted yet", member.name),
                }
            }
        }
    }

    async fn publish_via_leader(&self) -> Result<(), PublishError> {
        let leader = self.node.leader().ok_or(PublishError::NoLeader)?;
        let channel = self.connector.channel(leader.id, &leader.member)?;
        let member = v1::Member {
            id: self.identity.member_id,
            name: self.member.name.clone(),
            peer_urls: self.member.peer_urls.clone(),
            client_urls: self.member.client_urls.clone(),
            learner: false,
            directory_id: self.member.directory_id,
        };
        ClusterClient::new(channel).member_update(member).await?;
        Ok(())
    }
}
