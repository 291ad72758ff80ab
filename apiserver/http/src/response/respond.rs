//! Low-level response builders: errors as `Status` in the client's format, documents with their content type.

use std::iter::once;
use std::sync::Arc;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, ETAG, IF_NONE_MATCH, RETRY_AFTER, VARY};
use http::{HeaderMap, HeaderValue, StatusCode};
use kuorum_go_syntax::escape_html;
use kuorum_schema::cbor;

use crate::body::Body;
use crate::body::delivery::SendLimits;
use crate::request::negotiate::{Accept, Format};
use crate::response::Response;
use crate::response::{parse_own, protobuf, reencode};
use crate::status::ApiError;

/// A response extension with the compact JSON of a body that is sent in another form.
#[derive(Clone)]
pub struct CompactJson(pub Bytes);

/// Converts an error into a `Status` response.
pub fn from_error(error: &ApiError, accept: &Accept) -> Response {
    let mut response = json(error.code(), error.status().to_json(), accept);
    if let Some(seconds) = error.retry_after_seconds() {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// Responds with compact JSON (without a final newline), converted to the client's format: JSON with a newline,
/// indented JSON, YAML, protobuf or CBOR.
pub fn json(code: StatusCode, mut json: Vec<u8>, accept: &Accept) -> Response {
    let content_type = accept.format.content_type();
    let reencode: fn(Bytes) -> Body = match (accept.format, accept.pretty) {
        (Format::Json, false) => {
            json.push(b'\n');
            return with_bytes(code, json, content_type);
        }
        (Format::Protobuf, _) => {
            let mut out = Vec::with_capacity(json.len());
            if !protobuf::encode_body(&json, &mut out) {
                // Not expected: negotiation rejects protobuf for kinds that have no such encoding.
                return with_bytes(code, json, Format::Json.content_type());
            }
            return with_json(with_bytes(code, out, content_type), json.into());
        }
        (Format::Json, true) => |json| reencode::indented(once(json)),
        (Format::Yaml, _) => |json| reencode::yaml(once(Arc::from(String::from_utf8_lossy(&json)))),
        (Format::Cbor, _) => |json| {
            let mut out = Vec::with_capacity(json.len());
            cbor::encode(&parse_own(&json), &mut out);
            Body::full(out)
        },
    };

    let json = Bytes::from(json);
    let mut response = with_body(code, reencode(json.clone()), content_type);
    if response.body().is_rendered_lazily() {
        response
            .extensions_mut()
            .insert(SendLimits { held_bytes: json.len(), ..SendLimits::default() });
    }
    with_json(response, json)
}

/// Attaches the JSON from which a body was encoded, so that an audit event need not decode the body.
#[inline]
pub fn with_json(mut response: Response, json: Bytes) -> Response {
    if crate::audit::is_recording() {
        response.extensions_mut().insert(CompactJson(json));
    }
    response
}

/// Responds with bytes that are already encoded.
pub fn with_bytes(code: StatusCode, bytes: impl Into<Bytes>, content_type: &'static str) -> Response {
    with_body(code, Body::full(bytes), content_type)
}

pub fn with_body(code: StatusCode, body: Body, content_type: &'static str) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = code;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Plain text, as Go's `http.Error` and the health endpoints write it.
pub fn text(code: StatusCode, text: impl Into<Bytes>) -> Response {
    let mut response = with_bytes(code, text, "text/plain; charset=utf-8");
    forbid_sniffing(&mut response);
    response
}

/// Tells browsers not to guess a type from the content.
pub fn forbid_sniffing(response: &mut Response) {
    response
        .headers_mut()
        .insert("x-content-type-options", HeaderValue::from_static("nosniff"));
}

/// The response for an unknown path.
pub fn page_not_found() -> Response {
    text(StatusCode::NOT_FOUND, "404 page not found\n")
}

/// The response for a path that ends at `watch`, such as `/api/v1/watch`.
pub fn incomplete_watch_path(uri: &http::Uri) -> Response {
    let path = uri.path_and_query().map_or("", |path| path.as_str());
    let text = format!(
        "Internal Server Error: {path:?}: failed to create RequestInfo: unable to determine kind and namespace from url, {path}\n"
    );
    self::text(StatusCode::INTERNAL_SERVER_ERROR, escape_html(&text))
}

/// The response when an extension API server is unreachable.
pub fn extension_unavailable() -> Response {
    text(StatusCode::SERVICE_UNAVAILABLE, "service unavailable\n")
}

/// Returns 304 if `If-None-Match` matches `etag`, otherwise the result of `build`. Both carry the ETag.
pub fn with_etag(request_headers: &HeaderMap, etag: &str, build: impl FnOnce() -> Response) -> Response {
    let not_modified = request_headers
        .get(IF_NONE_MATCH)
        .and_then(|v| v.to_str().ok())
        .is_some_and(|v| {
            v.split(',')
                .map(|t| t.trim().trim_start_matches("W/"))
                .any(|t| t == etag || t == "*")
        });
    let mut response = if not_modified { empty(StatusCode::NOT_MODIFIED) } else { build() };
    if let Ok(value) = HeaderValue::from_bytes(etag.as_bytes()) {
        response.headers_mut().insert(ETAG, value);
    }

    response.headers_mut().append(VARY, HeaderValue::from_static("Accept"));
    response
}

pub fn empty(code: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = code;
    response
}
