//! Response encoding: formats, gzip, errors, warnings and ETags.

pub mod gzip;
pub mod protobuf;
pub mod reencode;
pub mod respond;
pub mod warnings;

use std::convert::Infallible;
use std::sync::Arc;

use axum::response::IntoResponse;
use bytes::Bytes;
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::codec::stored;
use parking_lot::Mutex;

use crate::body::Body;
use crate::status::ApiError;

/// The HTTP response type of handlers and layers.
pub type Response = http::Response<Body>;

/// The return type of a handler.
///
/// axum's body only holds contiguous bytes, which would cost a copy of every listed object. Our response therefore
/// passes through the router as an extension. So does an error, whose format a later layer chooses.
pub struct HandlerResponse(pub Response);

/// Wraps a response so that it is `Clone` and `Sync`, as extensions must be.
#[derive(Clone)]
struct ResponseSlot(Arc<Mutex<Option<Response>>>);

impl HandlerResponse {
    /// Extracts the handler's response or error from the router's response.
    pub fn extract(mut routed: axum::response::Response) -> Result<Response, ApiError> {
        let extensions = routed.extensions_mut();
        let response = extensions.get::<ResponseSlot>().and_then(|slot| slot.0.lock().take());
        response.ok_or_else(|| extensions.remove().unwrap_or_else(ApiError::no_such_path))
    }
}

impl IntoResponse for HandlerResponse {
    fn into_response(self) -> axum::response::Response {
        with_extension(ResponseSlot(Arc::new(Mutex::new(Some(self.0)))))
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> axum::response::Response {
        with_extension(self)
    }
}

fn with_extension(extension: impl Clone + Send + Sync + 'static) -> axum::response::Response {
    // The body has an unknown length so that the router does not add a `Content-Length` header.
    let body = axum::body::Body::from_stream(futures_util::stream::empty::<Result<Bytes, Infallible>>());
    let mut response = axum::response::Response::new(body);
    response.extensions_mut().insert(extension);
    response
}

/// Marks a response that rejects an upgrade. Like a 101, it is part of a handshake and gets no `Cache-Control`.
#[derive(Clone, Copy)]
pub struct RejectedUpgrade;

/// Parses, as far as it is read, an object that this server has encoded.
pub fn parse_own(json: &[u8]) -> kuorum_schema::Value {
    stored::parse(&stored::Document::new(own_text(json))).or_report_bug()
}

/// Returns JSON that this server has encoded, and that is therefore UTF-8.
#[inline]
pub fn own_text(json: &[u8]) -> &str {
    str::from_utf8(json).or_report_bug()
}
