//! Unwraps SPDY port forwarding that is tunneled in WebSocket messages, for kubelets without WebSocket support.

use futures_util::{SinkExt, StreamExt};
use http::StatusCode;
use http::header::{SEC_WEBSOCKET_EXTENSIONS, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION};
use kuorum_apiserver_http::body::Body;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::backends::pipe::{self, Throttle};
use kuorum_apiserver_state::backends::proxy::{self, OutgoingRequest};
use kuorum_apiserver_state::context::Request;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_tungstenite::tungstenite::Message;

use super::spdy;
use super::streams::MESSAGE_BYTES_MAX;
use crate::websocket::{self, Socket};

const PREFIX: &str = "SPDY/3.1+";

/// Returns the protocols that the client offers inside the tunnel.
pub fn offered(headers: &http::HeaderMap) -> Vec<&str> {
    websocket::offered_protocols(headers)
        .filter_map(|protocol| protocol.strip_prefix(PREFIX))
        .filter(|protocol| protocol.ends_with(".k8s.io"))
        .collect()
}

pub async fn open(request: &Request, mut outgoing: OutgoingRequest) -> Result<Response, ApiError> {
    let client_connection = proxy::client_upgrade(request)?;
    let mut switching = match websocket::switching_protocols(outgoing.headers(), None) {
        Ok(switching) => switching,
        Err(code) => return Ok(websocket::reject_handshake(code)),
    };
    for name in [SEC_WEBSOCKET_EXTENSIONS, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION] {
        outgoing.headers_mut().remove(name);
    }

    spdy::set_upgrade_headers(&mut outgoing, &offered(&request.parts().headers));
    let mut response = proxy::request_upgrade(request, &request.app.node_clients.kubelet, outgoing).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Ok(proxy::relay_rejected_upgrade(request, response));
    }

    let chosen = response
        .headers()
        .get(spdy::PROTOCOL_HEADER)
        .and_then(|chosen| chosen.to_str().ok())
        .unwrap_or_default();
    proxy::set_header(switching.headers_mut(), SEC_WEBSOCKET_PROTOCOL, &format!("{PREFIX}{chosen}"));

    let kubelet_connection = proxy::upgraded(&mut response).await?;
    let app = request.app.clone();
    Ok(switching.map(|_| {
        Body::session(async move {
            if let Ok(client_connection) = client_connection.await {
                relay(&app, websocket::accept(client_connection, MESSAGE_BYTES_MAX).await, kubelet_connection).await;
            }
        })
    }))
}

async fn relay(app: &App, client: Socket, kubelet: impl AsyncRead + AsyncWrite) {
    let (mut to_client, mut from_client) = client.split();
    let (mut from_kubelet, mut to_kubelet) = tokio::io::split(kubelet);
    let upload = async {
        let mut throttle = Throttle::new(app);
        while let Some(message) = from_client.next().await {
            if let Message::Binary(bytes) = message.ok()? {
                throttle.acquire(bytes.len()).await;
                pipe::write_chunk(&mut to_kubelet, &bytes).await.ok()?;
            }
        }
        Some(())
    };

    let download = async {
        let mut throttle = Throttle::new(app);
        while let Some(chunk) = pipe::read_chunk(&mut from_kubelet).await {
            throttle.acquire(chunk.len()).await;
            to_client.send(Message::binary(chunk)).await.ok()?;
        }
        Some(())
    };

    tokio::select! {
        _ = upload => {}
        _ = download => {}
        () = app.drain.cancelled() => {}
    }
    let _ = tokio::time::timeout(pipe::LINGER, to_client.close()).await;
}
