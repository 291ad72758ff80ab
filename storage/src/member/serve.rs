//! Runs a member on its listeners, from bootstrap to shutdown.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;

use super::Member;
use super::readiness::{self, ReadinessCallback};
use crate::bootstrap::{self, BootstrapServers};
use crate::config::{Config, Serves};
use crate::engine::data_dir::DataDir;
use crate::error::{Error, Result};
use crate::metrics;
use crate::tasks::disk::Preallocation;
use crate::transport::connect::PeerConnector;
use crate::transport::listen::Socket;
use crate::transport::platform::{Os, Platform};

/// How long streams get to end when the member stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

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
    serve_member(platform, config.clone(), sockets, shutdown, report)
        .await
        .map_err(|error| error.with_remedy(&config.name, &config.data_dir))
}

async fn serve_member(
    platform: Arc<dyn Platform>,
    config: Config,
    sockets: Vec<Socket>,
    shutdown: impl Future<Output = ()> + Send,
    report: ReadinessCallback,
) -> Result<()> {
    let certificates = config.load_certificates()?;
    for name in kuorum_certificates::ciphers::weak_suites(&config.tls.cipher_suites) {
        tracing::warn!(name, "cipher suite is weak; not offering it");
    }

    crate::tasks::disk::release_ballast_if_full(&config.data_dir);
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
    member.start_disk_monitor(&config, Preallocation::Enabled);
    member.monitor_certificates(certificates.clone());

    let stop = CancellationToken::new();
    let mut servers = tokio::task::JoinSet::new();
    for socket in sockets {
        let router = match socket.serves {
            Serves::Peers => member.peer_router(),
            Serves::Clients => member.client_router(),
            Serves::Http => member.http_router(),
        };
        let tenants = member.tenants.clone();
        let incoming = socket
            .accept(&certificates)
            .filter_map(move |new| new.map(|new| tenants.admit(new)).transpose());
        servers.spawn(router.serve_with_incoming_shutdown(incoming, stop.clone().cancelled_owned()));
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
        error = member.fatal() => Some(error),
        () = member.split_brain.failed.cancelled() => {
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
