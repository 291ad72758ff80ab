//! The error type of the controllers.

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::backends::extension::CallError;
use kuorum_apiserver_state::loopback::LoopbackError;
use kuorum_cache::{NotLoaded, StoreError};

/// The cause of a failed reconciliation. The runtime reports it and retries.
#[derive(Debug, thiserror::Error)]
pub enum ControllerError {
    /// A request through the loopback client failed.
    #[error(transparent)]
    Request(#[from] LoopbackError),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    NotLoaded(#[from] NotLoaded),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// A request to an extension API server failed.
    #[error(transparent)]
    Extension(#[from] CallError),
    /// The work cannot be completed for now, for the reason in the text.
    #[error("{0}")]
    Incomplete(String),
    #[error("the object has been modified")]
    Modified,
    #[error("timed out waiting for the caches to catch up")]
    StaleCache,
    #[error("failed to sign the token")]
    TokenSigning,
    #[error("internal error: {0}")]
    Internal(String),
}

impl ControllerError {
    /// Whether another writer has changed, created or deleted the object first.
    pub fn is_conflict(&self) -> bool {
        matches!(self, ControllerError::Modified | ControllerError::Request(LoopbackError { code: 404 | 409, .. }))
    }
}
