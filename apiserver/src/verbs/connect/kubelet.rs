//! Which container a request means, and where its kubelet is.

use kuorum_kinds::value as json;
use serde_json::Value;

use crate::app::App;
use crate::backends::service::host_port;
use crate::call::Request;
use crate::request::info::RequestInfo;
use crate::request::query::escape;
use crate::status::ApiError;

/// Where a node says nothing.
const DEFAULT_PORT: i64 = 10250;

pub struct Kubelet {
    pub host: String,
    pub port: i64,
    /// It takes the WebSocket protocols that would otherwise be translated to SPDY.
    pub speaks_websocket: bool,
}

impl Kubelet {
    pub fn of_pod(request: &Request, pod: &Value) -> Result<Self, ApiError> {
        let name = json::text(pod, "spec.nodeName");
        if name.is_empty() {
            return Err(ApiError::bad_request(format!("pod {} does not have a host assigned", request.info().name())));
        }
        let (_, nodes) = request.app.resource_named("", "v1", "nodes")?;
        // kube-apiserver names the node as a pod here.
        Kubelet::of_node(
            &request.app,
            &nodes.get("", name).ok_or_else(|| ApiError::not_found("", "pods", name))?.value(),
        )
    }

    pub fn of_node(app: &App, node: &Value) -> Result<Self, ApiError> {
        let addresses = json::items(node, "status.addresses");
        let of_type = |kind: &String| addresses.iter().find(|address| address["type"] == *kind);
        let Some(address) = app.config.backends.kubelet_preferred_address_types.iter().find_map(of_type) else {
            let known = addresses.iter().map(|a| format!("{{{} {}}}", json::text(a, "type"), json::text(a, "address")));
            let known = known.collect::<Vec<_>>().join(" ");
            return Err(ApiError::plain_500(format!("no preferred addresses found; known addresses: [{known}]")));
        };
        let host = json::text(address, "address");
        // A node writes its own status: it must not smuggle a path into requests that carry our certificate.
        if escape(host, b":") != host {
            return Err(ApiError::plain_500(format!("node address {host:?} is not a host name")));
        }
        Ok(Kubelet {
            host: host.to_owned(),
            port: json::int(node, "status.daemonEndpoints.kubeletEndpoint.Port")
                .filter(|port| *port > 0)
                .unwrap_or(DEFAULT_PORT),
            speaks_websocket: json::items(node, "status.declaredFeatures")
                .iter()
                .any(|feature| feature == "ExtendWebSocketsToKubelet"),
        })
    }

    /// `https://host:port/<action>/<namespace>/<pod>`
    pub fn url(&self, action: &str, pod: &RequestInfo<'_>) -> String {
        format!("https://{}/{action}/{}/{}", host_port(&self.host, self.port), pod.namespace, pod.name())
    }
}

/// The container that is `wanted`, or the only one; else 400.
pub fn container<'a>(pod: &'a Value, wanted: &'a str) -> Result<&'a str, ApiError> {
    let name = json::text(pod, "metadata.name");
    let names: Vec<&str> = ["initContainers", "containers", "ephemeralContainers"]
        .iter()
        .flat_map(|list| json::items(json::get(pod, "spec"), list))
        .map(|c| json::text(c, "name"))
        .collect();

    if !wanted.is_empty() {
        if names.contains(&wanted) {
            return Ok(wanted);
        }
        return Err(ApiError::bad_request(format!("container {wanted} is not valid for pod {name}")));
    }
    if let [only] = json::items(pod, "spec.containers") {
        return Ok(json::text(only, "name"));
    }
    Err(ApiError::bad_request(format!(
        "a container name must be specified for pod {name}, choose one of: [{}]",
        names.join(" ")
    )))
}
