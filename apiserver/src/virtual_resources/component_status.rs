//! ComponentStatus, a deprecated kind that is not stored. It reports the health of the store and of the control plane
//! components on the same host.

use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use kuorum_apiserver_http::request::negotiate::View;
use kuorum_apiserver_http::request::options::ListOptions;
use kuorum_apiserver_http::response::{Response, respond};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::clock::unix_now;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::response::{api_response, table};
use kuorum_outbound::Client;
use kuorum_schema::api::core_v1::{ComponentCondition, ComponentStatus};
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::selector::{FieldSelector, Selector};
use kuorum_schema::{Value, Verb, codec, json, object};

use crate::verbs::list;

/// The name under which the store is reported.
const STORE: &str = "etcd-0";
/// The control plane components and their health endpoints.
const COMPONENTS: [(&str, &str); 2] =
    [("scheduler", "https://127.0.0.1:10259/healthz"), ("controller-manager", "https://127.0.0.1:10257/healthz")];
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Handles `get` and `list`.
pub async fn respond(request: &ResourceRequest<'_>, verb: Verb) -> Result<Response, ApiError> {
    if verb == Verb::Get {
        let name = request.info.name();
        // kube-apiserver's message names the kind here, not the resource.
        let status = probe_component(request, name)
            .await
            .ok_or_else(|| ApiError::not_found("", "componentstatus", name))?;
        return api_response::object(request, StatusCode::OK, encode(request, &status));
    }

    list::check_list_view(request)?;
    let options = ListOptions::parse(request.query)?;
    let labels = Selector::parse(&options.label_selector).map_err(|e| ApiError::bad_request(e.to_string()))?;
    let fields = FieldSelector::parse(&options.field_selector).map_err(|e| ApiError::bad_request(e.to_string()))?;
    options.validate()?;

    let is_selected = |name: &&str| {
        labels.matches(&Value::Null) && fields.matches(|field| if field == "metadata.name" { name } else { "" })
    };
    let names = COMPONENTS.iter().map(|(name, _)| *name).chain([STORE]).filter(is_selected);
    let statuses = futures_util::future::join_all(names.map(|name| probe_component(request, name))).await;
    let objects: Vec<Value> = statuses.into_iter().flatten().collect();
    let mut out = Vec::new();

    match request.accept.view {
        View::Table => {
            let include = table::IncludeObject::parse(request.query.text("includeObject"))?;
            table::write_head_with_metadata(request.accept.view_version, b"{}", Some(request.kind), &mut out);
            for (index, object) in objects.iter().enumerate() {
                if index > 0 {
                    out.push(b',');
                }

                table::write_row(
                    request.kind,
                    &encode(request, object),
                    request.accept.view_version,
                    include,
                    unix_now(),
                    &mut out,
                );
            }
            out.extend_from_slice(b"]}");
        }
        _ => {
            let items: Vec<Value> = objects.into_iter().map(without_kind).collect();
            let body = json!({"kind": "ComponentStatusList", "apiVersion": "v1", "metadata": {}, "items": items});
            out = serde_json::to_vec(&body).map_err(ApiError::internal)?;
        }
    }
    Ok(respond::json(StatusCode::OK, out, &request.accept))
}

/// Probes a component. Returns `None` for an unknown name.
async fn probe_component(request: &ResourceRequest<'_>, name: &str) -> Option<Value> {
    let result = if name == STORE {
        if request.app.cache.ready() {
            Ok("ok".to_owned())
        } else {
            Err("not ready".to_owned())
        }
    } else {
        let (_, url) = COMPONENTS.iter().find(|(component, _)| *component == name)?;
        probe(url).await.map_err(|error| format!("Get {url:?}: {error}"))
    };

    let healthy = if result.is_ok() { "True" } else { "False" };
    let (Ok(message) | Err(message)) = result;
    Some(object!(ComponentStatus {
        API_VERSION: "v1",
        KIND: "ComponentStatus",
        METADATA: ObjectMeta { NAME: name },
        CONDITIONS: [ComponentCondition { TYPE: "Healthy", STATUS: healthy, MESSAGE: message }],
    }))
}

/// Fetches a component's health endpoint. Its certificate is self-signed, and no credentials are sent.
async fn probe(url: &str) -> Result<String, String> {
    let client = Client::new(url, None).map_err(|e| e.to_string())?;
    let body = client.get(PROBE_TIMEOUT).await.map_err(|e| e.to_string())?;
    Ok(String::from_utf8_lossy(&body).into_owned())
}

fn without_kind(mut object: Value) -> Value {
    let status = ComponentStatus::of_mut(&mut object);
    status.api_version_mut().remove();
    status.kind_mut().remove();
    object
}

fn encode(request: &ResourceRequest<'_>, object: &Value) -> Bytes {
    let mut out = Vec::new();
    codec::encode(object, &request.kind.schema, &mut out);
    out.into()
}
