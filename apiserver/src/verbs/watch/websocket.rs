//! A watch over WebSocket, for browsers: each event is a message of its own.

use std::ops::ControlFlow;

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use http::header::{
    CONNECTION, ORIGIN, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::BodyExt;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use kuorum_schema::cbor;
use kuorum_schema::url::Url;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message, Utf8Bytes};

use crate::answer::respond;
use crate::body::Body;
use crate::call::Response;
use crate::request::negotiate::Format;
use crate::request::upgrade::is_websocket;

/// A client has nothing to say; more than this in one message ends the connection.
const RECEIVED_BYTES_MAX: usize = 4096;

/// The watch as it is, or over the WebSocket that the request asks for.
pub fn or_plain(request: &http::request::Parts, response: Response, format: Format) -> Response {
    // Over HTTP/2 nothing is upgraded.
    let upgrade = request.extensions.get::<OnUpgrade>().filter(|_| is_websocket(&request.headers));
    let Some(upgrade) = upgrade.cloned() else { return response };
    let switching = match handshake(&request.headers) {
        Ok(switching) => switching,
        Err(code) => {
            let mut refused = respond::text(code, format!("{}\n", code.canonical_reason().unwrap_or_default()));
            refused.headers_mut().insert(SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
            return refused;
        }
    };
    let body = response.into_body();
    tokio::spawn(async move {
        let ended = match upgrade.await {
            Ok(upgraded) => send(upgraded, body, format).await.map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "a watch over WebSocket ended");
        }
    });
    switching
}

/// The answer to an opening handshake, or why there is none.
fn handshake(request: &HeaderMap) -> Result<Response, StatusCode> {
    let header = |name| request.get(name).map(HeaderValue::as_bytes).ok_or(StatusCode::BAD_REQUEST);
    let key = derive_accept_key(header(SEC_WEBSOCKET_KEY)?);
    if header(SEC_WEBSOCKET_VERSION)? != b"13" {
        return Err(StatusCode::BAD_REQUEST);
    }
    // A script cannot hide where it comes from; who sends no origin is none, and may watch without a WebSocket.
    let origin = request.get(ORIGIN).and_then(|origin| origin.to_str().ok()).unwrap_or_default();
    if Url::parse(origin).is_err() {
        return Err(StatusCode::FORBIDDEN);
    }
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(SEC_WEBSOCKET_ACCEPT, HeaderValue::from_str(&key).map_err(|_| StatusCode::BAD_REQUEST)?);
    if let Some(protocol) = request.get(SEC_WEBSOCKET_PROTOCOL) {
        // No subprotocol has a meaning here: one is confirmed, of several none could be.
        if protocol.as_bytes().contains(&b',') {
            return Err(StatusCode::BAD_REQUEST);
        }
        headers.insert(SEC_WEBSOCKET_PROTOCOL, protocol.clone());
    }
    Ok(response)
}

/// Sends events until either side ends.
async fn send(connection: Upgraded, mut events: Body, format: Format) -> Result<(), Error> {
    let limits =
        WebSocketConfig::default().max_message_size(Some(RECEIVED_BYTES_MAX)).max_frame_size(Some(RECEIVED_BYTES_MAX));
    let mut socket = WebSocketStream::from_raw_socket(TokioIo::new(connection), Role::Server, Some(limits)).await;
    loop {
        let next = tokio::select! {
            part = events.frame() => match part {
                Some(Ok(frame)) => ControlFlow::Continue(frame.into_data().ok()),
                _ => ControlFlow::Break(()),
            },
            // What is received is not looked at; pings are answered, and an end is an end.
            received = socket.next() => match received.transpose()? {
                Some(_) => ControlFlow::Continue(None),
                None => return Ok(()),
            },
        };
        match next {
            ControlFlow::Continue(Some(part)) => {
                for message in messages(part.into_bytes(), format) {
                    socket.feed(message).await?;
                }
                socket.flush().await?;
            }
            ControlFlow::Continue(None) => {}
            ControlFlow::Break(()) => return socket.close(None).await,
        }
    }
}

/// The events of a piece of a watch: lines of JSON, or binary events without what divides them in a stream.
fn messages(mut events: Bytes, format: Format) -> Vec<Message> {
    let mut messages = Vec::new();
    while !events.is_empty() {
        let (skipped, len) = match format {
            Format::Protobuf => {
                let len = events.first_chunk().map_or(0, |len| u32::from_be_bytes(*len) as usize);
                (4, len)
            }
            Format::Cbor => (0, cbor::first_len(&events).unwrap_or(events.len())),
            Format::Json | Format::Yaml => (0, memchr::memchr(b'\n', &events).map_or(events.len(), |at| at + 1)),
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
    fn handshakes_name_an_origin_and_one_protocol_at_most() {
        let ask = |changes: &[(&str, Option<&str>)]| {
            let mut headers = HeaderMap::new();
            let right = [
                ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
                ("sec-websocket-version", "13"),
                ("origin", "https://example.org"),
            ];
            let right = right.map(|(name, value)| (name, Some(value)));
            for (name, value) in right.iter().chain(changes) {
                let name = http::HeaderName::from_bytes(name.as_bytes()).unwrap();
                match value {
                    Some(value) => drop(headers.insert(name, value.parse().unwrap())),
                    None => drop(headers.remove(name)),
                }
            }
            handshake(&headers).map_or_else(|code| code, |response| response.status()).as_u16()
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
            assert_eq!(ask(changes), code, "{changes:?}");
        }
    }

    #[test]
    fn each_event_is_a_message() {
        let json = Bytes::from_static(b"{\"type\":\"ADDED\"}\n{\"type\":\"DELETED\"}\n");
        let text = |text: &str| Message::text(text);
        let wanted = [text("{\"type\":\"ADDED\"}\n"), text("{\"type\":\"DELETED\"}\n")];
        assert_eq!(messages(json, Format::Json), wanted);
        let frames = Bytes::from_static(b"\0\0\0\x02ab\0\0\0\x01c");
        assert_eq!(
            messages(frames, Format::Protobuf),
            [Message::binary(b"ab".as_slice()), Message::binary(b"c".as_slice())]
        );
        let sequence = Bytes::from_static(b"\xd9\xd9\xf7\x01\xd9\xd9\xf7\x02");
        assert_eq!(messages(sequence, Format::Cbor).len(), 2);
        assert_eq!(messages(Bytes::from_static(b"\0\0"), Format::Protobuf).len(), 1, "no panic on a cut frame");
    }
}
