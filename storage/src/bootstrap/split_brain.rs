//! Prevents a split brain: a member must not found a second cluster beside the one that it belonged to.
//!
//! The first member of a cluster that has grown still has an `--initial-cluster` that names only itself, and so has
//! every member after `kubeadm upgrade`. If it loses its data, it has no peer to ask. The Raft messages of its former
//! peers give that away: it listens for them before it founds a cluster, and stops if they arrive later.

use std::sync::Arc;
use std::time::Duration;

use kuorum_raft::Node;
use kuorum_raft::network::header;
use tokio_util::sync::CancellationToken;
use tonic::Request;

use crate::config::{Config, Serves};
use crate::error::Result;
use crate::machine::Store;
use crate::transport::access::{is_raft_message, metadata_number};

/// The longest pause between a leader's attempts to reach a member.
const LEADER_BACKOFF: Duration = Duration::from_secs(1);

/// Returns how long a member that bootstraps alone listens for former peers, which may have to start an election
/// first. On loopback it does not wait, because development servers and test tools found a cluster at every start.
pub fn listening_time(config: &Config) -> Result<Option<Duration>> {
    let is_reachable = config
        .listeners()?
        .iter()
        .any(|(serves, address)| *serves == Serves::Peers && !address.is_loopback());
    Ok(is_reachable.then(|| LEADER_BACKOFF + 2 * Duration::from_millis(config.election_timeout)))
}

/// Watches the Raft messages that a member receives. Cheap to clone.
#[derive(Clone)]
pub struct SplitBrainCheck {
    pub node: Arc<Node>,
    pub store: Arc<Store>,
    pub cluster_id: u64,
    pub directory_id: u64,
    /// Cancelled when the member must stop.
    pub failed: CancellationToken,
}

impl SplitBrainCheck {
    /// Inspects the addressing of a request from an authenticated peer.
    pub fn inspect(&self, request: &Request<()>) {
        if !is_raft_message(request, self.cluster_id) || !self.has_bootstrapped_alone() {
            return;
        }

        let is_for_predecessor = match metadata_number(request, header::TO) {
            Some(id) if id == self.node.id() => {
                metadata_number(request, header::TO_DIRECTORY).is_some_and(|id| id != 0 && id != self.directory_id)
            }
            // The member was replaced. A mistyped peer URL looks the same, and must not stop a store that is in use.
            Some(_) => self.store.counters().live_keys == 0,
            None => false,
        };
        if is_for_predecessor {
            self.failed.cancel();
        }
    }

    /// A restored member is meant to take the place of the cluster that still addresses it.
    fn has_bootstrapped_alone(&self) -> bool {
        let stored = self.node.status().borrow().membership.clone();
        let is_alone = stored.membership.members.keys().eq([&self.node.id()]);
        is_alone && self.store.counters().history.first_revision == 0
    }
}
