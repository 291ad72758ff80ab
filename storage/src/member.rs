//! Assembles and runs one member: data directory, raft log, state machine, Raft node, services and background tasks.

pub mod embedded;
mod profiles;
mod readiness;
mod routes;
mod serve;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kuorum_platform::profile::Profiler;
use kuorum_raft::ports::{LogDisk, Member as RaftMember, NO_DIRECTORY};
use kuorum_raft::{Node, NodeConfig};
use tokio_util::sync::CancellationToken;

pub use self::readiness::Readiness;
#[cfg(test)]
pub(crate) use self::serve::serve;
pub use self::serve::{run, run_on};
use crate::bootstrap::{self, BootstrapServers, SplitBrainCheck};
use crate::config::Config;
use crate::consensus::{Fences, Proposer, Quota, WriteGate};
use crate::engine::StateLocation;
use crate::engine::data_dir::{DataDir, Founder, Identity};
use crate::error::{Error, Result};
use crate::history::{History, LeftoverCheck};
use crate::machine::prefix_quota::PrefixQuotas;
use crate::machine::{Machine, Store};
use crate::metrics;
use crate::service::{ClusterService, Peering, Reports, Slowness, StoreService};
use crate::tasks::disk::{DiskMonitor, Preallocation};
use crate::tasks::{Housekeeping, spawn_until};
use crate::tenant::Tenants;
use crate::tls::{Certificates, Tls};
use crate::transport::connect::PeerConnector;
use crate::transport::platform::{Os, Platform};

/// Recent log entries in memory, for replication and apply. Followers that are further behind read the disk.
const LOG_TAIL_BYTES: usize = 2 << 20;
/// Log bytes after which a snapshot is taken, regardless of the entry count. Bounds disk usage and restart time.
const SNAPSHOT_LOG_BYTES: u64 = 64 << 20;

/// How long startup waits for the log's membership to be published. A member that has voted but received no entries has
/// none.
const MEMBERSHIP_WAIT: Duration = Duration::from_millis(500);

/// A member without its listeners.
pub struct Member {
    pub node: Arc<Node>,
    pub store: Arc<Store>,
    store_service: StoreService,
    cluster_service: ClusterService,
    split_brain: SplitBrainCheck,
    tenants: Tenants,
    /// The limit of concurrent streams per client connection.
    streams_max: Option<u32>,
    /// Set with `--enable-pprof`.
    profiler: Option<Profiler>,
    stop: CancellationToken,
    /// Ends client streams after Raft has stopped.
    streams: CancellationToken,
    /// Dropped last, so that everything else is closed before the directory lock is released.
    directory: DataDir,
}

impl Member {
    /// Opens the directory and starts Raft. Nothing is served yet, so this must be the only initial member.
    ///
    /// # Errors
    /// If the directory is in use, corrupt or of a newer format, or the log lost acknowledged entries.
    pub async fn open(config: &Config, peer_tls: Option<Arc<Tls>>) -> Result<Self> {
        let opened = Self::open_on(config, peer_tls, |directory| Os.open_storage(directory, config)).await;
        opened.map_err(|error| error.with_remedy(&config.name, &config.data_dir))
    }

    /// Like [`Member::open`], with the log and state location that `open_storage` returns.
    pub(crate) async fn open_on<D: Into<Box<dyn LogDisk>>>(
        config: &Config,
        peer_tls: Option<Arc<Tls>>,
        open_storage: impl FnOnce(&DataDir) -> Result<(D, StateLocation)>,
    ) -> Result<Self> {
        metrics::install();
        let directory = DataDir::open(&config.data_dir)?;
        let connector = Arc::new(PeerConnector::new(Arc::new(Os), peer_tls));
        let identity = bootstrap::identify(config, &directory, &connector, |_| BootstrapServers::default()).await?;
        Self::start(config, directory, connector, identity, open_storage).await
    }

    /// Starts Raft for a member whose identity is known.
    async fn start<D: Into<Box<dyn LogDisk>>>(
        config: &Config,
        directory: DataDir,
        connector: Arc<PeerConnector>,
        identity: Identity,
        open_storage: impl FnOnce(&DataDir) -> Result<(D, StateLocation)>,
    ) -> Result<Self> {
        let (log, location) = open_storage(&directory)?;
        let log: Box<dyn LogDisk> = log.into();
        let log_reader = log.reader();
        let (mut machine, store) = Machine::open(location)?;
        machine.track_format(directory.format_file())?;
        if !config.prefix_quota_bytes.is_empty() {
            machine.track_prefix_quotas(PrefixQuotas::new(&config.prefix_quota_bytes))?;
        }

        store.set_member_id(identity.member_id);
        let history_on_disk = store.counters().history;
        let directory_id = directory.id()?;
        let restore_mark = directory.restore_mark();
        let leftovers = LeftoverCheck::new(store.clone(), identity.cluster_id, directory_id, restore_mark.read()?);
        let node_config = NodeConfig {
            metadata: Some(leftovers.clone()),
            ..node_config(config, &identity, &directory)?
        };

        let node = Arc::new(Node::start(node_config, log, Box::new(machine), connector.clone()).await?);
        let was_initialized = node.is_initialized().await?;
        let identity = initialize_cluster(config, &directory, identity, &node).await?;
        let is_founder = !was_initialized && node.is_initialized().await?;
        if node.is_initialized().await? {
            // Wait so that clients never see an empty membership.
            let mut status = node.status();
            let published = status.wait_for(|status| !status.membership.membership.members.is_empty());
            let _ = tokio::time::timeout(MEMBERSHIP_WAIT, published).await;
        }

        let fences = Fences::new(node.clone(), store.clone());
        let quota = Arc::new(Quota::new(node.clone(), store.clone(), config));
        let gate = WriteGate::default();
        let proposer = Proposer::start(node.clone(), store.clone(), identity.member_id, quota.clone(), gate.clone());

        let stop = CancellationToken::new();
        let streams = CancellationToken::new();
        spawn_until(&stop, quota.keep_clearing_alarm());
        Housekeeping {
            node: node.clone(),
            store: store.clone(),
            connector: connector.clone(),
            identity: identity.clone(),
            leftovers: leftovers.clone(),
            gate: gate.clone(),
            member: RaftMember {
                name: config.name.clone(),
                peer_urls: config.advertised_peer_urls(),
                client_urls: config.advertised_client_urls(),
                directory_id,
                promote: false,
            },
            retention: config.retention(),
            corrupt_check: config.corrupt_check_time,
            keeps_expired_keys: config.keeps_expired_keys,
        }
        .start(&stop);
        spawn_until(&stop, metrics::count_leaders(node.status()));

        let history = History::new(node.clone(), store.clone(), fences.clone(), identity.cluster_id);
        spawn_until(&stop, history.clone().assign_ids(connector.clone()));
        if was_initialized {
            spawn_until(&stop, history.clone().skip_after_start(history_on_disk, gate));
        } else {
            // A directory without data is no copy of one that has served.
            gate.open();
        }
        let late_join = leftovers.clone().allow_late_join(node.clone(), connector.clone(), restore_mark);
        spawn_until(&stop, late_join);

        let split_brain = SplitBrainCheck {
            node: node.clone(),
            store: store.clone(),
            cluster_id: identity.cluster_id,
            directory_id,
            failed: CancellationToken::new(),
        };

        let store_service = StoreService::new(
            node.clone(),
            store.clone(),
            fences.clone(),
            proposer,
            history.clone(),
            Peering {
                connector: connector.clone(),
                cluster_id: identity.cluster_id,
            },
            streams.clone(),
        )
        .with_request_limit(config.max_request_bytes);
        spawn_until(&stop, store_service.clock_skew.clone().monitor(node.clone(), connector.clone()));

        let slowness = Slowness::default();
        let heartbeat_interval = Duration::from_millis(config.heartbeat_interval);
        spawn_until(&stop, slowness.clone().monitor(node.clone(), connector.clone(), heartbeat_interval));

        let cluster_service = ClusterService {
            node: node.clone(),
            store: store.clone(),
            log: log_reader,
            fences,
            history,
            leftovers,
            connector,
            identity,
            quota_bytes: config.quota_backend_bytes,
            retention: config.retention(),
            saves: directory.saves(),
            front_ends: store_service.front_ends.clone(),
            backups: store_service.backups.clone(),
            clock_skew: store_service.clock_skew.clone(),
            slowness,
            reports: Reports::default(),
            set_verbosity: config.process.set_verbosity,
            certificates: Certificates::default(),
            defragmenting: Arc::default(),
        };

        if is_founder {
            spawn_until(&stop, cluster_service.clone().commit_level_of_founders());
        }

        let streams_max = Some(config.max_concurrent_streams).filter(|max| *max > 0);
        let tenants = Tenants::default();
        Ok(Self {
            node,
            store,
            store_service,
            cluster_service,
            split_brain,
            tenants,
            streams_max,
            profiler: if config.enable_pprof { config.process.profiler } else { None },
            stop,
            streams,
            directory,
        })
    }

    pub fn member_id(&self) -> u64 {
        self.cluster_service.identity.member_id
    }

    /// Starts the disk monitor, which rejects puts while the disk is almost full. See [`crate::tasks::disk`].
    pub fn start_disk_monitor(&self, config: &Config, preallocation: Preallocation) {
        let status = self.node.disk().clone();
        let store = self.store.clone();
        let monitor = DiskMonitor::new(&self.directory, config.disk_reserve_bytes, status, store, preallocation);
        kuorum_raft::threads::spawn(monitor.run(self.stop.clone()));
    }

    /// Starts to report the expiry of `certificates`. Call this before the routers are built.
    fn monitor_certificates(&mut self, certificates: Certificates) {
        self.cluster_service.certificates = certificates.clone();
        spawn_until(&self.stop, certificates.monitor());
    }

    /// Resolves with a fatal error, which includes the remedy if the data is damaged.
    pub async fn fatal(&self) -> Error {
        let name = &self.cluster_service.identity.name;
        let damaged = |reason: String| Error::Fatal(reason).into_damaged(name, self.directory.root());

        let mut fatal = self.node.fatal();
        let reason = tokio::select! {
            // Corruption may have stopped consensus too, and is the more useful reason.
            biased;
            corruption = self.store.corruption() => return damaged(corruption),
            failed = fatal.wait_for(Option::is_some) => match failed {
                Ok(reason) => reason.clone().unwrap_or_default(),
                Err(_) => "consensus has stopped".into(),
            },
        };
        if self.node.has_damaged_data() {
            damaged(reason)
        } else {
            Error::Fatal(reason)
        }
    }

    /// Transfers leadership, stops, and flushes the state so that the next start has nothing to replay.
    pub async fn shutdown(self) {
        self.stop.cancel();
        self.node.shutdown().await;
        self.streams.cancel();
        if let Err(error) = self.store.close().await {
            tracing::warn!(%error, "state flush failed at shutdown; the next start replays the raft log");
        }
    }
}

/// Writes the initial membership if this member is a founder with an empty log. Every founder does so, in case others
/// never start.
async fn initialize_cluster(config: &Config, directory: &DataDir, identity: Identity, node: &Node) -> Result<Identity> {
    let initial = config.initial_members()?;
    // A single member that stopped during its first start, before founders were recorded, has no peer to query.
    let is_alone = identity.founders.is_empty() && initial.len() == 1;
    if (identity.founders.is_empty() && !is_alone) || node.is_initialized().await? {
        return Ok(identity);
    }

    let local_founder = Founder {
        directory_id: directory.id()?,
        client_urls: config.advertised_client_urls(),
    };
    let founders = match is_alone {
        true => BTreeMap::from([(identity.name.clone(), local_founder)]),
        false => identity.founders.clone(),
    };

    let members = initial.into_iter().map(|(name, peer_urls)| {
        let id = kuorum_raft::member_id(identity.cluster_id, &name, 0);
        // A member that was absent at bootstrap is bound to a directory when it first starts.
        let missing = Founder { directory_id: NO_DIRECTORY, client_urls: Vec::new() };
        let Founder { directory_id, client_urls } = founders.get(&name).cloned().unwrap_or(missing);
        (id, RaftMember { name, peer_urls, client_urls, directory_id, promote: false })
    });
    node.initialize(members.collect()).await?;

    let identity = Identity { founders: BTreeMap::new(), ..identity };
    directory.set_identity(&identity)?;
    Ok(identity)
}

fn node_config(config: &Config, identity: &Identity, directory: &DataDir) -> Result<NodeConfig> {
    let election = Duration::from_millis(config.election_timeout);
    Ok(NodeConfig {
        directory_id: directory.id()?,
        fallback_peer_urls: config.initial_members()?,
        heartbeat_interval: Duration::from_millis(config.heartbeat_interval),
        election_timeout_min: election,
        // The range is wide enough to avoid split votes, and for the leader lease (half of this) to outlast a long
        // round trip.
        election_timeout_max: election * 3 / 2,
        snapshot_entries: config.snapshot_count,
        snapshot_bytes: SNAPSHOT_LOG_BYTES,
        keep_entries: config.snapshot_catchup_entries,
        tail_bytes: LOG_TAIL_BYTES,
        ..NodeConfig::new(identity.member_id, &identity.name, identity.cluster_id, directory.snapshots())
    })
}
