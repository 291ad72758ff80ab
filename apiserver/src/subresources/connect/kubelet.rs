//! Resolves the container and the kubelet that a request targets.

use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_http::request::query::escape;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::backends::service::host_port;
use kuorum_apiserver_state::context::Request;
use kuorum_kinds::metadata::object_meta;
use kuorum_kinds::pod_template::all_containers;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Container, Node, Pod};
use kuorum_schema::request::{Cause, Dependency};

/// The kubelet port for a node that reports none.
const DEFAULT_PORT: i64 = 10250;

pub struct Kubelet {
    pub host: String,
    pub port: i64,
    /// Whether the kubelet accepts WebSocket directly, so that no translation to SPDY is needed.
    pub supports_websocket: bool,
}

impl Kubelet {
    pub fn for_pod(request: &Request, pod: &Value) -> Result<Self, ApiError> {
        let name = Pod::of(pod).spec().node_name();
        if name.is_empty() {
            return Err(ApiError::bad_request(format!("pod {} does not have a host assigned", request.info().name())));
        }

        let (_, nodes) = request.app.resource_named("", "v1", "nodes")?;
        // kube-apiserver's error reports the node's name as a pod here.
        let node = nodes
            .view()?
            .get("", name)
            .ok_or_else(|| ApiError::not_found("", "pods", name))?;
        Kubelet::for_node(&request.app, &node.value())
    }

    pub fn for_node(app: &App, node: &Value) -> Result<Self, ApiError> {
        let node = Node::of(node);
        let addresses = node.status().addresses();
        let find_by_type = |kind: &String| addresses.iter().find(|address| address.r#type() == *kind);
        let preferred_types = &app.config.backends.kubelet_preferred_address_types;
        let Some(address) = preferred_types.iter().find_map(find_by_type) else {
            let listed = addresses.iter().map(|a| format!("{{{} {}}}", a.r#type(), a.address()));
            let listed = listed.collect::<Vec<_>>().join(" ");
            return Err(ApiError::plain_500(format!("no preferred addresses found; known addresses: [{listed}]")));
        };

        let host = address.address();
        // A node writes its own status, so it must not be able to inject a path into requests that use our certificate.
        if escape(host, b":") != host {
            return Err(ApiError::plain_500(format!("node address {host:?} is not a host name")));
        }

        Ok(Kubelet {
            host: host.to_owned(),
            port: Some(node.status().daemon_endpoints().kubelet_endpoint().port())
                .filter(|port| *port > 0)
                .unwrap_or(DEFAULT_PORT),
            supports_websocket: node.status().declared_features().contains("ExtendWebSocketsToKubelet"),
        })
    }

    /// `https://host:port/<action>/<namespace>/<pod>`
    pub fn url(&self, action: &str, pod: &RequestInfo<'_>) -> String {
        format!("https://{}/{action}/{}/{}", host_port(&self.host, self.port), pod.namespace, pod.name())
    }
}

/// Returns the cause for the failures of a pod's kubelet.
pub fn kubelet_of(pod: &Value) -> Cause {
    Dependency::Kubelet(Pod::of(pod).spec().node_name().to_owned()).into()
}

/// Returns the requested container, or the pod's only one. Otherwise fails with 400. Upstream: `validateContainer`.
pub fn resolve_container<'a>(pod: &'a Value, requested: &'a str) -> Result<&'a str, ApiError> {
    let name = object_meta(pod).name();
    let spec = Pod::of(pod).spec();
    let names: Vec<&str> = all_containers(spec).map(|(_, _, container)| container.name()).collect();

    if !requested.is_empty() {
        if names.contains(&requested) {
            return Ok(requested);
        }
        return Err(ApiError::bad_request(format!("container {requested} is not valid for pod {name}")));
    }
    if let [only] = spec.containers().as_slice() {
        return Ok(Container::of(only).name());
    }

    Err(ApiError::bad_request(format!(
        "a container name must be specified for pod {name}, choose one of: [{}]",
        names.join(" ")
    )))
}
