//! The get verb. It reads from the cache, after a fence unless the client accepts an older version.

use std::sync::Arc;

use http::StatusCode;
use kuorum_apiserver_http::request::negotiate::{Format, View};
use kuorum_apiserver_http::response::{Response, respond};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::{ObjectStorage, version};
use kuorum_apiserver_state::response::api_response;
use kuorum_apiserver_state::response::render::{Columns, Renderer};
use kuorum_apiserver_state::response::served_json::changed_json;
use kuorum_apiserver_state::{clock, conversion};
use kuorum_cache::Object;

use super::holds::{Holds, PAGE_BYTES};

/// Returns the requested object, at least as fresh as `resourceVersion` requires.
pub async fn find(objects: &ObjectStorage<'_>) -> Result<Arc<Object>, ApiError> {
    let request = objects.request;
    match request.query.text("resourceVersion") {
        "" if request.fenced => {}
        "" => drop(objects.fence().await?),
        "0" => {}
        text => version::wait_for_revision(request, version::parse_for_get(request, text)?).await?,
    }

    let name = request.info.name();
    let object = objects.get(name).await?.ok_or_else(|| objects.not_found(name))?;
    conversion::reconvert(request, &object).await?;
    Ok(object)
}

pub async fn get(request: &ResourceRequest<'_>) -> Result<Response, ApiError> {
    if request.query.flag("export") {
        let message = "the export parameter, deprecated since v1.14, is no longer supported";
        return Err(ApiError::bad_request(message));
    }

    let objects = ObjectStorage::new(request)?;
    let mut holds = Holds::default();
    let evicted_bytes = objects.evicted_bytes(request.info.name());
    holds.reserve(request, evicted_bytes.min(PAGE_BYTES)).await?;

    let object = find(&objects).await?;
    Ok(holds.attach(request, render(&objects, object)?))
}

fn render(objects: &ObjectStorage<'_>, object: Arc<Object>) -> Result<Response, ApiError> {
    let request = objects.request;
    let accept = &request.accept;
    if accept.view == View::Object
        && accept.format == Format::Json
        && !accept.pretty
        && (objects.reads_as_stored(&object) || is_unchanged_custom_resource(request, &object))
    {
        // The object was encoded when it was written, so all readers share the same bytes.
        return Ok(respond::with_bytes(StatusCode::OK, object.json_line(), Format::Json.content_type()));
    }

    if accept.format == Format::Protobuf && accept.view != View::PartialObjectMetadataList {
        let mut out = Vec::with_capacity(object.json_len() + 64);
        Renderer::for_request(request)?.write_single(&object, Columns::Included, 0, &mut out);
        return Ok(respond::with_bytes(StatusCode::OK, out, accept.format.content_type()));
    }
    if matches!(accept.view, View::Table | View::PartialObjectMetadata) {
        let mut out = Vec::with_capacity(object.json_len().min(4096));
        Renderer::for_request(request)?.write_single(&object, Columns::Included, clock::unix_now(), &mut out);
        return Ok(respond::json(StatusCode::OK, out, accept));
    }

    let current = objects.decode(object)?;
    api_response::object(request, StatusCode::OK, objects.current_response_json(&current))
}

fn is_unchanged_custom_resource(request: &ResourceRequest<'_>, object: &Object) -> bool {
    let kind = request.kind;
    kind.custom.is_some() && kind.descriptor.storage.is_none() && changed_json(kind, object).is_none()
}
