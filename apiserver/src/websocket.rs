//! Responses over WebSocket: the handshake, and watches and logs for browsers.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::future::{AbortHandle, Abortable};
use futures_util::{FutureExt, SinkExt, StreamExt};
use http::header::{
    CONNECTION, ORIGIN, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::BodyExt;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use kuorum_apiserver_http::body::Body;
use kuorum_apiserver_http::body::delivery::{AbortHandles, Delivery};
use kuorum_apiserver_http::body::part::BodyPart;
use kuorum_apiserver_http::request::negotiate::Format;
use kuorum_apiserver_http::request::upgrade::is_websocket;
use kuorum_apiserver_http::response::{RejectedUpgrade, Response, respond};
use kuorum_apiserver_state::context::ReceivedRequest;
use kuorum_schema::cbor;
use kuorum_schema::url::Url;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message, Utf8Bytes};

/// Clients are not expected to send data. A larger message closes the connection.
const RECEIVED_BYTES_MAX: usize = 4096;
/// How long the closing frame may wait for a client that does not read.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends a watch over WebSocket if the request is an upgrade, otherwise returns `response` unchanged.
pub fn upgrade_watch_if_requested(request: &ReceivedRequest, response: Response, format: Format) -> Response {
    over_websocket(request, response, watch_handshake, move |events| split_into_messages(events, format))
}

/// Sends a log over WebSocket (binary or base64) if the request is an upgrade, otherwise returns `response` unchanged.
pub fn upgrade_log_if_requested(request: &ReceivedRequest, response: Response) -> Response {
    const BASE64: &str = "base64.binary.k8s.io";
    let protocol =
        offered_protocols(&request.parts().headers).find(|protocol| ["binary.k8s.io", BASE64].contains(protocol));
    let in_base64 = protocol == Some(BASE64);
    let handshake = |headers: &HeaderMap| match protocol {
        None if offered_protocols(headers).next().is_some() => Err(StatusCode::FORBIDDEN),
        _ => switching_protocols(headers, protocol),
    };

    // An initial empty message signals that the stream is open.
    let with_empty_first_message = |body: Body| {
        let parts = body.into_data_stream().map(|part| part.map(BodyPart::into_bytes));
        Body::relayed(futures_util::stream::iter([Ok(Bytes::new())]).chain(parts))
    };

    let response = if is_websocket(&request.parts().headers) {
        response.map(with_empty_first_message)
    } else {
        response
    };
    over_websocket(request, response, handshake, move |text| {
        vec![if in_base64 {
            Message::text(STANDARD.encode(text))
        } else {
            Message::Binary(text)
        }]
    })
}

fn over_websocket(
    request: &ReceivedRequest,
    mut response: Response,
    handshake: impl FnOnce(&HeaderMap) -> Result<Response, StatusCode>,
    messages: impl Fn(Bytes) -> Vec<Message> + Send + 'static,
) -> Response {
    let deliveries = &request.app.deliveries;
    let request = request.parts();
    // HTTP/2 has no upgrades.
    let Some(upgrade) = request.extensions.get::<OnUpgrade>() else {
        return response;
    };
    if !is_websocket(&request.headers) {
        return response;
    }

    let upgrade = upgrade.clone();
    let mut switching = match handshake(&request.headers) {
        Ok(switching) => switching,
        Err(code) => return reject_handshake(code),
    };

    let (connection, registration) = AbortHandle::new_pair();
    let limits = response.extensions_mut().remove().unwrap_or_default();
    let delivery = deliveries.begin(limits, AbortHandles { stream: None, connection });

    let body = response.into_body();
    let session = async move {
        let result = match upgrade.await {
            Ok(upgraded) => send(upgraded, body, &delivery, messages)
                .await
                .map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        if let Err(error) = result {
            tracing::debug!(%error, "watch or log WebSocket closed");
        }
    };
    *switching.body_mut() = Body::session(Abortable::new(session, registration).map(drop));
    switching
}

/// Performs the opening handshake of a watch.
fn watch_handshake(request_headers: &HeaderMap) -> Result<Response, StatusCode> {
    let response = switching_protocols(request_headers, offered_protocols(request_headers).next())?;
    // Browsers always send `Origin`. Other clients can watch without a WebSocket.
    let origin = request_headers.get(ORIGIN).and_then(|origin| origin.to_str().ok());
    if Url::parse(origin.unwrap_or_default()).is_err() {
        return Err(StatusCode::FORBIDDEN);
    }

    // Watches define no subprotocols: a single offer is echoed, and several are rejected.
    if offered_protocols(request_headers).count() > 1 {
        Err(StatusCode::BAD_REQUEST)
    } else {
        Ok(response)
    }
}

/// Returns the subprotocols that the client offers.
pub fn offered_protocols(request_headers: &HeaderMap) -> impl Iterator<Item = &str> {
    request_headers
        .get_all(SEC_WEBSOCKET_PROTOCOL)
        .into_iter()
        .filter_map(|list| list.to_str().ok())
        .flat_map(|list| list.split(','))
        .map(str::trim)
}

/// Builds the 101 response for an opening handshake, or returns the status code that rejects it.
pub fn switching_protocols(request_headers: &HeaderMap, protocol: Option<&str>) -> Result<Response, StatusCode> {
    let version = request_headers.get(SEC_WEBSOCKET_VERSION);
    if version.is_none_or(|version| version != "13") {
        return Err(StatusCode::BAD_REQUEST);
    }
    let key = request_headers.get(SEC_WEBSOCKET_KEY).ok_or(StatusCode::BAD_REQUEST)?;

    let mut response = http::Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(UPGRADE, "websocket")
        .header(CONNECTION, "Upgrade")
        .header(SEC_WEBSOCKET_ACCEPT, derive_accept_key(key.as_bytes()));
    if let Some(protocol) = protocol {
        response = response.header(SEC_WEBSOCKET_PROTOCOL, protocol);
    }
    response.body(Body::empty()).map_err(|_| StatusCode::BAD_REQUEST)
}

pub fn reject_handshake(code: StatusCode) -> Response {
    let mut response = respond::empty(code);
    response.extensions_mut().insert(RejectedUpgrade);
    if code == StatusCode::BAD_REQUEST {
        response
            .headers_mut()
            .insert(SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
    }
    response
}

pub type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// Wraps an upgraded connection. Buffers are small because most sockets are idle.
pub async fn accept(connection: Upgraded, message_bytes_max: usize) -> Socket {
    let limits = WebSocketConfig::default()
        .read_buffer_size(4096)
        .max_message_size(Some(message_bytes_max))
        .max_frame_size(Some(message_bytes_max));
    WebSocketStream::from_raw_socket(TokioIo::new(connection), Role::Server, Some(limits)).await
}

/// Sends events until either side ends.
async fn send(
    connection: Upgraded,
    mut events: Body,
    delivery: &Arc<Delivery>,
    messages: impl Fn(Bytes) -> Vec<Message>,
) -> Result<(), Error> {
    let mut socket = accept(connection, RECEIVED_BYTES_MAX).await;
    loop {
        let next = tokio::select! {
            part = events.frame() => match part {
                Some(Ok(frame)) => ControlFlow::Continue(frame.into_data().ok()),
                _ => ControlFlow::Break(()),
            },
            // Incoming messages are ignored. Reading still responds to pings and detects a close.
            received = socket.next() => match received.transpose()? {
                Some(_) => ControlFlow::Continue(None),
                None => return Ok(()),
            },
        };

        match next {
            ControlFlow::Continue(Some(part)) => {
                let queued = delivery.enqueue(&part);
                let part = part.into_bytes();
                for message in messages(part.clone()) {
                    socket.feed(message).await?;
                }
                socket.flush().await?;
                queued.record_sent(part.len());
            }
            ControlFlow::Continue(None) => {}
            ControlFlow::Break(()) => return timeout(CLOSE_TIMEOUT, socket.close(None)).await.unwrap_or(Ok(())),
        }
    }
}

/// Splits a chunk of a watch stream into one message per event: JSON lines, or binary events without their framing.
fn split_into_messages(mut events: Bytes, format: Format) -> Vec<Message> {
    let mut messages = Vec::new();
    while !events.is_empty() {
        let (skipped, len) = match format {
            Format::Protobuf => {
                let len = events.first_chunk().map_or(0, |len| u32::from_be_bytes(*len) as usize);
                (4, len)
            }
            Format::Cbor => (0, cbor::first_item_len(&events).unwrap_or(events.len())),
            Format::Json | Format::Yaml => {
                (0, memchr::memchr(b'\n', &events).map_or(events.len(), |newline| newline + 1))
            }
        };
        drop(events.split_to(skipped.min(events.len())));

        let event = events.split_to(len.min(events.len()));
        messages.push(match (format, Utf8Bytes::try_from(event.clone())) {
            (Format::Json | Format::Yaml, Ok(text)) => Message::Text(text),
            _ => Message::Binary(event),
        });
    }
    messages
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handshake_requires_origin_and_at_most_one_protocol() {
        let status_with = |changes: &[(&str, Option<&str>)]| {
            let mut headers = HeaderMap::new();
            let valid = [
                ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
                ("sec-websocket-version", "13"),
                ("origin", "https://example.org"),
            ];
            let valid = valid.map(|(name, value)| (name, Some(value)));

            for (name, value) in valid.iter().chain(changes) {
                let name = http::HeaderName::from_bytes(name.as_bytes()).unwrap();
                match value {
                    Some(value) => drop(headers.insert(name, value.parse().unwrap())),
                    None => drop(headers.remove(name)),
                }
            }

            watch_handshake(&headers)
                .map_or_else(|code| code, |response| response.status())
                .as_u16()
        };

        for (changes, code) in [
            (&[][..], 101),
            (&[("sec-websocket-protocol", Some("base64.binary.k8s.io"))], 101),
            (&[("sec-websocket-protocol", Some("a, b"))], 400),
            (&[("sec-websocket-key", None)], 400),
            (&[("sec-websocket-version", Some("8"))], 400),
            (&[("origin", None)], 403),
            (&[("origin", Some("null"))], 403),
            (&[("origin", None), ("sec-websocket-key", None)], 400),
        ] {
            assert_eq!(status_with(changes), code, "{changes:?}");
        }
    }

    #[test]
    fn each_event_is_a_message() {
        let json = Bytes::from_static(b"{\"type\":\"ADDED\"}\n{\"type\":\"DELETED\"}\n");
        let text = |text: &str| Message::text(text);
        let expected = [text("{\"type\":\"ADDED\"}\n"), text("{\"type\":\"DELETED\"}\n")];
        assert_eq!(split_into_messages(json, Format::Json), expected);

        let frames = Bytes::from_static(b"\0\0\0\x02ab\0\0\0\x01c");
        assert_eq!(
            split_into_messages(frames, Format::Protobuf),
            [Message::binary(b"ab".as_slice()), Message::binary(b"c".as_slice())]
        );

        let sequence = Bytes::from_static(b"\xd9\xd9\xf7\x01\xd9\xd9\xf7\x02");
        assert_eq!(split_into_messages(sequence, Format::Cbor).len(), 2);
        assert_eq!(
            split_into_messages(Bytes::from_static(b"\0\0"), Format::Protobuf).len(),
            1,
            "a truncated frame must not panic"
        );
    }
}
