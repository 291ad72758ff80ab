//! Proxies a request to a backend and relays the response: plain, streamed, or upgraded to another protocol.

use std::io;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt};
use http::header::{CONNECTION, HOST, TE, UPGRADE};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use kuorum_apiserver_http::body::{Body, Payload};
use kuorum_apiserver_http::request::upgrade::is_upgrade;
use kuorum_apiserver_http::response::{RejectedUpgrade, Response};
use kuorum_apiserver_http::status::ApiError;
use kuorum_diagnostics::steps::Step;
use kuorum_outbound::{CallError, Client, LongRunning};
use kuorum_schema::Verb;
use kuorum_schema::request::{Cause, Dependency, Limit};
use tokio::time::Instant;

use super::pipe;
use crate::context::Request;

/// Hop-by-hop headers, which are not forwarded.
const HOP_BY_HOP: [&str; 9] = [
    "connection",
    "proxy-connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
/// CORS headers are stripped from backend responses, because only this server's configuration may set its CORS policy.
const CORS: [&str; 4] = [
    "access-control-allow-credentials",
    "access-control-allow-headers",
    "access-control-allow-methods",
    "access-control-allow-origin",
];

pub type OutgoingRequest = http::Request<kuorum_outbound::Body>;

/// Builds a request without a body that the front-end itself originates.
pub fn new_request(method: Method, url: &str) -> Result<OutgoingRequest, ApiError> {
    http::Request::builder()
        .method(method)
        .uri(url)
        .body(Default::default())
        .map_err(|error| ApiError::bad_request(format!("{url:?}: {error}")))
}

/// Rewrites the client's request for `url`. Authentication has already removed its credentials.
pub fn forwarded_request(request: &Request, url: &str, payload: Payload) -> Result<OutgoingRequest, ApiError> {
    let parts = request.parts();
    let mut outgoing = new_request(parts.method.clone(), url)?.map(|_| payload.0.map_err(Into::into).boxed_unsync());
    let headers = outgoing.headers_mut();
    headers.clone_from(&parts.headers);
    strip_hop_by_hop(headers);
    headers.extend(parts.headers.get(TE).filter(|te| *te == "trailers").map(|te| (TE, te.clone())));

    if let Some(protocol) = parts.headers.get(UPGRADE)
        && is_upgrade(&parts.headers)
    {
        set_upgrade(headers, protocol.clone());
        // Firefox sends this value. Other tokens could make the next hop drop headers that are set here.
        if parts
            .headers
            .get(CONNECTION)
            .is_some_and(|value| value.as_bytes().starts_with(b"keep-alive"))
        {
            set_header(headers, CONNECTION, "keep-alive, Upgrade");
        }
    }

    // HTTP/2 has the host in the URI.
    if let Some(host) = parts.uri.authority() {
        set_header(headers, HOST, host.as_str());
    }

    let client = request.connection.address.ip().to_canonical().to_string();
    let hops = parts
        .headers
        .get_all("x-forwarded-for")
        .into_iter()
        .filter_map(|hops| hops.to_str().ok());
    set_header(headers, "x-forwarded-for", &hops.chain([client.as_str()]).collect::<Vec<_>>().join(", "));
    Ok(outgoing)
}

/// Sets a header, unless `text` is not a valid header value.
pub fn set_header(headers: &mut HeaderMap, name: impl http::header::IntoHeaderName, text: &str) {
    if let Ok(value) = HeaderValue::from_bytes(text.as_bytes()) {
        headers.insert(name, value);
    }
}

pub fn set_upgrade(headers: &mut HeaderMap, protocol: HeaderValue) {
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, protocol);
}

fn strip_hop_by_hop(headers: &mut HeaderMap) {
    let listed = headers
        .get_all(CONNECTION)
        .into_iter()
        .filter_map(|names| names.to_str().ok())
        .flat_map(|names| names.split(','));
    let listed: Vec<String> = listed.map(|name| name.trim().to_owned()).collect();
    for name in listed.iter().map(String::as_str).chain(HOP_BY_HOP) {
        headers.remove(name);
    }
}

/// Runs a `call` that relays a backend's response, and records that backend as the cause if it fails.
pub async fn blaming(
    backend: Cause,
    request: &Request,
    call: impl Future<Output = Result<Response, ApiError>>,
) -> Result<Response, ApiError> {
    let _step = match &backend {
        Cause::Dependency(dependency) => Some(Step::Call(dependency.clone()).begin()),
        _ => None,
    };
    let response = call.await.map_err(|error| error.arisen_in(backend.clone()))?;

    match response.status().as_u16() {
        // An extension API server authorizes the client. A kubelet authorizes this front-end.
        403 if matches!(backend, Cause::Dependency(Dependency::ApiService(_))) => {
            request.record.fail(Cause::AUTHORIZATION, "from an extension API server");
        }
        401 | 403 | 429 | 500.. => request.record.fail(backend, "from the backend"),
        _ => {}
    }
    Ok(response)
}

/// Sends a request. Long-running requests are cancelled when the front-end drains.
pub async fn send(
    request: &Request,
    client: &Client,
    mut outgoing: OutgoingRequest,
) -> Result<http::Response<Incoming>, CallError> {
    request.release_seats();
    if request.info().verb == Verb::Watch || request.query().flag("follow") {
        outgoing.extensions_mut().insert(LongRunning);
    }

    *request.record.tunnel_failures.lock() = client.tunnel_failures();
    let sent = client.stream(outgoing);
    if !request.info().is_long_running() {
        return sent.await;
    }

    request
        .app
        .drain
        .run_until_cancelled(sent)
        .await
        .unwrap_or_else(|| Err(CallError::NotSent("this front-end is shutting down")))
}

/// Relays a backend's response. A long-running stream ends when the front-end drains; any other body fails at the
/// request deadline.
pub fn relay_response(request: &Request, backend_response: http::Response<Incoming>) -> Response {
    let (parts, body) = backend_response.into_parts();
    let body = TryStreamExt::map_err(body.into_data_stream(), io::Error::other);
    let mut response = Response::new(if request.info().is_long_running() {
        Body::relayed(body.take_until(request.app.drain.clone().cancelled_owned()))
    } else {
        Body::relayed(with_deadline(request.deadline, body))
    });
    *response.status_mut() = parts.status;
    *response.headers_mut() = parts.headers;
    strip_hop_by_hop(response.headers_mut());

    for name in CORS {
        response.headers_mut().remove(name);
    }
    response
}

/// Fails the body at `deadline`. A clean end would make a truncated response look complete.
fn with_deadline(
    deadline: Instant,
    body: impl Stream<Item = io::Result<Bytes>> + Unpin,
) -> impl Stream<Item = io::Result<Bytes>> {
    let mut body = body.take_until(Box::pin(tokio::time::sleep_until(deadline)));
    futures_util::stream::poll_fn(move |context| {
        body.poll_next_unpin(context)
            .map(|next| next.or_else(|| body.take_result().map(|()| Err(io::ErrorKind::TimedOut.into()))))
    })
}

/// Sends an upgrade request. Returns a 101 or an error response.
pub async fn request_upgrade(
    request: &Request,
    client: &Client,
    outgoing: OutgoingRequest,
) -> Result<http::Response<Incoming>, ApiError> {
    let backend_response = tokio::time::timeout_at(request.deadline, send(request, client, outgoing)).await;
    let backend_response = backend_response
        .map_err(|_| ApiError::timeout(Cause::Timeout, "error dialing backend: context deadline exceeded"))?
        .map_err(|error| match error {
            CallError::NotSent(cause) => ApiError::unavailable(Limit::Calls, cause, 1),
            CallError::Closed => ApiError::plain_500("unexpected EOF"),
            error => ApiError::plain_500(format!("error dialing backend: {error}")),
        })?;
    match backend_response.status().as_u16() {
        101 | 400.. => Ok(backend_response),
        // Otherwise the client could keep speaking HTTP on a connection that has the front-end's credentials.
        code => Err(ApiError::plain_500(format!("invalid upgrade response: status code {code}"))),
    }
}

/// Proxies an upgrade request, and copies bytes in both directions after the 101.
pub async fn upgrade(request: &Request, client: &Client, outgoing: OutgoingRequest) -> Result<Response, ApiError> {
    let client_connection = client_upgrade(request)?;
    let mut backend_response = request_upgrade(request, client, outgoing).await?;
    if backend_response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Ok(relay_rejected_upgrade(request, backend_response));
    }

    let backend_connection = upgraded(&mut backend_response).await?;
    let pings = held_pings(request, backend_response.headers());
    let app = request.app.clone();
    Ok(backend_response.map(|_| {
        Body::session(async move {
            if let Ok(client_connection) = client_connection.await {
                pipe::copy_bidirectional(&app, TokioIo::new(client_connection), backend_connection, pings).await;
            }
        })
    }))
}

/// Only a command's output ends with the kubelet closing. Other backends may rely on their clients' pings.
fn held_pings(request: &Request, response: &http::HeaderMap) -> Option<pipe::PingProtocol> {
    let info = request.info();
    let is_command = info.resource == "pods" && matches!(info.subresource(), "exec" | "attach");
    let is_websocket = response
        .get(http::header::UPGRADE)?
        .as_bytes()
        .eq_ignore_ascii_case(b"websocket");
    is_command.then_some(if is_websocket {
        pipe::PingProtocol::WebSocket
    } else {
        pipe::PingProtocol::Spdy
    })
}

/// Relays a backend's rejection of an upgrade, preserving `Connection: close`.
pub fn relay_rejected_upgrade(request: &Request, backend_response: http::Response<Incoming>) -> Response {
    let close = backend_response
        .headers()
        .get(CONNECTION)
        .filter(|value| *value == "close")
        .cloned();
    let mut response = relay_response(request, backend_response);
    response.headers_mut().extend(close.map(|close| (CONNECTION, close)));
    response.extensions_mut().insert(RejectedUpgrade);
    response
}

/// Returns a future for the client's connection, which resolves once the 101 has been sent.
pub fn client_upgrade(request: &Request) -> Result<OnUpgrade, ApiError> {
    let parts = request.parts();
    match parts.extensions.get::<OnUpgrade>() {
        Some(upgrade) if is_upgrade(&parts.headers) => Ok(upgrade.clone()),
        _ => Err(ApiError::bad_request("Upgrade request required")),
    }
}

pub async fn upgraded(backend_response: &mut http::Response<Incoming>) -> Result<TokioIo<Upgraded>, ApiError> {
    hyper::upgrade::on(backend_response)
        .await
        .map(TokioIo::new)
        .map_err(ApiError::internal)
}

/// Reads the start of an error response's body.
pub async fn read_error_body(request: &Request, mut body: Incoming) -> String {
    const BYTES_MAX: usize = 50_000;
    let mut text = Vec::new();
    while text.len() < BYTES_MAX
        && let Ok(Some(Ok(frame))) = tokio::time::timeout_at(request.deadline, body.frame()).await
    {
        text.extend(frame.into_data().unwrap_or_default());
    }

    text.truncate(BYTES_MAX);
    String::from_utf8_lossy_owned(text)
}
