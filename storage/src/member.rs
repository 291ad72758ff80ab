//! Assembles and runs one member: data directory, raft log, state machine, Raft node, services and background tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use kuorum_proto::v1::backup_server::BackupServer;
use kuorum_proto::v1::bootstrap_server::BootstrapServer;
use kuorum_proto::v1::cluster_server::ClusterServer;
use kuorum_proto::v1::inspect_server::InspectServer;
use kuorum_proto::v1::prefixes_server::PrefixesServer;
use kuorum_proto::v1::store_server::StoreServer;
use kuorum_raft::ports::{LogDisk, Member as RaftMember, NO_DIRECTORY};
use kuorum_raft::{Node, NodeConfig};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::Router;

use crate::bootstrap;
use crate::bootstrap_server::BootstrapServers;
use crate::config::{Config, Serves};
use crate::connect::PeerConnector;
use crate::data_dir::{DataDir, Founder, Identity};
use crate::disk::DiskMonitor;
use crate::engine::StateLocation;
use crate::error::{Error, Result};
use crate::expiry::Certificates;
use crate::fence::Fences;
use crate::history::History;
use crate::housekeeping::Housekeeping;
use crate::listen::Socket;
use crate::lone_founder::LoneFounderCheck;
use crate::machine::{Machine, Store};
use crate::metrics::{self, MetricsSource};
use crate::platform::{Os, Platform};
use crate::propose::Proposer;
use crate::quota::Quota;
use crate::readiness::{self, ReadinessCallback};
use crate::service::{ClusterService, StoreService, etcd_routes, peer_interceptor};
use crate::tls::{Settings, Tls};

/// Largest message: a transaction with a few objects of the largest size, or a chunk of events that holds one.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// Recent log entries in memory, for replication and apply. Followers that are further behind read the disk.
const LOG_TAIL_BYTES: usize = 2 << 20;
/// Log bytes after which a snapshot is taken, regardless of the entry count. Bounds disk usage and restart time.
const SNAPSHOT_LOG_BYTES: u64 = 64 << 20;
/// Flow-control window of a stream and of a connection: a session's events and several ranges in flight.
const WINDOW_BYTES: u32 = 4 << 20;
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// How long streams get to end when the member stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// How long startup waits for the log's membership to be published. A member that has voted but received no entries has
/// none.
const MEMBERSHIP_WAIT: Duration = Duration::from_millis(500);

/// A member without its listeners.
pub struct Member {
    pub node: Arc<Node<Machine>>,
    pub store: Arc<Store>,
    store_service: StoreService,
    cluster_service: ClusterService,
    lone_founder: LoneFounderCheck,
    /// The limit of concurrent streams per client connection.
    streams_max: Option<u32>,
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
        Self::open_on(config, peer_tls, |directory| Os.open_storage(directory, config)).await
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
        store.set_member_id(identity.member_id);
        let node_config = node_config(config, &identity, &directory)?;
        let directory_id = node_config.directory_id;
        let node = Arc::new(Node::start(node_config, log, machine, connector.clone()).await?);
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
        let proposer = Proposer::start(node.clone(), store.clone(), identity.member_id, quota.clone());
        let (stop, streams) = (CancellationToken::new(), CancellationToken::new());
        tokio::spawn(stop.clone().run_until_cancelled_owned(quota.keep_clearing_alarm()));
        Housekeeping {
            node: node.clone(),
            store: store.clone(),
            connector: connector.clone(),
            identity: identity.clone(),
            member: RaftMember {
                name: config.name.clone(),
                peer_urls: config.advertised_peer_urls(),
                client_urls: config.advertised_client_urls(),
                directory_id,
                promote: false,
            },
            retention: config.retention(),
            corrupt_check: config.corrupt_check_time,
        }
        .start(&stop);
        tokio::spawn(stop.clone().run_until_cancelled_owned(metrics::run_upkeep(node.status())));
        let history = History::new(node.clone(), store.clone(), fences.clone(), identity.cluster_id);
        tokio::spawn(stop.clone().run_until_cancelled_owned(history.clone().assign_ids(connector.clone())));
        let lone_founder = LoneFounderCheck {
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
            identity.member_id,
            streams.clone(),
        );
        let cluster_service = ClusterService {
            node: node.clone(),
            store: store.clone(),
            log: log_reader,
            fences,
            history,
            connector,
            identity,
            quota_bytes: config.quota_backend_bytes,
            saves: directory.saves(),
            front_ends: store_service.front_ends.clone(),
            backups: store_service.backups.clone(),
            certificates: Certificates::default(),
            defragmenting: Arc::default(),
        };
        if is_founder {
            tokio::spawn(stop.clone().run_until_cancelled_owned(cluster_service.clone().commit_level_of_founders()));
        }
        let streams_max = Some(config.max_concurrent_streams).filter(|max| *max > 0);
        Ok(Self { node, store, store_service, cluster_service, lone_founder, streams_max, stop, streams, directory })
    }

    pub fn member_id(&self) -> u64 {
        self.cluster_service.identity.member_id
    }

    /// Returns the services for front-ends and operators.
    pub fn client_router(&self) -> Router {
        let store = StoreServer::new(self.store_service.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let prefixes = PrefixesServer::new(self.store_service.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let calls =
            Routes::new(store).add_service(prefixes).add_service(ClusterServer::new(self.cluster_service.clone()));
        let calls = calls.add_service(InspectServer::new(self.store_service.clone()));
        let calls = calls.add_service(BackupServer::new(self.store_service.clone()));
        let calls = calls.into_axum_router().merge(etcd_routes(self.cluster_service.clone()));
        let routes = metrics::grpc::with_metrics(calls).merge(self.http_routes()).fallback(not_found);
        server().accept_http1(true).max_concurrent_streams(self.streams_max).add_routes(routes.into())
    }

    fn http_routes(&self) -> axum::Router {
        let ClusterService { node, store, fences, quota_bytes, certificates, backups, .. } =
            self.cluster_service.clone();
        metrics::routes(MetricsSource { node, store, fences, quota_bytes, certificates, backups })
    }

    /// Returns the services for other members.
    pub fn peer_router(&self) -> Router {
        let (mut authenticate, lone_founder) = (peer_interceptor(self.node.status()), self.lone_founder.clone());
        let intercept = move |request| authenticate(request).inspect(|request| lone_founder.inspect(request));
        let raft = tonic::service::interceptor::InterceptedService::new(self.node.service(), intercept);
        let bootstrap = BootstrapServer::new(self.cluster_service.clone());
        server().add_service(raft).add_service(bootstrap).add_service(ClusterServer::new(self.cluster_service.clone()))
    }

    /// Starts the disk monitor, which rejects puts while the disk is almost full. See [`crate::disk`].
    pub fn start_disk_monitor(&self, config: &Config, preallocate: bool) {
        let parts = (self.node.disk().clone(), self.store.clone());
        let monitor = DiskMonitor::new(&self.directory, config.disk_reserve_bytes, parts, preallocate);
        tokio::spawn(monitor.run(self.stop.clone()));
    }

    /// Starts to report the expiry of `certificates`. Call this before the routers are built.
    fn monitor_certificates(&mut self, certificates: Certificates) {
        self.cluster_service.certificates = certificates.clone();
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(certificates.monitor()));
    }

    /// Resolves with the reason after a fatal error.
    pub async fn fatal(&self) -> String {
        let mut fatal = self.node.fatal();
        tokio::select! {
            // Corruption may have stopped consensus too, and is the more useful reason.
            biased;
            corruption = self.store.corruption() => {
                let name = &self.cluster_service.identity.name;
                format!(
                    "{corruption}. If a restart fails too and the other members have a quorum, move the data directory \
                     aside and run `kuorum ctl member replace {name}`. Without them, keep it and restore a backup"
                )
            }
            failed = fatal.wait_for(Option::is_some) => match failed {
                Ok(reason) => reason.clone().unwrap_or_default(),
                Err(_) => "consensus has stopped".into(),
            },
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

/// gRPC reports an unknown method with HTTP status 200, which a probe of a mistyped path would take for success.
async fn not_found(headers: HeaderMap) -> Response {
    match headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        true => tonic::Status::unimplemented("").into_http(),
        false => StatusCode::NOT_FOUND.into_response(),
    }
}

fn server() -> Server {
    Server::builder()
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(kuorum_proto::TRANSFER_BYTES)
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE))
}

/// Writes the initial membership if this member is a founder with an empty log. Every founder does so, in case others
/// never start.
async fn initialize_cluster(
    config: &Config,
    directory: &DataDir,
    identity: Identity,
    node: &Node<Machine>,
) -> Result<Identity> {
    let initial = config.initial_members()?;
    // A single member that stopped during its first start, before founders were recorded, has no peer to query.
    let is_alone = identity.founders.is_empty() && initial.len() == 1;
    if (identity.founders.is_empty() && !is_alone) || node.is_initialized().await? {
        return Ok(identity);
    }
    let local_founder = Founder { directory_id: directory.id()?, client_urls: config.advertised_client_urls() };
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

/// Runs a member until `shutdown` is cancelled, then stops it gracefully. `report` is notified when startup is
/// complete.
///
/// # Errors
/// A startup error or a fatal runtime error.
pub fn run(config: Config, shutdown: CancellationToken, report: ReadinessCallback) -> BoxFuture<'static, Result<()>> {
    metrics::install();
    run_on(Arc::new(Os), config, shutdown, report)
}

/// Like [`run`], on the given platform and without installing a metrics recorder.
pub fn run_on(
    platform: Arc<dyn Platform>,
    config: Config,
    shutdown: CancellationToken,
    report: ReadinessCallback,
) -> BoxFuture<'static, Result<()>> {
    // Boxed, so that consensus and the servers are compiled here, and not again by the caller.
    Box::pin(async move {
        config.validate()?;
        let sockets = Socket::bind_all(platform.as_ref(), &config).await?;
        serve(platform, config, sockets, shutdown.cancelled_owned(), report).await
    })
}

/// Like [`run_on`], on sockets that are already bound.
pub(crate) async fn serve(
    platform: Arc<dyn Platform>,
    config: Config,
    sockets: Vec<Socket>,
    shutdown: impl Future<Output = ()> + Send,
    report: ReadinessCallback,
) -> Result<()> {
    let load = |settings: Option<Settings>| {
        settings.map(|settings| Tls::new(settings).map(Arc::new)).transpose().map_err(crate::config::Error::from)
    };
    let certificates = Certificates { client: load(config.client_tls()?)?, peer: load(config.peer_tls()?)? };
    for name in kuorum_certificates::ciphers::weak_suites(&config.tls.cipher_suites) {
        tracing::warn!(name, "cipher suite is weak; not offering it");
    }
    crate::disk::release_ballast_if_full(&config.data_dir);
    let directory = DataDir::open(&config.data_dir)?;
    let connector = Arc::new(PeerConnector::new(platform.clone(), certificates.peer.clone()));
    let mut shutdown = std::pin::pin!(shutdown);
    let identity = {
        let start_server = |responder| BootstrapServers::open(&sockets, &certificates, responder);
        tokio::select! {
            identity = bootstrap::identify(&config, &directory, &connector, start_server) => identity?,
            () = &mut shutdown => return Ok(()),
            never = readiness::report_without_data(platform.as_ref(), &config, &report) => never,
        }
    };
    let mut member =
        Member::start(&config, directory, connector, identity, |directory| platform.open_storage(directory, &config))
            .await?;
    member.start_disk_monitor(&config, true);
    member.monitor_certificates(certificates.clone());
    let stop = CancellationToken::new();
    let mut servers = tokio::task::JoinSet::new();
    for socket in sockets {
        let router = match socket.serves {
            Serves::Peers => member.peer_router(),
            Serves::Clients => member.client_router(),
            Serves::Http => server().accept_http1(true).add_routes(member.http_routes().into()),
        };
        servers
            .spawn(router.serve_with_incoming_shutdown(socket.accept(&certificates), stop.clone().cancelled_owned()));
    }
    tracing::info!(
        name = config.name,
        member_id = format!("{:016x}", member.member_id()),
        peers = ?config.listen_peer_urls,
        clients = ?config.listen_client_urls,
        revision = member.store.hub().current_progress().revision,
        "storage member is serving"
    );
    let fatal = tokio::select! {
        () = &mut shutdown => None,
        reason = member.fatal() => Some(Error::Fatal(reason)),
        () = member.lone_founder.failed.cancelled() => {
            Some(Error::SecondCluster { name: config.name.clone(), directory: config.data_dir.clone() })
        }
        never = readiness::report(platform.as_ref(), member.node.status(), &member.cluster_service.fences, &report) => never,
    };
    member.shutdown().await;
    stop.cancel();
    // Streams that clients keep open must not delay the exit indefinitely.
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, async { while servers.join_next().await.is_some() {} }).await;
    servers.shutdown().await;
    fatal.map_or(Ok(()), Err)
}
