//! Serves one connection: a load balancer's PROXY header, the TLS handshake, then HTTP/2 or HTTP/1.1.
//!
//! Each HTTP/2 stream is a separate task, so a slow client blocks only itself. Every phase has time and size limits,
//! defined here or in [`timeouts`].

mod coalesce;
mod drain;
mod handshake_log;
mod handshakes;
mod outgoing;
mod proxy_protocol;
mod streams;
mod timeouts;
mod turns;
mod unauthenticated;

use std::convert::Infallible;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use http::header::CONNECTION;
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use kuorum_apiserver_access::auth::ClientConnection;
use kuorum_apiserver_http::body::{Body, Payload};
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_overload::clients::{CONNECTION_BYTES, ClientMemory};
use kuorum_apiserver_overload::owner::Owner;
use kuorum_apiserver_overload::priority::Priority;
use kuorum_apiserver_state::app::App;
use kuorum_diagnostics::Accounts;
use kuorum_platform::silence::{NO_PING_TIMEOUT, SilenceTimeout};
use kuorum_schema::features::Gate;
use parking_lot::Mutex;
use rustls_pki_types::CertificateDer;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use coalesce::coalesce;
use streams::Streams;
use timeouts::TIMEOUTS;
use turns::take_turns;
use unauthenticated::{Slot, UNAUTHENTICATED};

pub use drain::{Connections, Drain};
pub use handshakes::Handshakes;
pub use proxy_protocol::ProxyProtocol;

/// The limit of streams if `--http2-max-streams-per-connection` is 0.
const GO_DEFAULT_STREAMS_MAX: u32 = 250;
/// Timeout for the PROXY header and the TLS handshake together.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Detects clients that disappear without closing their connection. The intervals are kube-apiserver's.
const TCP_KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(180))
    .with_interval(Duration::from_secs(15));
/// Maximum size of the request headers; Go's default.
const HEADER_BYTES_MAX: u32 = 1 << 20;
/// HTTP/1.1 buffers: the headers must fit.
const HTTP1_BUFFER_BYTES: usize = HEADER_BYTES_MAX as usize;
/// Maximum number of HTTP/1.1 headers. It is kube-apiserver's: impersonating proxies send one per group of the user.
/// For each request, hyper allocates 64 bytes per possible header but does not touch them.
const HTTP1_HEADERS_MAX: usize = 16_384;
/// Go's response to plain HTTP on an HTTPS port.
const NOT_TLS: &[u8] = b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";
/// HTTP/2 receive windows. The stream window fits 99 % of request bodies, and the connection window serves many
/// streams.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// Largest accepted HTTP/2 frame. It fits a typical body.
const FRAME_BYTES_MAX: u32 = 64 * 1024;
/// Bytes buffered per stream for a slow reader before the producer gets backpressure.
const SEND_BUFFER_BYTES_MAX: usize = 256 * 1024;
/// Idle HTTP/2 connections are pinged and dropped if they stay silent, because half-open connections cost memory.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(15);
/// Limits the streams that a client may reset before they are accepted, as a multiple of the streams per connection, as
/// in Go's server. Exceeding it closes the whole connection, so the limit must leave room for a controller that cancels
/// a burst of requests.
const CANCELLED_FACTOR: usize = 4;
/// Lower bound for the stream errors that a client may cause per connection; hyper's default.
const STREAM_ERRORS_MIN: usize = 1024;
/// How long a connection that never opened a stream may delay shutdown.
const UNUSED_CONNECTION_GRACE: Duration = Duration::from_secs(5);
/// How long a socket with unread data stays open after its last response, as in Go. Closing it sends a reset, which
/// discards whatever the client has not read yet.
const RESET_DELAY: Duration = Duration::from_millis(500);

/// Serves a connection until it ends, or until it is drained and its requests have finished.
pub async fn serve(
    app: Arc<App>,
    socket: TcpStream,
    address: SocketAddr,
    proxy: Arc<ProxyProtocol>,
    tls: Arc<Handshakes>,
    drain: Arc<Drain>,
) {
    // Disable Nagle's algorithm so that small frames are not delayed. A connection also works without these options.
    let _ = socket.set_nodelay(true);
    let _ = SockRef::from(&socket).set_tcp_keepalive(&TCP_KEEPALIVE);

    let mut opening = Opening::new(&app.diagnostics.accounts, address);
    let Some(stream) = opening.establish(socket, &proxy, &tls).await else {
        return;
    };
    let Opening { address, slot, .. } = opening;

    let (_, session) = stream.get_ref();
    let chain = session.peer_certificates().unwrap_or_default();
    let chain: Vec<CertificateDer<'static>> = chain.iter().map(|c| c.clone().into_owned()).collect();
    let http2 = session.alpn_protocol() == Some(b"h2");
    let mut client = ClientConnection::new(address, chain);
    client.watches = Some(drain.watches.clone());

    let client = Arc::new(client);
    let memory = app.overload.clients.clone();
    let serving = outgoing::closable(async {
        if http2 {
            let cpu = app.overload.cpu.clone();
            let connection = pin!(serve_http2(app, stream, client.clone(), drain.clone()));
            take_turns(&cpu, &client, &drain, connection).await
        } else {
            // Its task also runs its request, which must not wait for further turns while it holds seats.
            serve_http1(app, stream, client.clone(), drain).await
        }
    });

    tokio::select! {
        biased;
        () = displaced(slot, &client, &memory) => {}
        result = serving => if let Some(Err(error)) = result {
            tracing::debug!(%address, %error, "connection ended");
        },
    }
}

/// A connection until the end of its TLS handshake.
struct Opening<'a> {
    accounts: &'a Accounts,
    /// The owner of `slot`: the source address, until a PROXY header names the client.
    address: SocketAddr,
    slot: Slot<'static>,
    deadline: Instant,
}

impl<'a> Opening<'a> {
    fn new(accounts: &'a Accounts, address: SocketAddr) -> Self {
        Opening {
            accounts,
            address,
            slot: UNAUTHENTICATED.admit(address.ip()),
            deadline: Instant::now() + HANDSHAKE_TIMEOUT,
        }
    }

    async fn establish(
        &mut self,
        mut socket: TcpStream,
        proxy: &ProxyProtocol,
        tls: &Arc<Handshakes>,
    ) -> Option<TlsStream<TcpStream>> {
        let source = self.address.ip();
        let client = self.run(proxy.accept(&mut socket, source)).await?;
        if let Some(client) = client {
            self.address = client;
            self.slot.transfer(client.ip());
        }

        let handshake = accept_tls(socket, self.address, tls);
        // Boxed, because an async function holds its argument twice, and this one has the whole TLS state.
        self.run(Box::pin(handshake)).await
    }

    /// Returns `None` if the step fails, the deadline passes or the connection is displaced.
    async fn run<T>(&mut self, step: impl Future<Output = std::io::Result<T>>) -> Option<T> {
        let outcome = tokio::select! {
            outcome = timeout_at(self.deadline, step) => outcome,
            () = self.slot.displaced() => return None,
        };
        match outcome {
            Ok(Ok(value)) => return Some(value),
            Ok(Err(error)) => handshake_log::failed(self.accounts, self.address, &error),
            Err(_) => tracing::debug!(address = %self.address, "TLS handshake timed out"),
        }
        None
    }
}

/// Resolves when the connection must make room: for another one until a request has authenticated, and after that if
/// its user holds too much memory.
async fn displaced(mut slot: Slot<'_>, client: &ClientConnection, memory: &ClientMemory) {
    let user = tokio::select! {
        biased;
        user = client.user.wait() => user,
        () = slot.displaced() => return,
    };
    drop(slot);

    let priority = Priority::of(user, &RequestInfo::default(), None);
    let charge = memory.charge(Owner::User(user.clone()), priority, CONNECTION_BYTES);
    charge.disconnected().await;
}

async fn accept_tls(
    mut socket: TcpStream,
    address: SocketAddr,
    tls: &Arc<Handshakes>,
) -> std::io::Result<TlsStream<TcpStream>> {
    let mut first = [0_u8];
    socket.peek(&mut first).await?;
    // An HTTP request starts with an uppercase letter, a TLS record with a small number.
    if !first[0].is_ascii_uppercase() {
        return tls.accept(socket, address.ip()).await;
    }

    // Closing with unread data would reset the connection and discard the response.
    let _ = socket.try_read(&mut [0; 4096]);
    socket.write_all(NOT_TLS).await?;
    socket.shutdown().await?;
    Err(std::io::Error::other("client sent an HTTP request to an HTTPS server"))
}

async fn serve_http2(
    app: Arc<App>,
    stream: TlsStream<TcpStream>,
    client: Arc<ClientConnection>,
    drain: Arc<Drain>,
) -> Result<(), hyper::Error> {
    let streams = Streams::default();
    let streams_max = match app.config.http2_max_streams_per_connection {
        0 => GO_DEFAULT_STREAMS_MAX,
        max => max,
    };

    let builder = http2_builder(streams.clone(), streams_max);
    let close = CancellationToken::new();
    let going_away = close.clone();

    let shared_client = client.clone();
    let shared_drain = drain.clone();
    let goaway_chance = app.config.serving.goaway_chance;
    let keep_unauthenticated = !app.features().enabled(Gate::UnauthenticatedHTTP2DOSMitigation);
    let service = service_fn(move |request: Request<Incoming>| {
        shared_drain.requested.notify_one();
        if goaway_chance > 0.0 && rand::random::<f64>() < goaway_chance {
            going_away.cancel();
        }
        let app = app.clone();
        let client = shared_client.clone();
        let going_away = going_away.clone();
        async move {
            let mut response = app.handle(client, request.map(Payload::from_http2)).await;
            // HTTP/2 forbids this header. As in Go's server, it stands for GOAWAY.
            if response.status() == StatusCode::TOO_MANY_REQUESTS && response.headers_mut().remove(CONNECTION).is_some()
            {
                going_away.cancel();
            }
            Ok::<_, Infallible>(outgoing::track(&app, response))
        }
    });

    let (stream, flusher) = coalesce(stream, client.clone());
    let stream = SilenceTimeout::new(stream, PING_INTERVAL, PING_TIMEOUT);
    let connection = builder.serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    tokio::select! {
        result = flusher.drive(connection.as_mut()) => return result,
        () = close.cancelled() => {}
        () = drain.begun() => {}
        () = streams.idle_for(TIMEOUTS.idle) => {}
        // As in upstream's `withAuthentication`, unauthenticated clients may not multiplex (CVE-2023-44487).
        () = client.unauthenticated.notified(), if !keep_unauthenticated => {}
    }
    connection.as_mut().graceful_shutdown();

    // hyper accepts streams until the client acknowledges the GOAWAY, which a hostile one never does.
    let linger = if streams.started() == 0 {
        UNUSED_CONNECTION_GRACE
    } else {
        TIMEOUTS.idle
    };

    let started_max = streams.started().saturating_add(cancelled_max(streams_max));
    // Streams start only while the connection is polled, so this needs no waker of its own.
    let flooded = poll_fn(|_| {
        if streams.started() > started_max {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    });

    tokio::select! {
        biased;
        result = flusher.drive(connection.as_mut()) => result,
        () = flooded => Ok(()),
        never = drain.end_oldest_watch() => match never {},
        () = streams.idle_for(linger) => Ok(()),
    }
}

fn cancelled_max(streams_max: u32) -> usize {
    CANCELLED_FACTOR.saturating_mul(streams_max as usize)
}

fn http2_builder(streams: Streams, streams_max: u32) -> http2::Builder<Streams> {
    let mut builder = http2::Builder::new(streams);
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(streams_max)
        .max_pending_accept_reset_streams(cancelled_max(streams_max))
        .max_local_error_reset_streams(cancelled_max(streams_max).max(STREAM_ERRORS_MIN))
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_send_buf_size(SEND_BUFFER_BYTES_MAX)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(NO_PING_TIMEOUT);
    builder
}

/// What remains to be done after the last response of an HTTP/1.1 connection.
enum Epilogue {
    /// The body of a 101, which drives the upgraded connection.
    Upgrade(Body),
    /// The client may still be sending its request.
    Linger,
}

async fn serve_http1(
    app: Arc<App>,
    stream: TlsStream<TcpStream>,
    client: Arc<ClientConnection>,
    drain: Arc<Drain>,
) -> Result<(), hyper::Error> {
    let (stream, flusher) = coalesce(stream, client.clone());
    let (stream, timer) = TIMEOUTS.wrap(stream);
    let mut builder = http1::Builder::new();
    builder
        .timer(timer)
        .header_read_timeout(TIMEOUTS.headers)
        .max_buf_size(HTTP1_BUFFER_BYTES)
        .max_header_size(HEADER_BYTES_MAX as usize)
        .max_headers(HTTP1_HEADERS_MAX);

    let epilogue = Arc::new(Mutex::new(None));
    let shared_epilogue = epilogue.clone();
    let shared_drain = drain.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        shared_drain.requested.notify_one();
        let app = app.clone();
        let client = client.clone();
        let epilogue = shared_epilogue.clone();
        async move {
            let (request, is_reusable) = Payload::from_http1(request);
            let mut response = app.handle(client, request).await;
            if response.status() == StatusCode::SWITCHING_PROTOCOLS {
                *epilogue.lock() = Some(Epilogue::Upgrade(std::mem::replace(response.body_mut(), Body::empty())));
            } else if !is_reusable.await {
                *epilogue.lock() = Some(Epilogue::Linger);
                announce_close(response.headers_mut());
            } else if app.stopping.load(Ordering::Acquire) {
                announce_close(response.headers_mut());
            } else if response.status().is_server_error() && !app.cache.available() {
                // The load balancer then chooses a ready front-end for the retry.
                announce_close(response.headers_mut());
            }
            Ok::<_, Infallible>(outgoing::track(&app, response))
        }
    });

    let mut connection = Box::pin(builder.serve_connection(TokioIo::new(stream), service).with_upgrades());
    tokio::select! {
        biased;
        result = flusher.drive(connection.as_mut()) => result?,
        () = drain.begun() => {
            drain.watches.end_oldest();
            connection.as_mut().graceful_shutdown();
            flusher.drive(connection.as_mut()).await?;
        }
    }
    drop(connection);

    let epilogue = epilogue.lock().take();
    match epilogue {
        Some(Epilogue::Upgrade(session)) => {
            drop(flusher);
            // That body has no bytes and cannot fail.
            let _ = session.collect().await;
        }
        // The flusher keeps the socket open.
        Some(Epilogue::Linger) => tokio::time::sleep(RESET_DELAY).await,
        None => {}
    }
    Ok(())
}

/// HTTP/1.1 has no GOAWAY. Closing without notice would lose a request that is being sent.
fn announce_close(headers: &mut HeaderMap) {
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
}
