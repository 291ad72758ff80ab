//! Passes a request on to another server, and its answer back: plain, streamed, or upgraded to another protocol.

use std::io;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt};
use http::header::{CONNECTION, HOST, TE, UPGRADE};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use kuorum_outbound::{CallError, Client};
use tokio::time::Instant;

use super::pipe;
use crate::answer::RefusedUpgrade;
use crate::body::{Body, Payload};
use crate::call::{Request, Response};
use crate::request::upgrade::is_upgrade;
use crate::status::ApiError;

/// Headers about one connection, not about the message.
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
/// Who may script this server is for its own settings to say.
const CORS: [&str; 4] = [
    "access-control-allow-credentials",
    "access-control-allow-headers",
    "access-control-allow-methods",
    "access-control-allow-origin",
];

pub type Outgoing = http::Request<kuorum_outbound::Body>;

/// A request of the front-end's own, without a body.
pub fn new_request(method: Method, url: &str) -> Result<Outgoing, ApiError> {
    http::Request::builder()
        .method(method)
        .uri(url)
        .body(Default::default())
        .map_err(|why| ApiError::bad_request(format!("{url:?}: {why}")))
}

/// The client's request, for `url`. Its credentials were taken off at the door.
pub fn handed_on(request: &Request, url: &str, payload: Payload) -> Result<Outgoing, ApiError> {
    let parts = request.parts();
    let mut outgoing = new_request(parts.method.clone(), url)?.map(|_| payload.0.map_err(Into::into).boxed_unsync());
    let headers = outgoing.headers_mut();
    headers.clone_from(&parts.headers);
    strip_hop_by_hop(headers);
    headers.extend(parts.headers.get(TE).filter(|te| *te == "trailers").map(|te| (TE, te.clone())));
    if let Some(protocol) = parts.headers.get(UPGRADE).filter(|_| is_upgrade(&parts.headers)) {
        set_upgrade(headers, protocol.clone());
        // What Firefox says. Other names could make the next hop drop headers that are set here.
        if parts.headers.get(CONNECTION).is_some_and(|said| said.as_bytes().starts_with(b"keep-alive")) {
            set(headers, CONNECTION, "keep-alive, Upgrade");
        }
    }
    // HTTP/2 has the host in the URI.
    if let Some(host) = parts.uri.authority() {
        set(headers, HOST, host.as_str());
    }
    let client = request.peer.address.ip().to_canonical().to_string();
    let hops = parts.headers.get_all("x-forwarded-for").into_iter().filter_map(|hops| hops.to_str().ok());
    set(headers, "x-forwarded-for", &hops.chain([client.as_str()]).collect::<Vec<_>>().join(", "));
    Ok(outgoing)
}

/// Sets a header, unless no header can hold the text.
pub fn set(headers: &mut HeaderMap, name: impl http::header::IntoHeaderName, text: &str) {
    if let Ok(value) = HeaderValue::from_str(text) {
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

/// Sends a request, for as long as the front-end serves.
pub async fn send(
    request: &Request,
    client: &Client,
    outgoing: Outgoing,
) -> Result<http::Response<Incoming>, CallError> {
    request.give_up_seats();
    let sent = client.stream(outgoing);
    if !request.info().is_long_running() {
        return sent.await;
    }
    request
        .app
        .drain
        .run_until_cancelled(sent)
        .await
        .unwrap_or_else(|| Err(CallError::Transport("this front-end is shutting down".to_owned())))
}

/// Another server's answer as ours. A stream ends when the front-end drains, anything else fails at its deadline.
pub fn relayed(request: &Request, answer: http::Response<Incoming>) -> Response {
    let (parts, body) = answer.into_parts();
    let body = TryStreamExt::map_err(body.into_data_stream(), io::Error::other);
    let mut response = Response::new(if request.info().is_long_running() {
        Body::relayed(body.take_until(request.app.drain.clone().cancelled_owned()))
    } else {
        Body::relayed(failing_at(request.deadline, body))
    });
    (*response.status_mut(), *response.headers_mut()) = (parts.status, parts.headers);
    strip_hop_by_hop(response.headers_mut());
    for name in CORS {
        response.headers_mut().remove(name);
    }
    response
}

/// With a clean end, the client would take a part of the answer for the whole.
fn failing_at(
    deadline: Instant,
    body: impl Stream<Item = io::Result<Bytes>> + Unpin,
) -> impl Stream<Item = io::Result<Bytes>> {
    let mut body = body.take_until(Box::pin(tokio::time::sleep_until(deadline)));
    futures_util::stream::poll_fn(move |context| {
        body.poll_next_unpin(context)
            .map(|next| next.or_else(|| body.take_result().map(|()| Err(io::ErrorKind::TimedOut.into()))))
    })
}

/// Asks for an upgrade. The answer is a 101, or a refusal.
pub async fn open(
    request: &Request,
    client: &Client,
    outgoing: Outgoing,
) -> Result<http::Response<Incoming>, ApiError> {
    let answer = tokio::time::timeout_at(request.deadline, send(request, client, outgoing)).await;
    let answer =
        answer.map_err(|_| ApiError::timeout("error dialing backend: context deadline exceeded"))?.map_err(|why| {
            match why.to_string() {
                why if why == "EOF" => ApiError::plain_500("unexpected EOF"),
                why => ApiError::plain_500(format!("error dialing backend: {why}")),
            }
        })?;
    match answer.status().as_u16() {
        101 | 400.. => Ok(answer),
        // The connection would go on in HTTP, with the front-end's own credentials.
        code => Err(ApiError::plain_500(format!("invalid upgrade response: status code {code}"))),
    }
}

/// Hands an upgrade through; after the 101 bytes are copied.
pub async fn upgrade(request: &Request, client: &Client, outgoing: Outgoing) -> Result<Response, ApiError> {
    let front = client_upgrade(request)?;
    let mut answer = open(request, client, outgoing).await?;
    if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Ok(refused_upgrade(request, answer));
    }
    let (back, app) = (upgraded(&mut answer).await?, request.app.clone());
    Ok(answer.map(|_| {
        Body::session(async move {
            if let Ok(front) = front.await {
                pipe::join(&app, TokioIo::new(front), back).await;
            }
        })
    }))
}

/// The other server's refusal, which may end the connection.
pub fn refused_upgrade(request: &Request, answer: http::Response<Incoming>) -> Response {
    let close = answer.headers().get(CONNECTION).filter(|said| *said == "close").cloned();
    let mut response = relayed(request, answer);
    response.headers_mut().extend(close.map(|close| (CONNECTION, close)));
    response.extensions_mut().insert(RefusedUpgrade);
    response
}

/// The client's connection, once it has its 101.
pub fn client_upgrade(request: &Request) -> Result<OnUpgrade, ApiError> {
    let parts = request.parts();
    parts
        .extensions
        .get()
        .filter(|_| is_upgrade(&parts.headers))
        .cloned()
        .ok_or_else(|| ApiError::bad_request("Upgrade request required"))
}

pub async fn upgraded(answer: &mut http::Response<Incoming>) -> Result<TokioIo<Upgraded>, ApiError> {
    hyper::upgrade::on(answer).await.map(TokioIo::new).map_err(ApiError::internal)
}

/// The beginning of a refusal's body.
pub async fn excerpt(request: &Request, mut body: Incoming) -> String {
    const BYTES_MAX: usize = 50_000;
    let mut text = Vec::new();
    while text.len() < BYTES_MAX
        && let Ok(Some(Ok(frame))) = tokio::time::timeout_at(request.deadline, body.frame()).await
    {
        text.extend(frame.into_data().unwrap_or_default());
    }
    text.truncate(BYTES_MAX);
    String::from_utf8_lossy(&text).into_owned()
}
