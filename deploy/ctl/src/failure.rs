//! The error of a call to a member, and the timeout of its streams.

use std::fmt;
use std::time::Duration;

use kuorum_proto::error::failure_reason;
use tonic::{Code, Status, Streaming};

/// A failed call or connection, in one line.
#[derive(Debug)]
pub struct MemberError {
    pub endpoint: String,
    pub reason: String,
    /// Whether the fault may be this member's, so that another one could succeed.
    pub is_retryable: bool,
}

impl fmt::Display for MemberError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.endpoint, self.reason)
    }
}

impl std::error::Error for MemberError {}

/// Converts a gRPC status from a member into a one-line error.
pub fn rpc_error(endpoint: &str, status: Status) -> anyhow::Error {
    // The code of a failed connection is not the member's, and adds nothing to the reason.
    let reason = if status.code() == Code::Unavailable && std::error::Error::source(&status).is_some() {
        failure_reason(&status)
    } else {
        format!("{} ({})", failure_reason(&status), status.code())
    };
    MemberError {
        endpoint: endpoint.to_owned(),
        reason,
        is_retryable: is_retryable(&status),
    }
    .into()
}

/// Whether a call has failed for another reason than its content. A status has a source if the connection has failed.
pub fn is_retryable(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
        || matches!(status.code(), Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded)
}

/// How long a stream may make no progress. Pings detect a frozen member sooner, but not one whose disk hangs.
#[derive(Clone, Copy, Debug)]
pub struct StreamTimeout(pub Duration);

impl StreamTimeout {
    /// Waits for one step of a stream.
    pub async fn limit<T>(self, step: impl Future<Output = T>) -> Result<T, Status> {
        let stalled = |_| Status::deadline_exceeded(format!("no progress within {:?} (see --stream-timeout)", self.0));
        tokio::time::timeout(self.0, step).await.map_err(stalled)
    }

    /// Returns the next message, or `None` at the end of the stream.
    pub async fn next<T>(self, messages: &mut Streaming<T>) -> Result<Option<T>, Status> {
        self.limit(messages.message()).await?
    }
}
