//! One connection: the handshake, then HTTP/2 or HTTP/1.1 until it ends.
//!
//! HTTP/2 streams are tasks of their own, so a slow or stuck client holds only itself. Every phase has a limit of time and
//! size, named below or in [`patience`].

mod coalesce;
mod outgoing;
mod patience;
mod streams;
mod unauthenticated;

use std::convert::Infallible;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use http::header::CONNECTION;
use http::{HeaderValue, Request, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use rustls_pki_types::CertificateDer;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use crate::app::App;
use crate::auth::Peer;
use crate::body::{Body, Payload};
use coalesce::coalesce;
use patience::PATIENCE;
use streams::Streams;
use unauthenticated::{Slot, UNAUTHENTICATED};

/// A client that has not finished its handshake by then is cut off.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Finds clients that have vanished without closing their connection, with kube-apiserver's times.
const TCP_KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(180)).with_interval(Duration::from_secs(15));
/// Most bytes of headers: Go's default.
const HEADER_BYTES_MAX: u32 = 1 << 20;
/// HTTP/1.1 buffers: the headers must fit.
const HTTP1_BUFFER_BYTES: usize = HEADER_BYTES_MAX as usize;
/// Most headers of an HTTP/1.1 request: proxies that impersonate send one for each group of the user. For each
/// request, hyper allocates 64 bytes per possible header, and leaves them untouched.
const HTTP1_HEADERS_MAX: usize = 2048;
/// What Go's server says to `http://` on its port for HTTPS.
const NOT_TLS: &[u8] = b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";
/// HTTP/2 receive windows: 99 % of request bodies fit a stream's, and a connection's serves many streams at once.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// Largest HTTP/2 frame that is taken: a whole typical body.
const FRAME_BYTES_MAX: u32 = 64 * 1024;
/// What may wait for a slow reader of one stream before its producer is asked to wait too.
const SEND_BUFFER_BYTES_MAX: usize = 256 * 1024;
/// An idle HTTP/2 connection is pinged, and dropped if nobody answers: half-open connections cost memory.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(15);
/// Requests that a client cancels before they are looked at, in streams per connection, as by Go's server. One more ends
/// the connection with all that is on it, so a controller that gives up a burst of requests must stay below.
const CANCELLED_FACTOR: usize = 4;
/// Mistakes of a client in its streams, over the life of a connection; at least hyper's own limit.
const STREAM_ERRORS_MIN: usize = 1024;
/// A client that has said nothing must not hold up the end of the server for longer.
const FAREWELL: Duration = Duration::from_secs(5);

/// Serves a connection until it ends, or until `close` and everything on it is done.
pub async fn serve(app: Arc<App>, socket: TcpStream, address: SocketAddr, tls: TlsAcceptor, close: CancellationToken) {
    // Small frames must not wait for an acknowledgement.
    let _ = socket.set_nodelay(true);
    let _ = SockRef::from(&socket).set_tcp_keepalive(&TCP_KEEPALIVE);
    let mut slot = UNAUTHENTICATED.admit(address.ip());
    let handshake = tokio::select! {
        handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, shake_hands(socket, &tls)) => handshake,
        () = slot.evicted() => return,
    };
    let stream = match handshake {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return tracing::debug!(%address, %error, "TLS handshake failed"),
        Err(_) => return tracing::debug!(%address, "TLS handshake took too long"),
    };
    let (_, session) = stream.get_ref();
    let chain = session.peer_certificates().unwrap_or_default();
    let chain: Vec<CertificateDer<'static>> = chain.iter().map(|c| c.clone().into_owned()).collect();
    let http2 = session.alpn_protocol() == Some(b"h2");
    let peer = Arc::new(Peer::new(address, chain));
    let speak = outgoing::closable(async {
        let peer = peer.clone();
        if http2 { speak_http2(app, stream, peer, close).await } else { speak_http1(app, stream, peer, close).await }
    });
    tokio::select! {
        biased;
        () = evicted_unless_authenticated(slot, &peer) => {}
        outcome = speak => if let Some(Err(error)) = outcome {
            tracing::debug!(%address, %error, "connection ended");
        },
    }
}

/// Never resolves once a request has authenticated.
async fn evicted_unless_authenticated(mut slot: Slot<'_>, peer: &Peer) {
    tokio::select! {
        biased;
        () = peer.authenticated.notified() => drop(slot),
        () = slot.evicted() => return,
    }
    std::future::pending().await
}

async fn shake_hands(mut socket: TcpStream, tls: &TlsAcceptor) -> std::io::Result<TlsStream<TcpStream>> {
    let mut first = [0_u8];
    socket.peek(&mut first).await?;
    // HTTP begins with a capital letter, a TLS record with a small number.
    if !first[0].is_ascii_uppercase() {
        return tls.accept(socket).await;
    }
    // What is left unread when the connection closes would take the answer along.
    let _ = socket.try_read(&mut [0; 4096]);
    socket.write_all(NOT_TLS).await?;
    socket.shutdown().await?;
    Err(std::io::Error::other("the client speaks plain HTTP"))
}

async fn speak_http2(
    app: Arc<App>,
    stream: TlsStream<TcpStream>,
    peer: Arc<Peer>,
    close: CancellationToken,
) -> Result<(), hyper::Error> {
    let streams = Streams::default();
    let streams_max = app.config.http2_max_streams_per_connection.max(1);
    let builder = http2_builder(streams.clone(), streams_max);
    // Ends this connection alone.
    let close = close.child_token();
    let (going_away, client) = (close.clone(), peer.clone());
    let (goaway_chance, keep_unauthenticated) =
        (app.config.serving.goaway_chance, app.features.keep_unauthenticated_http2);
    let service = service_fn(move |request: Request<Incoming>| {
        if goaway_chance > 0.0 && rand::random::<f64>() < goaway_chance {
            going_away.cancel();
        }
        let (app, peer) = (app.clone(), client.clone());
        async move { Ok::<_, Infallible>(outgoing::track(&app, app.handle(peer, request.map(Payload::of_http2)).await)) }
    });
    let (stream, flusher) = coalesce(stream);
    let connection = builder.serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    tokio::select! {
        outcome = flusher.around(connection.as_mut()) => return outcome,
        () = close.cancelled() => {}
        () = streams.idle_for(PATIENCE.idle) => {}
        // As in upstream's `withAuthentication`: strangers do not get to multiplex (CVE-2023-44487).
        () = peer.unauthenticated.notified(), if !keep_unauthenticated => {}
    }
    connection.as_mut().graceful_shutdown();
    // hyper accepts streams until the client acknowledges the GOAWAY, which a hostile one never does.
    let linger = if streams.started() == 0 { FAREWELL } else { PATIENCE.idle };
    let started_max = streams.started().saturating_add(cancelled_max(streams_max));
    // Streams start only while the connection is polled, so this needs no waker of its own.
    let flooded = poll_fn(|_| if streams.started() > started_max { Poll::Ready(()) } else { Poll::Pending });
    tokio::select! {
        biased;
        outcome = flusher.around(connection.as_mut()) => outcome,
        () = flooded => Ok(()),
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
        .keep_alive_timeout(PING_TIMEOUT);
    builder
}

async fn speak_http1(
    app: Arc<App>,
    stream: TlsStream<TcpStream>,
    peer: Arc<Peer>,
    close: CancellationToken,
) -> Result<(), hyper::Error> {
    let (stream, flusher) = coalesce(stream);
    let (stream, timer) = PATIENCE.limit(stream);
    let mut builder = http1::Builder::new();
    builder
        .timer(timer)
        .header_read_timeout(PATIENCE.headers)
        .max_buf_size(HTTP1_BUFFER_BYTES)
        .max_header_size(HEADER_BYTES_MAX as usize)
        .max_headers(HTTP1_HEADERS_MAX);
    let upgraded = Arc::new(Mutex::new(None));
    let session = upgraded.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        let (app, peer, session) = (app.clone(), peer.clone(), session.clone());
        async move {
            let mut response = app.handle(peer, request.map(Payload::of_http1)).await;
            if response.status() == StatusCode::SWITCHING_PROTOCOLS {
                *session.lock() = Some(std::mem::replace(response.body_mut(), Body::empty()));
            } else if app.stopping.load(Ordering::Acquire) {
                // HTTP/1.1 has no GOAWAY: a connection that is closed unannounced loses the request that is just being sent.
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(outgoing::track(&app, response))
        }
    });
    let mut connection = Box::pin(builder.serve_connection(TokioIo::new(stream), service).with_upgrades());
    match close.run_until_cancelled(flusher.around(connection.as_mut())).await {
        Some(outcome) => outcome?,
        None => {
            connection.as_mut().graceful_shutdown();
            flusher.around(connection.as_mut()).await?;
        }
    }
    drop((connection, flusher));
    // After a 101 the connection belongs to the body of that answer.
    let Some(session) = upgraded.lock().take() else { return Ok(()) };
    // It has no bytes, and cannot fail.
    let _ = session.collect().await;
    Ok(())
}
