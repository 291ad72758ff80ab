//! Builds object and `Status` responses in the negotiated view and format.

use bytes::Bytes;
use http::StatusCode;
use kuorum_apiserver_http::request::negotiate::{Format, View};
use kuorum_apiserver_http::response::{Response, respond};
use kuorum_apiserver_http::status::{ApiError, Status, StatusDetails, go_package};
use kuorum_kinds::kind::Kind;
use kuorum_schema::changes::Change;
use kuorum_schema::codec::stored;
use kuorum_schema::features::Features;

use crate::context::ResourceRequest;
use crate::response::render::{Columns, Renderer};

/// Responds with one object, given as compact JSON in the served version.
pub fn object(request: &ResourceRequest<'_>, code: StatusCode, json: impl Into<Bytes>) -> Result<Response, ApiError> {
    let json = json.into();
    if let Some(body) = cached_protobuf(request, &json) {
        return Ok(respond::with_json(respond::with_bytes(code, body, Format::Protobuf.content_type()), json));
    }
    object_of_kind(request, request.kind, code, json)
}

/// Returns the protobuf response for an object that was just written, if the cache has already encoded that version.
fn cached_protobuf(request: &ResourceRequest<'_>, json: &[u8]) -> Option<Vec<u8>> {
    if request.accept.format != Format::Protobuf || request.accept.view != View::Object {
        return None;
    }

    let resource = request.app.cache.resource(&request.kind.storage_prefix)?;
    let json = str::from_utf8(json).ok()?;
    let name = match request.info.name() {
        "" => stored::member(stored::member(json, "metadata")?, "name")?.trim_matches('"'),
        name => name,
    };
    let object = resource.view().ok()?.get(request.info.namespace, name)?;
    if object.json_len() != json.len() || !object.json_starts_with(json.as_bytes()) {
        return None;
    }

    let mut body = Vec::new();
    let renderer = Renderer::for_request(request).ok()?;
    renderer.write_single(&object, Columns::Included, 0, &mut body);
    Some(body)
}

/// Like [`object`], for an object of a different kind than the request's (a Scale).
pub fn object_of_kind(
    request: &ResourceRequest<'_>,
    kind: &Kind,
    code: StatusCode,
    json: Bytes,
) -> Result<Response, ApiError> {
    match request.accept.view {
        View::Object => Ok(respond::json(code, json.into(), &request.accept)),
        View::Table => crate::response::table::object(request, kind, code, &json),
        View::PartialObjectMetadata => crate::response::partial::object(request, code, &json),
        View::PartialObjectMetadataList => Err(ApiError::not_acceptable(format!(
            "you requested PartialObjectMetadataList, but the requested object is not a list (*{}.{})",
            go_package(kind.descriptor.group),
            kind.descriptor.kind
        ))),
    }
}

/// Responds with `Status{Success}` for a deleted object.
pub fn deleted(request: &ResourceRequest<'_>, name: &str, uid: &str, revision: Option<u64>) -> Response {
    let details = StatusDetails {
        name: name.to_owned(),
        group: request.kind.descriptor.group.to_owned(),
        kind: request.kind.descriptor.plural.to_owned(),
        uid: uid.to_owned(),
        ..StatusDetails::default()
    };
    respond::json(StatusCode::OK, Status::success(Some(details), shown(request, revision)).to_json(), &request.accept)
}

/// Responds with `Status{Success}` for an action (binding, eviction).
pub fn success(request: &ResourceRequest<'_>, code: StatusCode, revision: Option<u64>) -> Response {
    let mut status = Status::success(None, shown(request, revision));
    status.code = code.as_u16();
    respond::json(code, status.to_json(), &request.accept)
}

fn shown(request: &ResourceRequest<'_>, revision: Option<u64>) -> Option<u64> {
    revision.filter(|_| request.app.features().has(Change::REVISION_OF_DELETION))
}

/// Responds to a path that nothing serves.
pub fn unknown_path(features: Features) -> Result<Response, ApiError> {
    if features.has(Change::STATUS_FOR_UNKNOWN_PATHS) {
        return Err(ApiError::page_not_found());
    }
    Ok(respond::page_not_found())
}
