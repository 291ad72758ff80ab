//! The subresources that connect to a kubelet or pod: log, exec, attach, portforward and proxy.

mod kubelet;
mod links;
mod logs;
mod proxies;
mod service_target;
pub mod spdy;
mod streams;
mod translate;
mod tunnel;

use std::sync::Arc;

use http::StatusCode;
use kuorum_apiserver_admission::{Chain, Operation, Review};
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::query::{Query, parse_uint};
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::{Request, ResourceRequest};
use kuorum_apiserver_state::objects::{ObjectStorage, fence, omit_empty, store_error};
use kuorum_apiserver_state::permission;
use kuorum_kinds::kind::Kind;
use kuorum_schema::api::core_v1::{PodExecOptions, PodPortForwardOptions, PodProxyOptions};
use kuorum_schema::features::Gate;
use kuorum_schema::request::Cause;
use kuorum_schema::{Value, Verb, json};

pub async fn respond(
    base: &Request,
    admission: &Chain,
    kind: &Arc<Kind>,
    payload: Payload,
) -> Result<Response, ApiError> {
    let request = &ResourceRequest::new(base, kind);
    let info = base.info();
    let subresource = kind.descriptor.subresource(info.subresource());
    let Some((_, _, options_kind)) = subresource.and_then(|subresource| subresource.kind) else {
        return logs::stream_logs(request).await;
    };
    if request.query.get("dryRun").is_some() {
        return Err(ApiError::bad_request("dryRun is not supported"));
    }

    let mut options = connect_options(request, options_kind)?;
    fence(request.app, request.deadline).await?;
    let mut review = Review::new(request, Operation::Connect, false).with_object_kind("", "v1", options_kind);
    admission.admit(&mut review, Some(&mut options), None).await?;
    admission.validate(&review, Some(&options), None).await?;
    if info.subresource() == "proxy" {
        return proxies::proxy_request(request, PodProxyOptions::of(&options).path(), payload).await;
    }

    let features = request.app.features();
    if info.verb != Verb::Create && features.enabled(Gate::AuthorizePodWebsocketUpgradeCreatePermission) {
        // A GET can open a WebSocket with the same effect as a POST, so it also requires the `create` permission.
        permission::authorize_in_handler(request.base, Verb::Create.as_str()).await?;
    }
    streams::open(request, &options).await
}

/// Converts the query to the options object that admission receives and may mutate.
fn connect_options(request: &ResourceRequest<'_>, kind: &str) -> Result<Value, ApiError> {
    let query = request.query;
    let info = request.info;
    let mut options = json!({"apiVersion": "v1", "kind": kind});

    match info.subresource() {
        "proxy" => {
            let rest = if info.rest().is_empty() {
                String::new()
            } else {
                format!("/{}", info.rest())
            };
            let path = rest + if info.path.ends_with('/') { "/" } else { "" };
            PodProxyOptions::of_mut(&mut options).path_mut().set(path);
        }
        "portforward" => PodPortForwardOptions::of_mut(&mut options).ports_mut().set(parse_ports(query)?),
        _ => {
            options[PodExecOptions::CONTAINER] = query.text("container").into();
            let flags = [PodExecOptions::STDIN, PodExecOptions::STDOUT, PodExecOptions::STDERR, PodExecOptions::TTY];
            for flag in flags.into_iter().filter(|flag| query.flag(flag.as_str())) {
                options[flag] = true.into();
            }
        }
    }

    let mut options = omit_empty(options);
    if info.subresource() == "exec" {
        options[PodExecOptions::COMMAND] = query.get("command").map(|_| query.all("command").collect::<Value>()).into();
    }
    Ok(options)
}

/// Parses `ports`, which may be comma-separated or repeated.
fn parse_ports(query: &Query<'_>) -> Result<Vec<u16>, ApiError> {
    let number = |port: &str| {
        u16::try_from(parse_uint(port)?).map_err(|_| format!("strconv.ParseUint: parsing {port:?}: value out of range"))
    };
    let ports: Result<_, String> = query.all("ports").flat_map(|ports| ports.split(',')).map(number).collect();
    ports.map_err(|error| ApiError::bad_request(format!("cannot convert to []int32: {error}")))
}

/// Returns the cached object of the requested kind.
fn get_cached(request: &ResourceRequest<'_>, name: &str) -> Result<Value, ApiError> {
    let objects = ObjectStorage::new(request)?;
    let object = request.app.resource(request.kind)?.view()?.try_peek(objects.namespace(), name);
    object
        .map_err(store_error)?
        .map(|object| object.value())
        .ok_or_else(|| objects.not_found(name))
}

fn unavailable(message: String) -> ApiError {
    ApiError::failure(Cause::Unforeseen, StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", message)
}
