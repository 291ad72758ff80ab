//! One connection: the handshake, then HTTP/2 or HTTP/1.1 until it ends.
//!
//! HTTP/2 streams are tasks of their own, so a slow or stuck client holds only itself. Every phase has a limit of time and
//! size, named below or in [`patience`].

mod coalesce;
mod outgoing;
mod patience;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::header::CONNECTION;
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use rustls_pki_types::CertificateDer;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use crate::answer::respond;
use crate::app::App;
use crate::auth::Peer;
use crate::body::{Body, Payload};
use crate::call::Response;
use coalesce::coalesce;
use patience::PATIENCE;

/// A client that has not finished its handshake by then is cut off.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Most bytes of headers: Go's default.
const HEADER_BYTES_MAX: u32 = 1 << 20;
/// HTTP/1.1 buffers: the headers must fit.
const HTTP1_BUFFER_BYTES: usize = HEADER_BYTES_MAX as usize;
/// Most headers of an HTTP/1.1 request: proxies that impersonate send one for each group of the user.
const HTTP1_HEADERS_MAX: usize = 512;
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
    let stream = match tokio::time::timeout(HANDSHAKE_TIMEOUT, shake_hands(socket, &tls)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return tracing::debug!(%address, %error, "TLS handshake failed"),
        Err(_) => return tracing::debug!(%address, "TLS handshake took too long"),
    };
    let (_, session) = stream.get_ref();
    let chain = session.peer_certificates().unwrap_or_default();
    let chain: Vec<CertificateDer<'static>> = chain.iter().map(|c| c.clone().into_owned()).collect();
    let http2 = session.alpn_protocol() == Some(b"h2");
    let peer = Arc::new(Peer::new(address, chain));
    let outcome = outgoing::closable(async {
        if http2 { speak_http2(app, stream, peer, close).await } else { speak_http1(app, stream, peer, close).await }
    });
    if let Some(Err(error)) = outcome.await {
        tracing::debug!(%address, %error, "connection ended");
    }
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
    let streams = app.config.http2_max_streams_per_connection.max(1);
    let cancelled_max = CANCELLED_FACTOR.saturating_mul(streams as usize);
    let goaway_chance = app.config.serving.goaway_chance;
    // Whether the client has asked for anything.
    let spoken = Arc::new(AtomicBool::new(false));
    let asked = spoken.clone();
    // Ends this connection alone.
    let close = close.child_token();
    let going_away = close.clone();
    let mut builder = http2::Builder::new(outgoing::StreamExecutor);
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(streams)
        .max_pending_accept_reset_streams(cancelled_max)
        .max_local_error_reset_streams(cancelled_max.max(STREAM_ERRORS_MIN))
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_send_buf_size(SEND_BUFFER_BYTES_MAX)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT);
    let service = service_fn(move |request: Request<Incoming>| {
        asked.store(true, Ordering::Relaxed);
        if goaway_chance > 0.0 && rand::random::<f64>() < goaway_chance {
            going_away.cancel();
        }
        let (app, peer) = (app.clone(), peer.clone());
        async move { Ok::<_, Infallible>(outgoing::track(&app, app.handle(peer, request.map(Payload::of_http2)).await)) }
    });
    let (stream, flusher) = coalesce(stream);
    let connection = builder.serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    tokio::select! {
        outcome = flusher.around(connection.as_mut()) => return outcome,
        () = close.cancelled() => connection.as_mut().graceful_shutdown(),
    }
    if spoken.load(Ordering::Relaxed) {
        return flusher.around(connection.as_mut()).await;
    }
    // A client that has not even begun to speak HTTP/2 must not hold up the end of the server.
    tokio::time::timeout(FAREWELL, flusher.around(connection.as_mut())).await.unwrap_or(Ok(()))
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
        .max_headers(HTTP1_HEADERS_MAX);
    let upgraded = Arc::new(Mutex::new(None));
    let session = upgraded.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        let (app, peer, session) = (app.clone(), peer.clone(), session.clone());
        async move {
            // hyper's own limit is that of a buffer, which may be read beyond. HTTP/2 counts exactly.
            if header_bytes(request.headers()) > HEADER_BYTES_MAX as usize {
                return Ok::<_, Infallible>(outgoing::track(&app, too_long()));
            }
            let mut response = app.handle(peer, request.map(Payload::of_http1)).await;
            if response.status() == StatusCode::SWITCHING_PROTOCOLS {
                *session.lock() = Some(std::mem::replace(response.body_mut(), Body::empty()));
            } else if app.stopping.load(Ordering::Acquire) {
                // HTTP/1.1 has no GOAWAY: a connection that is closed unannounced loses the request that is just being sent.
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok(outgoing::track(&app, response))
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

fn header_bytes(headers: &HeaderMap) -> usize {
    headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum()
}

fn too_long() -> Response {
    let code = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
    let mut response = respond::text(code, "431 Request Header Fields Too Large");
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}
