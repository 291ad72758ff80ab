//! Keeps the members of two restores of one snapshot apart.
//!
//! With the same token they have the same member and directory ids, so a member that is left over from the first
//! restore would be elected and undo the second. Every Raft request therefore says when its sender was restored and
//! when its history began, and two members reject each other if one was restored after the other's history began.
//!
//! That is also true of a member that is merely restored later than the majority. It may join if the others have a
//! quorum without it, and it has never run in their history.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::{self, AlarmRequest, MemberListRequest, StatusRequest};
use kuorum_raft::Node;
use kuorum_raft::network::header;
use kuorum_raft::ports::{Connector, Member, NodeId, RequestMetadata};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};

use crate::engine::data_dir::RestoreMark;
use crate::machine::Store;
use crate::transport::access::{is_raft_message, metadata_number};
use crate::transport::connect::PeerConnector;

const RESTORED_AT: &str = "kuorum-restored-at";
const HISTORY_BEGAN: &str = "kuorum-history-began";

/// A time of restore that no history precedes, for a member that may join one. 0 stands for no restore.
const EARLIEST: u64 = 1;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long a peer may take to confirm its quorum.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a rejection is reported. The sender tries again within an election timeout.
const REPORT_TIME: Duration = Duration::from_secs(10);

const LEFT_OVER: &str = "this member is left over from an earlier restore with the same token, or another member was \
     restored too late to join its history. To keep this history, start its other members, or save it with `kuorum ctl \
     snapshot save --allow-no-quorum`. Otherwise stop all members, and restore them with a new --initial-cluster-token";
const RESTORED_AGAIN: &str = "this member was restored after the history of another member began. To keep that \
     history, start its members and replace this one, or save it there with `kuorum ctl snapshot save \
     --allow-no-quorum`. Otherwise stop all members, and restore them with a new --initial-cluster-token";

/// Two times in microseconds since the Unix epoch, or 0 if there is none.
#[derive(Debug, Clone, Copy)]
struct Origin {
    restored_at: u64,
    /// The first revision of a history that has followed a restore, which is a time.
    history_began: u64,
}

impl Origin {
    /// Returns whether `other` has another history, which began before this restore.
    fn supersedes(self, other: Self) -> bool {
        let has_other_history = other.history_began != 0 && other.history_began != self.history_began;
        has_other_history && other.history_began < self.restored_at
    }
}

/// Why and when this member has rejected a peer.
#[derive(Clone, Copy)]
struct Rejection {
    problem: &'static str,
    at: Instant,
}

/// Stamps and checks one member's Raft requests.
pub struct LeftoverCheck {
    store: Arc<Store>,
    cluster_id: u64,
    directory_id: u64,
    restored_at: AtomicU64,
    /// The peers that have called before either had a history. They are of this restore, whatever the clocks say of
    /// the history that they begin.
    founders: Mutex<BTreeSet<NodeId>>,
    last_rejection: Mutex<Option<Rejection>>,
}

impl LeftoverCheck {
    pub fn new(store: Arc<Store>, cluster_id: u64, directory_id: u64, restored_at: u64) -> Arc<Self> {
        let restored_at = AtomicU64::new(restored_at);
        Arc::new(Self {
            store,
            cluster_id,
            directory_id,
            restored_at,
            founders: Mutex::default(),
            last_rejection: Mutex::default(),
        })
    }

    fn origin(&self) -> Origin {
        let history = self.store.counters().history;
        let history_began = if history.id == 0 { 0 } else { history.first_revision };
        Origin {
            restored_at: self.restored_at.load(Ordering::Relaxed),
            history_began,
        }
    }

    /// Checks a request from an authenticated peer. Raft itself rejects those for another cluster or directory.
    ///
    /// # Errors
    /// PERMISSION_DENIED if the sender is of another restore.
    pub fn admit(&self, request: Request<()>) -> Result<Request<()>, Status> {
        if !is_raft_message(&request, self.cluster_id)
            || metadata_number(&request, header::TO_DIRECTORY) != Some(self.directory_id)
        {
            return Ok(request);
        }

        let time = |key| metadata_number(&request, key).unwrap_or_default();
        let own = self.origin();
        let sender = Origin {
            restored_at: time(RESTORED_AT),
            history_began: time(HISTORY_BEGAN),
        };
        let from = metadata_number(&request, header::FROM).unwrap_or_default();
        if own.history_began == 0 && sender.history_began == 0 && sender.restored_at != 0 {
            self.founders.lock().insert(from);
        }

        let (problem, reason) = if own.supersedes(sender) && !self.founders.lock().contains(&from) {
            (RESTORED_AGAIN, "it was restored again after the sender's history began")
        } else if sender.supersedes(own) {
            (LEFT_OVER, "it is left over from an earlier restore with the same token")
        } else {
            return Ok(request);
        };
        *self.last_rejection.lock() = Some(Rejection { problem, at: Instant::now() });
        Err(Status::permission_denied(reason))
    }

    /// Describes why this member has recently rejected a peer.
    pub fn problem(&self) -> Option<&'static str> {
        let rejection = (*self.last_rejection.lock())?;
        (rejection.at.elapsed() < REPORT_TIME).then_some(rejection.problem)
    }

    /// Runs until this member has a history. If that began before its restore, or seems to by this clock, its
    /// beginning replaces the time of the restore, so that only still older histories are rejected.
    pub async fn allow_late_join(self: Arc<Self>, node: Arc<Node>, connector: Arc<PeerConnector>, mark: RestoreMark) {
        while self.origin().history_began == 0 && self.origin().restored_at != 0 {
            if self.problem().is_some() && is_awaited(&node, &connector, self.origin()).await {
                tracing::info!("this member was restored later than the others, and joins their history");
                self.move_mark(&mark, EARLIEST);
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }

        let Origin { restored_at, history_began } = self.origin();
        if history_began < restored_at || restored_at == EARLIEST {
            self.move_mark(&mark, history_began);
        }
    }

    fn move_mark(&self, mark: &RestoreMark, time_us: u64) {
        self.restored_at.store(time_us, Ordering::Relaxed);
        *self.last_rejection.lock() = None;
        if let Err(error) = mark.write(time_us) {
            tracing::warn!(%error, "the time of this member's restore could not be updated");
        }
    }
}

impl RequestMetadata for LeftoverCheck {
    fn add_to(&self, metadata: &mut MetadataMap) {
        let Origin { restored_at, history_began } = self.origin();
        metadata.insert(RESTORED_AT, restored_at.into());
        metadata.insert(HISTORY_BEGAN, history_began.into());
    }
}

impl std::fmt::Debug for LeftoverCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.origin().fmt(f)
    }
}

/// Returns whether an older history has a quorum, and this member has not published its client URLs in it yet. If it
/// has, it has run there, and the restore has erased its votes.
async fn is_awaited(node: &Node, connector: &PeerConnector, own: Origin) -> bool {
    let stored = node.status().borrow().membership.clone();
    let mut queries = Vec::new();
    for (id, peer) in &stored.membership.members {
        if *id != node.id() {
            queries.push(tokio::time::timeout(PEER_TIMEOUT, confirmed_members(connector, *id, peer, own)));
        }
    }

    let responses = join_all(queries).await.into_iter().filter_map(Result::ok);
    let lists = responses.flatten();
    let mut members = lists.flatten();
    members.any(|member| member.id == node.id() && member.client_urls.is_empty())
}

/// Returns a peer's list of members, if its history began before this member's restore and has a quorum.
async fn confirmed_members(
    connector: &PeerConnector,
    id: NodeId,
    peer: &Member,
    own: Origin,
) -> Option<Vec<v1::Member>> {
    let mut client = ClusterClient::new(connector.channel(id, peer).ok()?);
    let history = client.status(StatusRequest::default()).await.ok()?.into_inner().history?;
    if history.id == 0 || !own.supersedes(Origin { restored_at: 0, history_began: history.first_revision }) {
        return None;
    }

    // Listing the alarms takes a fence.
    client.alarm(AlarmRequest::default()).await.ok()?;
    Some(client.member_list(MemberListRequest {}).await.ok()?.into_inner().members)
}
