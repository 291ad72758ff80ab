//! Port forwarding in SPDY inside WebSocket messages, unwrapped for a kubelet that speaks SPDY alone.

use futures_util::{SinkExt, StreamExt};
use http::StatusCode;
use http::header::{SEC_WEBSOCKET_EXTENSIONS, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_tungstenite::tungstenite::Message;

use super::spdy;
use super::streams::MESSAGE_BYTES_MAX;
use crate::answer::websocket::{self, Socket};
use crate::app::App;
use crate::backends::pipe::{self, Throttle};
use crate::backends::proxy::{self, Outgoing};
use crate::body::Body;
use crate::call::{Request, Response};
use crate::status::ApiError;

const PREFIX: &str = "SPDY/3.1+";

/// The protocols that a client offers to speak inside the tunnel.
pub fn offered(headers: &http::HeaderMap) -> Vec<&str> {
    websocket::offered(headers)
        .filter_map(|protocol| protocol.strip_prefix(PREFIX))
        .filter(|protocol| protocol.ends_with(".k8s.io"))
        .collect()
}

pub async fn open(request: &Request, mut outgoing: Outgoing) -> Result<Response, ApiError> {
    let front = proxy::client_upgrade(request)?;
    let mut switching = match websocket::switching(outgoing.headers(), None) {
        Ok(switching) => switching,
        Err(code) => return Ok(websocket::refused(code)),
    };
    for name in [SEC_WEBSOCKET_EXTENSIONS, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION] {
        outgoing.headers_mut().remove(name);
    }
    spdy::ask_for(&mut outgoing, &offered(&request.parts().headers));
    let mut answer = proxy::open(request, &request.app.node_clients.kubelet, outgoing).await?;
    if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Ok(proxy::refused_upgrade(request, answer));
    }
    let chosen =
        answer.headers().get(spdy::PROTOCOL_HEADER).and_then(|chosen| chosen.to_str().ok()).unwrap_or_default();
    proxy::set(switching.headers_mut(), SEC_WEBSOCKET_PROTOCOL, &format!("{PREFIX}{chosen}"));
    let (back, app) = (proxy::upgraded(&mut answer).await?, request.app.clone());
    Ok(switching.map(|_| {
        Body::session(async move {
            if let Ok(front) = front.await {
                unwrap(&app, websocket::accept(front, MESSAGE_BYTES_MAX).await, back).await;
            }
        })
    }))
}

async fn unwrap(app: &App, client: Socket, kubelet: impl AsyncRead + AsyncWrite) {
    let ((mut to_client, mut from_client), (mut from_kubelet, mut to_kubelet)) =
        (client.split(), tokio::io::split(kubelet));
    let inward = async {
        let mut throttle = Throttle::of(app);
        while let Some(message) = from_client.next().await {
            if let Message::Binary(bytes) = message.ok()? {
                throttle.pass(bytes.len()).await;
                pipe::write_chunk(&mut to_kubelet, &bytes).await.ok()?;
            }
        }
        Some(())
    };
    let outward = async {
        let mut throttle = Throttle::of(app);
        while let Some(chunk) = pipe::read_chunk(&mut from_kubelet).await {
            throttle.pass(chunk.len()).await;
            to_client.send(Message::binary(chunk)).await.ok()?;
        }
        Some(())
    };
    tokio::select! {
        _ = inward => {}
        _ = outward => {}
        () = app.drain.cancelled() => {}
    }
    let _ = tokio::time::timeout(pipe::LINGER, to_client.close()).await;
}
