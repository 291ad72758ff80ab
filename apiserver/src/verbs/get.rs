//! GET of one object: from the cache, behind a fence unless the client accepts an older version.

use std::sync::Arc;

use http::StatusCode;
use kuorum_cache::Object;

use crate::answer::render::Renderer;
use crate::answer::{reply, respond};
use crate::call::{Call, Response};
use crate::conversion;
use crate::objects::{Objects, version};
use crate::request::negotiate::{Format, View};
use crate::status::ApiError;

/// The object that the request names, as fresh as its `resourceVersion` asks for.
pub async fn find(objects: &Objects<'_>) -> Result<Arc<Object>, ApiError> {
    let call = objects.call;
    match call.query.text("resourceVersion") {
        "" if call.fenced => {}
        "" => drop(objects.fence().await?),
        "0" => {}
        text => version::not_older_than(call, version::parse(text)?).await?,
    }
    let name = call.info.name();
    let object = objects.resource.get(objects.namespace(), name).ok_or_else(|| objects.not_found(name))?;
    conversion::refresh(call, &object).await?;
    Ok(object)
}

pub async fn get(call: &Call<'_>) -> Result<Response, ApiError> {
    if call.query.flag("export") {
        let why = "the export parameter, deprecated since v1.14, is no longer supported";
        return Err(ApiError::bad_request(why));
    }
    let objects = Objects::of(call)?;
    let found = find(&objects).await?;
    let accept = &call.accept;
    if objects.reads_as_stored() && accept.view == View::Object && accept.format == Format::Json && !accept.pretty {
        // Encoded when it was written: every reader gets the same bytes.
        return Ok(respond::bytes_of(StatusCode::OK, found.json_line(), Format::Json.content_type()));
    }
    if accept.format == Format::Protobuf && accept.view != View::PartialObjectMetadataList {
        let mut out = Vec::with_capacity(found.json().len() + 64);
        Renderer::of(call)?.single(&found, true, 0, &mut out);
        return Ok(respond::bytes_of(StatusCode::OK, out, accept.format.content_type()));
    }
    if matches!(accept.view, View::Table | View::PartialObjectMetadata) {
        let mut out = Vec::with_capacity(found.json().len().min(4096));
        Renderer::of(call)?.single(&found, true, crate::clock::unix_now(), &mut out);
        return Ok(respond::json(StatusCode::OK, out, accept));
    }
    let current = objects.decode(found)?;
    reply::object(call, StatusCode::OK, objects.answer_current(&current))
}
