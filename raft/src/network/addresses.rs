//! Decides at which URLs to connect to a peer.

use std::collections::BTreeMap;

use tokio::sync::watch;

use crate::{
    ports::{Member, NO_DIRECTORY, NodeId},
    status::Status,
};

/// The sources of peer URLs.
pub(super) struct Addresses {
    pub(super) status: watch::Receiver<Status>,
    /// See [`crate::NodeConfig::fallback_peer_urls`].
    pub(super) fallback: BTreeMap<String, Vec<String>>,
}

impl Addresses {
    /// Returns `member` with the URLs to try. A replication task keeps the `member` that it started with, so the
    /// name and the recorded URLs come from the current membership.
    pub(super) fn locate(&self, id: NodeId, member: &Member) -> Member {
        let status = self.status.borrow();
        let Member { name, peer_urls: recorded, .. } = status.membership.membership.members.get(&id).unwrap_or(member);

        let mut peer_urls = recorded.clone();

        // A follower only calls its leader, whose URLs are recorded as soon as it leads.
        let is_follower = status.leader.is_some_and(|leader| leader != status.id);
        if !is_follower && let Some(fallback) = self.fallback.get(name) {
            peer_urls.extend(fallback.iter().filter(|url| !recorded.contains(url)).cloned());
        }
        Member { name: name.clone(), peer_urls, ..member.clone() }
    }

    /// Returns the directory to address `member` with, which may have been bound after a replication task started.
    pub(super) fn directory_id(&self, id: NodeId, member: &Member) -> u64 {
        if member.directory_id != NO_DIRECTORY {
            return member.directory_id;
        }

        let status = self.status.borrow();
        let current = status.membership.membership.members.get(&id).unwrap_or(member);
        current.directory_id
    }
}
