//! Everything that makes an answer: formats, views (Table, metadata), refusals, warnings, tags, compression.

pub mod compression;
pub mod partial;
pub mod protobuf;
pub mod render;
pub mod reply;
pub mod respond;
pub mod table;
pub mod warnings;
pub mod websocket;

use std::convert::Infallible;
use std::sync::Arc;

use axum::response::IntoResponse;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::call::Response;
use crate::status::ApiError;

/// What a handler returns.
///
/// axum's own body holds contiguous bytes only, which would cost a copy of every listed object. So ours passes through
/// the router as an extension, as does a refusal, whose format a later stage chooses.
pub struct Answer(pub Response);

/// Extensions must be `Clone` and `Sync`; a body is neither.
#[derive(Clone)]
struct Carried(Arc<Mutex<Option<Response>>>);

impl Answer {
    /// What the handler has returned.
    pub fn recover(mut routed: axum::response::Response) -> Result<Response, ApiError> {
        let extensions = routed.extensions_mut();
        let response = extensions.get::<Carried>().and_then(|carried| carried.0.lock().take());
        response.ok_or_else(|| extensions.remove().unwrap_or_else(ApiError::no_such_path))
    }
}

impl IntoResponse for Answer {
    fn into_response(self) -> axum::response::Response {
        carrying(Carried(Arc::new(Mutex::new(Some(self.0)))))
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> axum::response::Response {
        carrying(self)
    }
}

fn carrying(extension: impl Clone + Send + Sync + 'static) -> axum::response::Response {
    // Of unknown length, so that the router does not spend a header on it.
    let body = axum::body::Body::from_stream(futures_util::stream::empty::<Result<Bytes, Infallible>>());
    let mut response = axum::response::Response::new(body);
    response.extensions_mut().insert(extension);
    response
}

/// Marks the refusal of an upgrade. Like a 101 it belongs to a handshake, and gets no `Cache-Control`.
#[derive(Clone, Copy)]
pub struct RefusedUpgrade;
