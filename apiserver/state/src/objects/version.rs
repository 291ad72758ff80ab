//! The `resourceVersion` of reads, which determines how fresh the cache must be.

use kuorum_kinds::field::FieldError;
use kuorum_schema::changes::Change;
use std::time::Duration;

use kuorum_apiserver_http::request::query::parse_uint;
use kuorum_apiserver_http::status::ApiError;
use kuorum_cache::SnapshotError;
use tokio::time::Instant;

use super::{fence, store_error};
use crate::context::ResourceRequest;

/// How long a request waits for a future `resourceVersion`, as in kube-apiserver.
const FUTURE_WAIT: Duration = Duration::from_secs(3);

/// Parses the `resourceVersion` of a watch. Fails with 500 if it is not a number.
pub fn parse(text: &str) -> Result<u64, ApiError> {
    parse_uint(text).map_err(|error| ApiError::plain_500(format!("resourceVersion: Invalid value: {text:?}: {error}")))
}

/// Like [`parse`], for a get.
pub fn parse_for_get(request: &ResourceRequest<'_>, text: &str) -> Result<u64, ApiError> {
    if !request.app.features().has(Change::INVALID_VERSION_IN_GET) {
        return parse(text);
    }
    parse_uint(text).map_err(|error| {
        let descriptor = &request.kind.descriptor;
        let cause = FieldError::invalid("resourceVersion", &text.into(), &error.to_string());
        ApiError::invalid(descriptor.group, descriptor.plural, request.info.name(), &[cause])
    })
}

/// Waits until the cache has reached `revision`. Fails with 504 on timeout.
pub async fn wait_for_revision(request: &ResourceRequest<'_>, revision: u64) -> Result<(), ApiError> {
    let cache = &request.app.cache;
    if cache.revision() >= revision {
        return Ok(());
    }

    // Another front-end may have just acknowledged that revision. If it exists, a fence brings it in.
    fence(request.app, request.deadline).await?;
    let deadline = request.deadline.min(Instant::now() + FUTURE_WAIT);
    if cache.wait_for_revision(revision, deadline).await {
        return Ok(());
    }
    Err(ApiError::version_too_large(revision, cache.revision()))
}

/// Maps a failure to read a revision to an API error.
pub fn snapshot_error(error: SnapshotError) -> ApiError {
    match error {
        SnapshotError::Compacted { .. } => ApiError::expired("The resourceVersion for the provided list is too old."),
        SnapshotError::Future { requested, current } => ApiError::version_too_large(requested, current),
        SnapshotError::Store(error) => store_error(error),
    }
}
