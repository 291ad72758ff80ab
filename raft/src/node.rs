//! [`Node`], the handle of one running member: its reads, status and shutdown. Each submodule adds the methods for one
//! further job.

mod admin;
mod feature_level;
mod propose;
mod start;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use futures_util::future::BoxFuture;
use kuorum_proto::v1::raft_server::RaftServer;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::{sync::watch, task::JoinHandle};

pub use self::{
    admin::Unavailable,
    propose::{PROPOSAL_BYTES_MAX, Proposal},
};
use crate::{
    config::NodeConfig,
    error::ReadError,
    log_store::io_thread::LogIoThread,
    machine::Raft,
    monitor::lag::Lag,
    network::client::Transport,
    observed::{
        Observed,
        elections::Election,
        latency::Latency,
        subscribers::CommitSubscription,
        transfer::{Direction, Transfer, TransferCount},
    },
    ports::{DiskStatus, NodeId},
    read::{self, ReadIndex},
    service::{LocalIds, RaftService, WithProgress},
    snapshot::SnapshotStore,
    status::{Leader, Status, leader_of},
};

/// One member of the cluster. Cheap to clone; all clones are the same member.
///
/// The body of an `async fn` is compiled in the crate that awaits it. Methods that reach into openraft therefore return
/// boxed futures, except for [`Node::propose`], which is small and runs for every write.
#[derive(Clone)]
pub struct Node {
    inner: Arc<NodeInner>,
}

struct NodeInner {
    config: NodeConfig,
    raft: Raft,
    transport: Arc<Transport>,
    /// Held for the whole of a membership change.
    membership_lock: tokio::sync::Mutex<()>,
    reads: ReadIndex,
    snapshots: Arc<SnapshotStore>,
    observed: Arc<Observed>,
    status: watch::Receiver<Status>,
    lag: watch::Receiver<Lag>,
    fatal: watch::Receiver<Option<String>>,
    /// One more than the index of the last applied entry.
    applied_below: watch::Receiver<u64>,
    monitor: Mutex<Option<JoinHandle<()>>>,
    log_thread: LogIoThread,
    /// Set before the member is stopped on purpose.
    stopping: Arc<AtomicBool>,
}

impl Node {
    /// The gRPC service for the other members. Every request must carry a [`crate::ports::PeerIdentity`] extension.
    pub fn service(&self) -> WithProgress<RaftServer<RaftService>> {
        let NodeInner { config, raft, reads, snapshots, observed, .. } = &*self.inner;
        let reads = reads.clone();
        let snapshots = snapshots.clone();
        let observed = observed.clone();
        let local = LocalIds {
            cluster_id: config.cluster_id,
            id: config.id,
            directory_id: config.directory_id,
        };

        RaftService::new(
            raft.clone(),
            local,
            config.release.clone(),
            reads,
            snapshots,
            self.inner.transport.verifier.clone(),
            observed,
        )
    }

    /// Returns whether enough followers to commit have reported within `interval` that an entry is still arriving. A
    /// proposal then takes long because of its size, and not because of a fault.
    pub fn is_transmitting(&self, interval: std::time::Duration) -> bool {
        let is_receiving = |id| {
            self.inner
                .observed
                .last_receiving_at(id)
                .is_some_and(|at| at.elapsed() < interval)
        };
        let status = self.inner.status.borrow();
        let membership = &status.membership.membership;
        membership.members.keys().any(|id| is_receiving(*id))
            && membership.is_quorum(|id| id == status.id || is_receiving(id))
    }

    /// This member's id.
    pub fn id(&self) -> NodeId {
        self.inner.config.id
    }

    /// Runs ReadIndex: returns an index that covers every write acknowledged anywhere in the cluster before this call.
    /// Concurrent callers share a round. A follower forwards to the leader, and waits a few seconds if there is none.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read_index(&self) -> Result<u64, ReadError> {
        self.inner.reads.any().await
    }

    /// Asks the leader to tell this member of each commit at once, for as long as the result lives. Otherwise that may
    /// take until the next heartbeat.
    pub fn subscribe_to_commits(&self) -> CommitSubscription {
        self.inner.observed.subscribers.subscribe()
    }

    /// Resolves when this member has applied `index`.
    ///
    /// # Errors
    /// [`ReadError::Stopped`] when it never will.
    pub async fn wait_applied(&self, index: u64) -> Result<(), ReadError> {
        let mut applied = self.inner.applied_below.clone();
        applied
            .wait_for(|below| *below > index)
            .await
            .map(|_| ())
            .map_err(|_| ReadError::Stopped)
    }

    /// The current status, and its changes. Term, leader and membership are published at once, log positions every
    /// 200 ms.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.inner.status.clone()
    }

    /// Returns the replication lag, at most about 200 ms old.
    pub fn lag(&self) -> Lag {
        self.inner.lag.borrow().clone()
    }

    /// Returns the latest elections that this member has seen, the oldest first.
    pub fn elections(&self) -> Vec<Election> {
        self.inner.observed.elections.list()
    }

    /// Returns how long the synced writes of the log have taken since the last call.
    pub fn take_sync_latency(&self) -> Latency {
        self.inner.observed.log_writes.latency.take()
    }

    /// Returns how long the state machine has taken for its batches of entries since the last call.
    pub fn take_apply_latency(&self) -> Latency {
        self.inner.observed.applies.take()
    }

    /// Returns the snapshot transfers in progress, in both directions.
    pub fn transfers(&self) -> Vec<Transfer> {
        self.inner.observed.transfers.list()
    }

    /// How many snapshots were sent to and received from each peer.
    pub fn transfer_counts(&self) -> BTreeMap<(Direction, NodeId), TransferCount> {
        self.inner.observed.transfers.counts()
    }

    /// Returns the handle through which the disk monitor reports free space.
    pub fn disk(&self) -> &Arc<DiskStatus> {
        &self.inner.observed.disk
    }

    /// Returns whether a write to the log has been in progress for several election timeouts.
    pub fn is_disk_stalled(&self) -> bool {
        self.inner.observed.log_writes.is_stalled()
    }

    /// Returns whether puts can be accepted, which requires disk space on this member and on a majority. A follower has
    /// information only about its own disk.
    pub fn has_disk_space(&self) -> bool {
        let observed = &self.inner.observed;
        let local = self.id();
        let membership = self.inner.status.borrow().membership.clone();
        let has_space = |id| !observed.is_short_of_disk(id, local);
        has_space(local) && membership.membership.is_quorum(has_space)
    }

    /// Returns the most up-to-date other voter that has enough disk space.
    pub fn voter_with_disk_space(&self) -> Option<NodeId> {
        let status = self.inner.status.borrow().clone();
        let observed = &self.inner.observed;
        let local = self.id();
        let others = status
            .membership
            .membership
            .voters
            .iter()
            .flatten()
            .copied()
            .filter(|id| *id != local);

        let candidates =
            others.filter(|id| observed.last_response_at(*id).is_some() && !observed.is_short_of_disk(*id, local));
        observed.best_successor(candidates.map(|id| (id, status.replication.get(&id).copied().flatten())))
    }

    /// Returns the currently known leader.
    pub fn leader(&self) -> Option<Leader> {
        let metrics = self.inner.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let announced = self.inner.observed.leader.announced(metrics.vote.into());
        let id = announced.map(|leader| leader.node_id).or(metrics.current_leader)?;
        leader_of(Some(id), metrics.membership_config.get_node(&id).cloned())
    }

    /// Returns whether this member currently considers itself the leader.
    pub fn is_leader(&self) -> bool {
        let metrics = self.inner.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_leader == Some(self.id()) && self.inner.observed.leader.announced(metrics.vote.into()).is_none()
    }

    /// Returns whether a quorum has acknowledged this leader recently enough for it to accept proposals.
    pub fn has_lease(&self) -> bool {
        read::has_lease(&self.inner.raft.metrics().borrow_watched(), self.config().lease())
    }

    /// Becomes `Some(reason)` after a fatal error such as a disk failure or a broken invariant. The member no longer
    /// serves requests, and the process must exit.
    pub fn fatal(&self) -> watch::Receiver<Option<String>> {
        self.inner.fatal.clone()
    }

    /// Returns whether the log or the state machine has failed because its data is damaged.
    pub fn has_damaged_data(&self) -> bool {
        self.inner.observed.damage.is_found()
    }

    /// Transfers leadership if this member is the leader and another voter is available, then calls
    /// [`halt`](Self::halt).
    pub async fn shutdown(&self) {
        if self.is_leader()
            && let Err(error) = self.transfer_leader(None, "it is shutting down").await
        {
            tracing::info!(
                "leadership transfer failed; shutting down anyway, the others will hold an election: {error}"
            );
        }
        self.halt().await;
    }

    /// Stops without a leadership transfer, after flushing queued log writes. The service then returns UNAVAILABLE.
    pub fn halt(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.inner.stopping.store(true, Ordering::Relaxed);
            crate::shutdown_log::begin_shutdown();
            if let Err(error) = self.inner.raft.try_shutdown().await {
                tracing::warn!("raft core failed while shutting down: {error}");
            }

            let monitor = self.inner.monitor.lock().take();
            if let Some(monitor) = monitor {
                monitor.abort();
            }
            self.inner.log_thread.join().await;
        })
    }

    fn raft(&self) -> &Raft {
        &self.inner.raft
    }

    fn observed(&self) -> &Observed {
        &self.inner.observed
    }

    fn transport(&self) -> &Transport {
        &self.inner.transport
    }

    fn membership_lock(&self) -> &tokio::sync::Mutex<()> {
        &self.inner.membership_lock
    }

    fn config(&self) -> &NodeConfig {
        &self.inner.config
    }
}
