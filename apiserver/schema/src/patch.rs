//! JSON Patch, JSON merge patch and strategic merge patch, applied to in-memory objects.
//!
//! A patch is decoded once and can be applied repeatedly, as a write does when it retries after a conflict. This module
//! is independent of HTTP; the [`PatchError`] variant determines the response status.

mod display;
pub mod json;
pub mod merge;
mod numbers;
pub mod strategic;

pub use crate::gofmt;
pub use json::JsonPatch;
pub use merge::MergePatch;
pub use strategic::StrategicPatch;

/// Maximum nesting of a patch and of its result, equal to the decoder's limit. The functions here recurse once per
/// level of the patch.
pub const PATCH_DEPTH_MAX: usize = crate::codec::DOCUMENT_DEPTH_MAX;

/// The reason why a patch is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatchError {
    /// The patch is malformed: 400 `BadRequest` with this message.
    #[error("{0}")]
    BadRequest(String),
    /// The patch has too many operations, or they take too much work: 413 with this message, after "Request entity too
    /// large: ".
    #[error("{0}")]
    TooLarge(String),
    /// An operation cannot be applied to this object: 422 `Invalid` with upstream's generic message. This message is
    /// for the log.
    #[error("{0}")]
    Unprocessable(String),
    /// Like [`PatchError::Unprocessable`], for a `test` operation that has found another value at this path.
    #[error("testing value {0} failed: test failed")]
    TestFailed(String),
    /// A strategic merge patch does not match the object's type: 500 with this message, as in kube-apiserver.
    #[error("{0}")]
    Internal(String),
}

#[cfg(test)]
mod recordings;
