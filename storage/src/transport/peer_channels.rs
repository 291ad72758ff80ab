//! Keeps a channel to each other member, so that a regular probe needs no TLS handshake.

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_raft::Node;
use kuorum_raft::ports::{Connector, Member, NodeId};
use tonic::transport::Channel;

use super::connect::PeerConnector;

/// A channel, and the member that it leads to.
#[derive(Clone)]
pub struct PeerChannel {
    pub id: NodeId,
    pub member: Member,
    pub channel: Channel,
}

/// The channels of one task.
pub struct PeerChannels {
    connector: Arc<PeerConnector>,
    by_id: BTreeMap<NodeId, PeerChannel>,
}

impl PeerChannels {
    pub fn new(connector: Arc<PeerConnector>) -> Self {
        Self { connector, by_id: BTreeMap::new() }
    }

    /// Returns a channel to each other member of `node`'s current membership that has a valid URL.
    pub fn current(&mut self, node: &Node) -> Vec<PeerChannel> {
        let stored = node.status().borrow().membership.clone();
        let members = &stored.membership.members;
        self.by_id.retain(|id, peer| members.get(id) == Some(&peer.member));

        for (&id, member) in members {
            if id != node.id()
                && !self.by_id.contains_key(&id)
                && let Ok(channel) = self.connector.channel(id, member)
            {
                self.by_id.insert(id, PeerChannel { id, member: member.clone(), channel });
            }
        }
        self.by_id.values().cloned().collect()
    }

    pub fn close(&mut self) {
        self.by_id.clear();
    }
}
