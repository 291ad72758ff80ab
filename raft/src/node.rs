//! [`Node`], the handle of one running member: proposals, reads, status and shutdown. Membership changes are in
//! [`crate::admin`].

use std::{
    collections::{BTreeMap, HashMap},
    future::Future,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use bytes::Bytes;
use kuorum_proto::v1::raft_server::RaftServer;
use openraft::{
    Raft, RaftLogReader, async_runtime::watch::WatchReceiver, errors::ClientWriteError, impls::ProgressResponder,
    raft::ClientWriteResult,
};
use parking_lot::Mutex;
use tokio::{
    sync::{oneshot, watch},
    task::JoinHandle,
};

use crate::{
    announcements::Announcements,
    config::{ConfigError, NodeConfig},
    disk_stall::DiskWatchdog,
    failover::Failover,
    lag::Lag,
    log_io::LogIoThread,
    log_store::LogStore,
    machine::Machine,
    monitor::{Monitor, SnapshotPolicy},
    network::{
        addresses::Addresses,
        client::{Network, Transport},
        server::{LocalIds, RaftService},
    },
    peers::Peers,
    ports::{Connector, DiskStatus, LogDisk, LogId, Member, NodeId, SnapshotVerifier, StateMachine, StoredMembership},
    read::ReadIndex,
    snapshot::SnapshotStore,
    transfer::{Direction, Transfer, TransferCount},
    types::{Command, TypeConfig},
};

/// Maximum proposal size. A proposal and its framing must fit in one peer message.
pub const PROPOSAL_BYTES_MAX: usize = 32 << 20;

type Config<M> = TypeConfig<<M as StateMachine>::Response>;

/// One member of the cluster. Cheap to clone; all clones are the same member.
pub struct Node<M: StateMachine> {
    inner: Arc<NodeInner<M>>,
}

impl<M: StateMachine> Clone for Node<M> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone() }
    }
}

struct NodeInner<M: StateMachine> {
    config: NodeConfig,
    raft: Raft<Config<M>, Machine<M>>,
    transport: Arc<Transport>,
    /// Held for the whole of a membership change.
    membership_lock: tokio::sync::Mutex<()>,
    reads: ReadIndex,
    snapshots: Arc<SnapshotStore>,
    verifier: Option<Arc<dyn SnapshotVerifier>>,
    peers: Arc<Peers>,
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

/// A member's view of itself and the cluster at one point in time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    /// This member.
    pub id: NodeId,
    /// The current term.
    pub term: u64,
    /// The leader of that term, if it is known.
    pub leader: Option<NodeId>,
    /// The last entry in the log, durable or not.
    pub last_log_index: Option<u64>,
    /// The last entry known to be committed.
    pub committed: Option<LogId>,
    /// The last applied entry.
    pub applied: Option<LogId>,
    /// The last entry in the newest snapshot.
    pub snapshot: Option<LogId>,
    /// The last purged entry.
    pub purged: Option<LogId>,
    /// The membership in effect.
    pub membership: Arc<StoredMembership>,
    /// On the leader: the last entry that each member is known to have on its disk.
    pub replication: Arc<BTreeMap<NodeId, Option<LogId>>>,
}

/// The leader, as known to this member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// The leader's id.
    pub id: NodeId,
    /// The leader's name and addresses.
    pub member: Member,
}

pub(crate) fn leader_of(id: Option<NodeId>, member: Option<Member>) -> Option<Leader> {
    Some(Leader { id: id?, member: member? })
}

/// Why a member could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration is inconsistent.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The log or the snapshots cannot be read.
    #[error("cannot open the raft storage: {0}")]
    Storage(#[from] io::Error),
    /// The persisted state is inconsistent or cannot be applied.
    #[error("cannot recover: {0}")]
    Recovery(String),
}

/// Why a proposal was not applied, or is not known to have been.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// This member is not the leader or cannot confirm its leadership. Nothing was proposed. Retry at the given leader;
    /// `None` means that there is currently no leader.
    #[error("not the leader")]
    NotLeader(Option<Leader>),
    /// The command is larger than [`PROPOSAL_BYTES_MAX`]; nothing was proposed.
    #[error("a command of {0} bytes is too large")]
    TooLarge(usize),
    /// The command needs a feature level that the cluster has not reached; nothing was proposed.
    #[error("{0}")]
    FeatureLevel(String),
    /// Leadership was lost after the proposal was accepted. The proposal may or may not be applied.
    #[error("leadership was lost; the outcome of the proposal is unknown")]
    OutcomeUnknown,
    /// The member has stopped. Other members may still apply an accepted proposal.
    #[error("this member is shutting down")]
    Stopped,
}

/// Why a linearizable read could not be served.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// No leader is known, or it could not confirm its leadership in time.
    #[error("no leader confirmed the read: {0}")]
    NoLeader(String),
    /// The member has stopped.
    #[error("this member is shutting down")]
    Stopped,
}

/// Why a change of membership or leadership was not made.
#[derive(Debug, Clone, thiserror::Error)]
pub enum AdminError {
    /// This member is not the leader.
    #[error("not the leader")]
    NotLeader(Option<Leader>),
    /// No member has this id.
    #[error("{0:016x} is not a member")]
    NotAMember(NodeId),
    /// The id, name, peer URL or vote that the change would add exists already.
    #[error("{0}")]
    Exists(String),
    /// The change is invalid in the current state, for the given reason.
    #[error("{0}")]
    Rejected(String),
    /// The member has stopped.
    #[error("this member is shutting down")]
    Stopped,
}

/// A pending proposal. Resolves to its log index and the state machine's response once it is applied locally. Dropping
/// it does not cancel the proposal.
#[must_use = "a proposal may fail after it was accepted"]
pub struct Proposal<R: crate::types::Response> {
    outcome: oneshot::Receiver<ClientWriteResult<TypeConfig<R>>>,
}

impl<R: crate::types::Response> Future for Proposal<R> {
    type Output = Result<(u64, R), ProposeError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.outcome).poll(cx).map(|outcome| match outcome {
            Ok(Ok(written)) => {
                written.data.map(|response| (written.log_id.index, response)).ok_or(ProposeError::OutcomeUnknown)
            }
            Ok(Err(ClientWriteError::ForwardToLeader(forward))) => {
                Err(ProposeError::NotLeader(leader_of(forward.leader_id, forward.leader_node)))
            }
            Ok(Err(_)) => Err(ProposeError::OutcomeUnknown),
            Err(_) => Err(ProposeError::Stopped),
        })
    }
}

impl<M: StateMachine> Node<M> {
    /// Opens the log, replays the entries known to be committed, and joins the cluster.
    ///
    /// # Errors
    /// See [`StartError`]. No task is left running on error.
    pub async fn start(
        config: NodeConfig,
        disk: impl Into<Box<dyn LogDisk>>,
        mut machine: M,
        connector: Arc<dyn Connector>,
    ) -> Result<Self, StartError> {
        let (raft_config, disk) = (config.to_raft()?, disk.into());
        let fatal = watch::Sender::new(None);
        let (applied_tx, applied_below) = watch::channel(0);

        let snapshots = Arc::new(SnapshotStore::open(&config.snapshot_dir)?);
        let has_applied = crate::blocking(|| machine.applied())?.log_id.is_some();
        let verifier = machine.snapshot_verifier();
        let peers = Arc::new(Peers::new(DiskStatus::new(disk.blocked_flag())));
        let machine = Machine::new(machine, snapshots.clone(), applied_tx, peers.announcements.clone());
        let (store, log_thread) = LogStore::open(disk, config.tail_bytes, peers.clone(), fatal.clone()).await?;
        let mut log = store.reader();
        // A vote is persisted before anything is applied and is never removed, so a missing vote means a lost log.
        if has_applied && RaftLogReader::<Config<M>>::read_vote(&mut log).await?.is_none() {
            let lost = "state exists but the raft log and its votes are missing: replace the member";
            return Err(StartError::Recovery(lost.into()));
        }
        let (status_tx, status) = watch::channel(Status::default());
        let transport = Arc::new(Transport {
            connector,
            addresses: Addresses { status: status.clone(), fallback: config.fallback_peer_urls.clone() },
            id: config.id,
            cluster_id: config.cluster_id,
            directory_id: config.directory_id,
            release: config.release.clone(),
            control: Mutex::new(HashMap::new()),
            verifier: verifier.clone(),
            peers: peers.clone(),
        });
        let network = Network(transport.clone());
        let raft = Raft::new(config.id, Arc::new(raft_config), network, store, machine)
            .await
            .map_err(|e| StartError::Recovery(e.to_string()))?;

        let failover = Failover {
            raft: raft.clone(),
            transport: transport.clone(),
            election_timeout: config.election_timeout_max,
        };
        let reads = ReadIndex::spawn(raft.clone(), transport.clone(), config.election_timeout_max / 2);
        let fatal_rx = fatal.subscribe();
        let (lag_tx, lag) = watch::channel(Lag::default());
        let policy = SnapshotPolicy {
            entries: config.snapshot_entries,
            bytes: config.snapshot_bytes,
            keep: config.keep_entries,
        };
        let stopping = Arc::new(AtomicBool::new(false));
        let monitor = Monitor {
            raft: raft.clone(),
            log,
            policy,
            peers: peers.clone(),
            status: status_tx,
            lag: lag_tx,
            fatal,
            stopping: stopping.clone(),
            contact_timeout: config.election_timeout_max,
        };
        let watchdog = DiskWatchdog {
            raft: raft.clone(),
            peers: peers.clone(),
            status: status.clone(),
            election_timeout: config.election_timeout_min,
        };
        let monitor = Mutex::new(Some(tokio::spawn(async move {
            tokio::select! {
                biased;
                () = monitor.run() => {}
                () = failover.run() => {}
                () = watchdog.run() => {}
            }
        })));
        let inner = NodeInner {
            config,
            raft,
            transport,
            membership_lock: tokio::sync::Mutex::default(),
            reads,
            snapshots,
            verifier,
            peers,
            status,
            lag,
            fatal: fatal_rx,
            applied_below,
            monitor,
            log_thread,
            stopping,
        };
        let node = Self { inner: Arc::new(inner) };
        tokio::spawn(node.clone().complete_joint_configurations());
        Ok(node)
    }

    /// The gRPC service for the other members. Every request must carry a [`crate::ports::PeerIdentity`] extension.
    pub fn service(&self) -> RaftServer<RaftService<M>> {
        let NodeInner { config, raft, reads, snapshots, peers, .. } = &*self.inner;
        let (reads, snapshots, peers) = (reads.clone(), snapshots.clone(), peers.clone());
        let local = LocalIds { cluster_id: config.cluster_id, id: config.id, directory_id: config.directory_id };
        RaftService::new(
            raft.clone(),
            local,
            config.release.clone(),
            reads,
            snapshots,
            self.inner.verifier.clone(),
            peers,
        )
    }

    /// This member's id.
    pub fn id(&self) -> NodeId {
        self.inner.config.id
    }

    /// Submits a command to the log. Returns once the command is queued; log order is call order. Many proposals may be
    /// in flight.
    ///
    /// # Errors
    /// [`ProposeError::TooLarge`] or [`ProposeError::Stopped`]. The returned [`Proposal`] reports a non-leader.
    pub async fn propose(&self, command: Bytes) -> Result<Proposal<M::Response>, ProposeError> {
        if command.len() > PROPOSAL_BYTES_MAX {
            return Err(ProposeError::TooLarge(command.len()));
        }
        let (responder, outcome) = ProgressResponder::complete_only();
        let accepted = self.inner.raft.client_write_ff(Command(command), Some(responder)).await;
        accepted.map(|()| Proposal { outcome }).map_err(|_| ProposeError::Stopped)
    }

    /// Runs ReadIndex: returns an index that covers every write acknowledged anywhere in the cluster before this call.
    /// Concurrent callers share a round. A follower forwards to the leader, and waits a few seconds if there is none.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read_index(&self) -> Result<u64, ReadError> {
        self.inner.reads.any().await
    }

    /// Resolves when this member has applied `index`.
    ///
    /// # Errors
    /// [`ReadError::Stopped`] when it never will.
    pub async fn wait_applied(&self, index: u64) -> Result<(), ReadError> {
        let mut applied = self.inner.applied_below.clone();
        applied.wait_for(|below| *below > index).await.map(|_| ()).map_err(|_| ReadError::Stopped)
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

    /// Returns the snapshot transfers in progress, in both directions.
    pub fn transfers(&self) -> Vec<Transfer> {
        self.inner.peers.transfers.list()
    }

    /// How many snapshots were sent to and received from each peer.
    pub fn transfer_counts(&self) -> BTreeMap<(Direction, NodeId), TransferCount> {
        self.inner.peers.transfers.counts()
    }

    /// Returns the handle through which the disk monitor reports free space.
    pub fn disk(&self) -> &Arc<DiskStatus> {
        &self.inner.peers.disk
    }

    /// Returns whether a write to the log has been in progress for several election timeouts.
    pub fn is_disk_stalled(&self) -> bool {
        self.inner.peers.log_writes.is_stalled()
    }

    /// Returns whether puts can be accepted, which requires disk space on this member and on a majority. A follower has
    /// information only about its own disk.
    pub fn has_disk_space(&self) -> bool {
        let (peers, local) = (&self.inner.peers, self.id());
        let membership = self.inner.status.borrow().membership.clone();
        let has_space = |id| !peers.is_short_of_disk(id, local);
        has_space(local) && membership.membership.is_quorum(has_space)
    }

    /// Returns the most up-to-date other voter that has enough disk space.
    pub fn voter_with_disk_space(&self) -> Option<NodeId> {
        let status = self.inner.status.borrow().clone();
        let (peers, local) = (&self.inner.peers, self.id());
        let others = status.membership.membership.voters.iter().flatten().copied().filter(|id| *id != local);
        let candidates =
            others.filter(|id| peers.last_response_at(*id).is_some() && !peers.is_short_of_disk(*id, local));
        candidates.max_by_key(|id| status.replication.get(id).copied().flatten())
    }

    /// Returns the currently known leader.
    pub fn leader(&self) -> Option<Leader> {
        let metrics = self.inner.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let announced = self.inner.peers.leader.announced(metrics.vote.into());
        let id = announced.map(|leader| leader.node_id).or(metrics.current_leader)?;
        leader_of(Some(id), metrics.membership_config.get_node(&id).cloned())
    }

    /// Returns whether this member currently considers itself the leader.
    pub fn is_leader(&self) -> bool {
        let metrics = self.inner.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_leader == Some(self.id()) && self.inner.peers.leader.announced(metrics.vote.into()).is_none()
    }

    /// Becomes `Some(reason)` after a fatal error such as a disk failure or a broken invariant. The member no longer
    /// serves requests, and the process must exit.
    pub fn fatal(&self) -> watch::Receiver<Option<String>> {
        self.inner.fatal.clone()
    }

    /// Transfers leadership if this member is the leader and another voter is available, then calls
    /// [`halt`](Self::halt).
    pub async fn shutdown(&self) {
        if self.is_leader()
            && let Err(error) = self.transfer_leader(None).await
        {
            tracing::info!(
                "leadership transfer failed; shutting down anyway, the others will hold an election: {error}"
            );
        }
        self.halt().await;
    }

    /// Stops without a leadership transfer, after flushing queued log writes. The service then returns UNAVAILABLE.
    pub async fn halt(&self) {
        self.inner.stopping.store(true, Ordering::Relaxed);
        crate::shutdown_log::begin_shutdown();
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::warn!("raft core failed while shutting down: {error}");
        }
        let monitor = self.inner.monitor.lock().take();
        if let Some(monitor) = monitor {
            monitor.abort();
        }
        self.inner.log_thread.join().await;
    }

    pub(crate) fn raft(&self) -> &Raft<Config<M>, Machine<M>> {
        &self.inner.raft
    }

    pub(crate) fn announcements(&self) -> &Announcements {
        &self.inner.peers.announcements
    }

    pub(crate) fn peers(&self) -> &Peers {
        &self.inner.peers
    }

    pub(crate) fn transport(&self) -> &Transport {
        &self.inner.transport
    }

    pub(crate) fn membership_lock(&self) -> &tokio::sync::Mutex<()> {
        &self.inner.membership_lock
    }

    pub(crate) fn config(&self) -> &NodeConfig {
        &self.inner.config
    }
}
