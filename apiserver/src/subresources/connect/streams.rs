//! exec, attach and portforward: proxied to the kubelet, or translated if the kubelet only supports SPDY.

use bytes::Bytes;
use kuorum_apiserver_http::request::query::encode_query;
use kuorum_apiserver_http::request::upgrade::is_websocket;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::backends::proxy;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{PodExecOptions, PodPortForwardOptions};
use kuorum_schema::features::Gate;

use super::kubelet::{Kubelet, kubelet_of, resolve_container};
use super::{get_cached, translate, tunnel};
use crate::websocket;

/// Maximum size of a WebSocket message from a client; Go's limit.
pub const MESSAGE_BYTES_MAX: usize = 32 << 20;

pub async fn open(request: &ResourceRequest<'_>, options: &Value) -> Result<Response, ApiError> {
    let pod = get_cached(request, request.info.name())?;
    proxy::blaming(kubelet_of(&pod), request.base, open_at_kubelet(request, &pod, options)).await
}

async fn open_at_kubelet(request: &ResourceRequest<'_>, pod: &Value, options: &Value) -> Result<Response, ApiError> {
    let base = request.base;
    let forwards = request.info.subresource() == "portforward";
    let container = if forwards {
        None
    } else {
        Some(resolve_container(pod, PodExecOptions::of(options).container())?)
    };

    let kubelet = Kubelet::for_pod(base, pod)?;
    let url = match container {
        Some(container) => {
            format!("{}/{container}{}", kubelet.url(request.info.subresource(), request.info), kubelet_query(options))
        }
        None => kubelet.url("portForward", request.info) + &kubelet_query(options),
    };

    let features = request.app.features();
    let gate = if forwards {
        Gate::PortForwardWebsockets
    } else {
        Gate::TranslateStreamCloseWebsocketRequests
    };

    let leaves_to_kubelet = kubelet.supports_websocket && features.enabled(Gate::ExtendWebSocketsToKubelet);
    let translates = is_websocket(request.headers) && features.enabled(gate) && !leaves_to_kubelet;
    if translates
        && !forwards
        && websocket::offered_protocols(request.headers).any(|offered| offered == translate::PROTOCOL)
    {
        return translate::open(base, url, options);
    }

    let outgoing = proxy::forwarded_request(base, &url, Bytes::new().into())?;
    if translates && forwards && !tunnel::offered(request.headers).is_empty() {
        return tunnel::open(base, outgoing).await;
    }
    proxy::upgrade(base, &request.app.node_clients.kubelet, outgoing).await
}

/// Encodes the options with the kubelet's parameter names.
fn kubelet_query(options: &Value) -> String {
    let exec = PodExecOptions::of(options);
    let flags = [(exec.stdin(), "input"), (exec.stdout(), "output"), (exec.stderr(), "error"), (exec.tty(), "tty")];
    let flags = flags
        .into_iter()
        .filter(|(is_set, _)| *is_set)
        .map(|(_, parameter)| (parameter, "1"));

    let command = exec.command().iter().map(|word| ("command", word));
    let ports = PodPortForwardOptions::of(options)
        .ports()
        .as_slice()
        .iter()
        .map(Value::to_string)
        .collect::<Vec<_>>()
        .join(",");
    encode_query(
        flags
            .chain(command)
            .chain((!ports.is_empty()).then_some(("port", ports.as_str()))),
    )
}
