//! Low-level response builders: errors as `Status` in the client's format, documents with their content type.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, ETAG, IF_NONE_MATCH, RETRY_AFTER, VARY};
use http::{HeaderMap, HeaderValue, StatusCode};
use kuorum_schema::{cbor, codec, yaml};

use crate::body::Body;
use crate::context::Response;
use crate::request::negotiate::{Accept, Format};
use crate::response::{parse_own, protobuf};
use crate::status::ApiError;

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
    let bytes = match (accept.format, accept.pretty) {
        (Format::Protobuf, _) => {
            let mut out = Vec::with_capacity(json.len());
            if !protobuf::encode_body(&json, &mut out) {
                // Not expected: negotiation rejects protobuf for kinds that have no such encoding.
                return with_bytes(code, json, Format::Json.content_type());
            }
            out
        }
        (Format::Yaml, _) => yaml::write(&parse_own(&json)).into_bytes(),
        (Format::Cbor, _) => {
            let mut out = Vec::with_capacity(json.len());
            cbor::encode(&parse_own(&json), &mut out);
            out
        }
        (Format::Json, true) => {
            let mut out = Vec::with_capacity(json.len() * 2);
            codec::pretty(&json, &mut out);
            out
        }
        (Format::Json, false) => {
            json.push(b'\n');
            json
        }
    };
    with_bytes(code, bytes, accept.format.content_type())
}

/// Responds with bytes that are already encoded.
pub fn with_bytes(code: StatusCode, bytes: impl Into<Bytes>, content_type: &'static str) -> Response {
    let mut response = Response::new(Body::full(bytes));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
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
    response.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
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
    // Escape HTML, since a browser may render the text.
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    self::text(StatusCode::INTERNAL_SERVER_ERROR, text)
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
        .is_some_and(|v| v.split(',').map(|t| t.trim().trim_start_matches("W/")).any(|t| t == etag || t == "*"));
    let mut response = if not_modified { empty(StatusCode::NOT_MODIFIED) } else { build() };
    if let Ok(value) = HeaderValue::from_str(etag) {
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
