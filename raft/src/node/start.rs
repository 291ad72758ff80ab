//! Assembles a member from its storage, transport and Raft core, and starts its background tasks.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use openraft::RaftLogReader;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Node, NodeInner};
use crate::{
    config::NodeConfig,
    error::StartError,
    fatal::FatalReason,
    leadership::{disk_stall::DiskWatchdog, failover::Failover},
    log_store::LogStore,
    machine::{Machine, Raft},
    monitor::{Monitor, compaction::SnapshotPolicy, lag::Lag},
    network::client::{Network, Transport},
    observed::Observed,
    ports::{Connector, DiskStatus, LogDisk, StateMachine},
    read::ReadIndex,
    snapshot::SnapshotStore,
    status::Status,
    threads::blocking,
};

impl Node {
    /// Opens the log, replays the entries known to be committed, and joins the cluster.
    ///
    /// # Errors
    /// See [`StartError`]. No task is left running on error.
    pub fn start(
        config: NodeConfig,
        disk: Box<dyn LogDisk>,
        machine: Box<dyn StateMachine>,
        connector: Arc<dyn Connector>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(assemble(config, disk, machine, connector))
    }
}

async fn assemble(
    config: NodeConfig,
    disk: Box<dyn LogDisk>,
    mut machine: Box<dyn StateMachine>,
    connector: Arc<dyn Connector>,
) -> Result<Node, StartError> {
    let raft_config = Arc::new(config.to_raft()?);
    let fatal = FatalReason::default();
    let (applied_tx, applied_below) = watch::channel(0);
    let (status_tx, status) = watch::channel(Status::default());
    let (lag_tx, lag) = watch::channel(Lag::default());

    let snapshots = Arc::new(SnapshotStore::open(&config.snapshot_dir)?);
    let applied = blocking(|| machine.applied())?.log_id;
    let verifier = machine.snapshot_verifier();
    let observed = Arc::new(Observed::new(DiskStatus::new(disk.blocked_flag())));
    observed.commit_guard.record_commit(applied.map(Into::into));

    let machine = Machine::new(machine, snapshots.clone(), applied_tx, observed.clone());
    let (store, log_thread) = LogStore::open(disk, config.tail_bytes, observed.clone(), fatal.clone()).await?;
    let mut log = store.reader();
    // A vote is persisted before anything is applied and is never removed, so a missing vote means a lost log.
    if applied.is_some() && log.read_vote().await?.is_none() {
        let lost = "the data directory is corrupt: state exists but the raft log and its votes are missing";
        return Err(StartError::Damaged(lost.into()));
    }

    let transport = Arc::new(Transport::new(&config, connector, status.clone(), verifier, observed.clone()));
    let raft = Raft::new(config.id, raft_config, Network(transport.clone()), store, machine)
        .await
        .map_err(|error| {
            if observed.damage.is_found() {
                StartError::Damaged(error.to_string())
            } else {
                StartError::Recovery(error.to_string())
            }
        })?;

    let inner = NodeInner {
        reads: ReadIndex::spawn(raft.clone(), transport.clone(), config.lease()),
        config,
        raft,
        transport,
        membership_lock: tokio::sync::Mutex::default(),
        snapshots,
        observed,
        status,
        lag,
        fatal: fatal.subscribe(),
        applied_below,
        monitor: Mutex::default(),
        log_thread,
        stopping: Arc::default(),
    };

    let monitor = Monitor {
        raft: inner.raft.clone(),
        log,
        policy: SnapshotPolicy::of(&inner.config),
        observed: inner.observed.clone(),
        status: status_tx,
        lag: lag_tx,
        fatal,
        stopping: inner.stopping.clone(),
        contact_timeout: inner.config.election_timeout_max,
    };

    let node = Node { inner: Arc::new(inner) };
    spawn_tasks(&node, monitor);
    Ok(node)
}

/// The failover and the watchdog share the monitor's task, so that they end with it.
fn spawn_tasks(node: &Node, monitor: Monitor) {
    let NodeInner { config, raft, transport, observed, status, applied_below, .. } = &*node.inner;
    let failover = Failover {
        raft: raft.clone(),
        transport: transport.clone(),
        election_timeout: config.election_timeout_max,
    };

    let watchdog = DiskWatchdog {
        raft: raft.clone(),
        observed: observed.clone(),
        status: status.clone(),
        applied_below: applied_below.clone(),
        election_timeout: config.election_timeout_min,
    };

    *node.inner.monitor.lock() = Some(crate::threads::spawn(async move {
        tokio::select! {
            biased;
            () = monitor.run() => {}
            () = failover.run() => {}
            () = watchdog.run() => {}
        }
    }));
    crate::threads::spawn(node.clone().complete_joint_configurations());
}
