//! How answers are written: refusals as `Status` in the client's format, documents with their content type.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, ETAG, IF_NONE_MATCH, RETRY_AFTER, VARY};
use http::{HeaderMap, HeaderValue, StatusCode};
use kuorum_schema::{cbor, codec, yaml};

use crate::answer::protobuf;
use crate::body::Body;
use crate::call::Response;
use crate::request::negotiate::{Accept, Format};
use crate::status::ApiError;

/// A refusal as a response.
pub fn refusal(error: &ApiError, accept: &Accept) -> Response {
    let mut response = json(error.code(), error.status().to_json(), accept);
    if let Some(seconds) = error.retry_after_seconds() {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// Compact JSON (without a final newline) in the client's format: as it is with a newline, indented, as YAML, as
/// protobuf or as CBOR.
pub fn json(code: StatusCode, mut json: Vec<u8>, accept: &Accept) -> Response {
    let bytes = match (accept.format, accept.pretty) {
        (Format::Protobuf, _) => {
            let mut out = Vec::with_capacity(json.len());
            if !protobuf::body(&json, &mut out) {
                // What has no protobuf form is refused before it is made.
                return bytes_of(code, json, Format::Json.content_type());
            }
            out
        }
        (Format::Yaml, _) => yaml::write(&parse(&json)).into_bytes(),
        (Format::Cbor, _) => {
            let mut out = Vec::with_capacity(json.len());
            cbor::encode(&parse(&json), &mut out);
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
    bytes_of(code, bytes, accept.format.content_type())
}

fn parse(json: &[u8]) -> serde_json::Value {
    // It was written here.
    codec::parse(json).unwrap_or_default()
}

/// Ready bytes.
pub fn bytes_of(code: StatusCode, bytes: impl Into<Bytes>, content_type: &'static str) -> Response {
    let mut response = Response::new(Body::full(bytes));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Plain text, as Go's `http.Error` and the health endpoints write it.
pub fn text(code: StatusCode, text: impl Into<Bytes>) -> Response {
    let mut response = bytes_of(code, text, "text/plain; charset=utf-8");
    forbid_sniffing(&mut response);
    response
}

/// Tells browsers not to guess a type from the content.
pub fn forbid_sniffing(response: &mut Response) {
    response.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
}

/// What a path that nothing serves answers.
pub fn page_not_found() -> Response {
    text(StatusCode::NOT_FOUND, "404 page not found\n")
}

/// What a path answers that names no more than `watch` of a version.
pub fn cut_off(uri: &http::Uri) -> Response {
    let path = uri.path_and_query().map_or("", |path| path.as_str());
    let text = format!(
        "Internal Server Error: {path:?}: failed to create RequestInfo: unable to determine kind and namespace from url, {path}\n"
    );
    // It could be shown by a browser.
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    self::text(StatusCode::INTERNAL_SERVER_ERROR, text)
}

/// What a path of an extension server answers that cannot be reached.
pub fn extension_unavailable() -> Response {
    text(StatusCode::SERVICE_UNAVAILABLE, "service unavailable\n")
}

/// 304 where the client has this version already, else what `make` gives; both with the tag.
pub fn with_etag(request: &HeaderMap, etag: &str, make: impl FnOnce() -> Response) -> Response {
    let known = request
        .get(IF_NONE_MATCH)
        .and_then(|v| v.to_str().ok())
        .is_some_and(|v| v.split(',').map(|t| t.trim().trim_start_matches("W/")).any(|t| t == etag || t == "*"));
    let mut response = if known { empty(StatusCode::NOT_MODIFIED) } else { make() };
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
