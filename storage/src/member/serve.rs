//! Runs a member on its listeners, from bootstrap to shutdown.

use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::sync::CancellationToken;

use super::Member;
use super::readiness::{self, ReadinessCallback};
use crate::bootstrap::{self, BootstrapServers};
use crate::config::Config;
use crate::engine::data_dir::DataDir;
use crate::error::{Error, Result};
use crate::metrics;
use crate::tasks::disk::Preallocation;
use crate::tenant::Tenants;
use crate::transport::connect::PeerConnector;
use crate::transport::listen::{Connection, Socket};
use crate::transport::platform::{Os, Platform};

/// How long streams get to end when the member stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

type Accepted = io::Result<Connection>;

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
        // HTTP/2's settings are those of a server, so confined connections need one of their own.
        let (confined, confined_incoming) = mpsc::unbounded_channel();
        let tenants = member.tenants.clone();
        let incoming = socket
            .accept(&certificates)
            .filter_map(move |new| ready(separate_confined(new, &tenants, &confined)));

        let stopped = || stop.clone().cancelled_owned();
        let confined_incoming = UnboundedReceiverStream::new(confined_incoming);
        servers.spawn(
            member
                .router(socket.serves)
                .serve_with_incoming_shutdown(incoming.boxed(), stopped()),
        );
        servers.spawn(
            member
                .confined_router(socket.serves)
                .serve_with_incoming_shutdown(confined_incoming.boxed(), stopped()),
        );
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

/// Sends a tenant's connection to `confined`, and returns any other. The tenant's limit bounds the channel.
fn separate_confined(new: Accepted, tenants: &Tenants, confined: &mpsc::UnboundedSender<Accepted>) -> Option<Accepted> {
    match new {
        Ok(new) if new.prefix().is_some() => {
            let _ = confined.send(Ok(tenants.admit(new)?));
            None
        }
        other => Some(other),
    }
}
