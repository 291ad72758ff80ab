//! How a watch fails. client-go resumes after 429 or a stream that just ends. After any other error, it lists again.

use kuorum_apiserver_core::objects::store_error;
use kuorum_apiserver_core::status::ApiError;
use kuorum_cache::StoreError;
use kuorum_cache::watch::WatchError;

/// Returns the ERROR event that ends a stream, or `None` if the client can resume.
pub(super) fn final_error(error: WatchError) -> Option<ApiError> {
    match error {
        WatchError::Expired { requested, oldest } => {
            Some(ApiError::expired(format!("too old resource version: {requested} ({oldest})")))
        }
        WatchError::HistoryLost => Some(ApiError::expired(error.to_string())),
        WatchError::Closed => None,
        WatchError::Store(error) => Some(store_error(error)),
    }
}

/// Returns the response to a watch that the store has kept from starting.
pub(super) fn start_error(error: StoreError) -> ApiError {
    match error {
        StoreError::Unavailable(_) | StoreError::Deadline => ApiError::too_many_requests(error.to_string(), 1),
        error => store_error(error),
    }
}

/// Returns the response to a watch on stale caches. Unlike a stream that ends at once, it causes no relist.
pub(super) fn stale_error() -> ApiError {
    ApiError::too_many_requests("this front-end has lost the store, and cannot show that its cache is current", 2)
}
