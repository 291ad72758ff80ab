//! The error type of the controllers.

use kuorum_apiserver_core::backends::extension::CallError;
use kuorum_apiserver_core::loopback::LoopbackError;
use kuorum_apiserver_core::status::ApiError;
use kuorum_cache::StoreError;

/// The cause of a failed reconciliation. The controller logs it and retries.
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
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// A request to an extension API server failed.
    #[error(transparent)]
    Extension(#[from] CallError),
    /// A storage version migration has met a transient error.
    #[error("{0}")]
    Interrupted(String),
    #[error("timed out waiting for the caches to catch up")]
    StaleCache,
    #[error("failed to sign the token")]
    TokenSigning,
}
