//! How a watch fails. client-go resumes after 429 or a stream that just ends. After any other error, it lists again.

use http::StatusCode;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::objects::store_error;
use kuorum_cache::StoreError;
use kuorum_cache::watch::WatchError;
use kuorum_schema::request::Cause;

/// Why the events of a watch end early.
pub enum WatchEnd {
    /// The stream just ends, and the client resumes it from its last revision.
    Closed,
    /// The stream ends with this ERROR event.
    Failed(ApiError),
}

impl From<WatchError> for WatchEnd {
    fn from(error: WatchError) -> Self {
        match error {
            WatchError::Expired { requested, oldest } => {
                WatchEnd::Failed(ApiError::expired(format!("too old resource version: {requested} ({oldest})")))
            }
            WatchError::HistoryLost => WatchEnd::Failed(ApiError::expired(error.to_string())),
            WatchError::Finished | WatchError::Closed => WatchEnd::Closed,
            WatchError::Store(error) => WatchEnd::Failed(store_error(error)),
        }
    }
}

/// Whether the error is about an expired or unreachable `resourceVersion`. Clients expect that as an ERROR event in a
/// successful response.
pub(super) fn is_sent_as_event(error: &ApiError) -> bool {
    error.code() == StatusCode::GONE || error.code() == StatusCode::GATEWAY_TIMEOUT
}

/// Returns the response to a watch that the store has kept from starting.
pub(super) fn start_error(error: StoreError) -> ApiError {
    match error {
        StoreError::Unavailable(_) | StoreError::Deadline => {
            ApiError::too_many_requests(Cause::Store, error.to_string(), 1)
        }
        error => store_error(error),
    }
}

/// Returns the response to a watch on stale caches. Unlike a stream that ends at once, it causes no relist.
pub(super) fn stale_error() -> ApiError {
    ApiError::too_many_requests(
        Cause::Store,
        "this front-end has lost the store, and cannot show that its cache is current",
        2,
    )
}
