//! The life of the serving port: takeover from a predecessor, the accept loop, and graceful shutdown. See
//! `docs/decisions/overload.md`.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kuorum_apiserver_controllers::bootstrap;
use kuorum_apiserver_state::app::{App, health, missing_keys};
use kuorum_platform::listener::{Listener, Port};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::connection::{self, Connections, Drain, Handshakes, ProxyProtocol};

/// The default of `--shutdown-watch-termination-grace-period`. systemd kills a service after 90 s.
const GRACE_PERIOD: Duration = Duration::from_secs(80);
/// Extra time, beyond `--request-timeout`, for in-flight requests during the drain.
const REQUEST_GRACE: Duration = Duration::from_secs(5);
/// Time for the TCP handshakes that began before a successor listened, and for HTTP/1.1 clients to move to it.
const TAKEOVER_DELAY_MIN: Duration = Duration::from_millis(250);
/// Pause after a failed accept (for example, out of file descriptors), to avoid spinning.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How often the health checks are evaluated until they first pass.
pub const READY_POLL: Duration = Duration::from_millis(50);
/// A replacement gives up when its start has made no progress for this long, so that the reload fails.
const STALL_MAX: Duration = Duration::from_secs(30);

/// A replacement has not become ready.
#[derive(Debug, thiserror::Error)]
#[error("no progress for {STALL_MAX:?}, so the running front-end stays; these checks fail: {}", .0.join(", "))]
pub struct Stalled(Vec<&'static str>);

/// Waits for as long as clients are better off with a predecessor: it listens, and this front-end is not ready.
pub async fn wait_for_takeover(app: &App, port: &Port) -> Result<(), Stalled> {
    tracing::info!("another process serves the port; taking it over once this one is ready");
    let mut loaded_bytes = 0;
    let mut progressed = Instant::now();

    while port.has_other_listener() && !health::is_ready(app) {
        // Once the objects are loaded, their size only follows the writes.
        let bytes = app.cache.memory_usage().objects;
        let is_loading = !app.cache.ready() || app.cache.next_deferred().is_some() || !app.crds.is_current();
        if std::mem::replace(&mut loaded_bytes, bytes) != bytes && is_loading {
            progressed = Instant::now();
        }
        if app.config.observability.process.is_replacement && progressed.elapsed() > STALL_MAX {
            return Err(Stalled(health::failing_checks(app)));
        }
        sleep(READY_POLL).await;
    }
    Ok(())
}

/// Accepts connections until `shutdown` and the shutdown delay have passed, and then drains them.
pub async fn serve(app: &Arc<App>, listener: Listener, handshakes: Arc<Handshakes>, shutdown: &CancellationToken) {
    let proxy = Arc::new(ProxyProtocol::new(&app.config.serving.proxy_protocol_trusted_sources));
    let _refreshing = AbortOnDropHandle::new(tokio::spawn(proxy.clone().refresh_hosts()));
    let mut acceptor = Acceptor {
        app,
        proxy,
        handshakes,
        connections: Connections::default(),
        is_draining: false,
    };

    // Before the initial load there are no watches, and Leases are served.
    let stale = acceptor
        .connections
        .drain_while_stale(|| app.cache.ready() && app.cache.is_stale());
    let closed = acceptor.connections.drain_when_closed(app.cache.clone());
    let lacking_keys = acceptor
        .connections
        .drain_when_lacking_keys(|| missing_keys::another_reads_more(app));
    let drains = futures_util::future::join3(stale, closed, lacking_keys);
    acceptor.accept_until(&listener, shutdown.run_until_cancelled(drains)).await;
    let grace_period = acceptor.accept_until(&listener, announce_shutdown(app, &listener)).await;
    listener.backlog().for_each(|(socket, client)| acceptor.spawn(socket, client));

    let drained = drain(app, std::mem::take(&mut acceptor.connections), grace_period);
    if app.rejects_while_draining() {
        acceptor.is_draining = true;
        acceptor.accept_until(&listener, drained).await;
        // These connections only carry 429 responses, which need a moment to be sent.
        let _ = timeout(REQUEST_GRACE, acceptor.connections.closed()).await;
    } else {
        drop(listener);
        drained.await;
    }
}

/// Marks the front-end as stopping, waits for the shutdown delay, and returns the grace period for the drain.
async fn announce_shutdown(app: &Arc<App>, listener: &Listener) -> Duration {
    let has_successor = listener.has_other_listener();
    app.shares_port.store(has_successor, Ordering::Release);
    app.stopping.store(true, Ordering::Release);
    app.shutdown.cancel();

    let delay = app.config.shutdown_delay_duration;
    if has_successor {
        tracing::info!("front-end is shutting down: another process serves the port");
        sleep(delay.max(TAKEOVER_DELAY_MIN)).await;
    } else if !delay.is_zero() {
        let seconds = delay.as_secs();
        tracing::info!(seconds, "front-end is shutting down: not ready, but serving until the shutdown delay ends");
        sleep(delay).await;
    }

    match app.config.serving.shutdown_watch_termination_grace_period {
        Some(period) => period,
        None if has_successor || bootstrap::is_another_ready(app, listener.address().port()).await => GRACE_PERIOD,
        // Clients have nowhere to go, so a slow drain would only prolong the outage.
        None => Duration::ZERO,
    }
}

async fn drain(app: &App, connections: Connections, grace_period: Duration) {
    tracing::info!(connections = connections.count(), ?grace_period, "front-end is draining");
    connections.drain(grace_period).await;
    app.drain.cancel();
    let limit = app.config.request_timeout + REQUEST_GRACE;
    if timeout(limit, connections.closed()).await.is_err() {
        tracing::warn!(connections = connections.count(), "drain timed out; closing the remaining connections");
    }
}

struct Acceptor<'a> {
    app: &'a Arc<App>,
    proxy: Arc<ProxyProtocol>,
    handshakes: Arc<Handshakes>,
    connections: Connections,
    /// Whether new connections are closed after their first request.
    is_draining: bool,
}

impl Acceptor<'_> {
    async fn accept_until<T>(&mut self, listener: &Listener, done: impl Future<Output = T>) -> T {
        let mut done = pin!(done);
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                output = &mut done => return output,
            };
            match accepted {
                Ok((socket, client)) => self.spawn(socket, client),
                Err(error) => {
                    tracing::warn!(%error, "listener failed to accept a connection; retrying");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn spawn(&mut self, socket: TcpStream, client: SocketAddr) {
        let is_local = socket.local_addr().is_ok_and(|local| local.ip().to_canonical() == client.ip());
        let drain = Arc::new(Drain::default());
        if self.is_draining {
            drain.finish();
        }

        let connection = connection::serve(
            self.app.clone(),
            socket,
            client,
            self.proxy.clone(),
            self.handshakes.clone(),
            drain.clone(),
        );
        self.connections.spawn(is_local, drain, connection);
    }
}
