//! The kinds of errors that client-go tells apart.

use std::io::{self, ErrorKind};

use tokio::time::error::Elapsed;

use crate::load::protobuf::Status;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// A response or an ERROR event with this code.
    Status(u32),
    /// Upstream: `isTooLargeResourceVersionError`.
    VersionTooLarge,
    /// Upstream: `IsConnectionRefused`.
    Refused,
    /// Upstream: `IsProbableEOF`.
    Disconnected,
    /// The connection has stopped taking requests, as after a GOAWAY. Upstream: `canRetryError` of Go's HTTP/2.
    Unprocessed,
    Timeout,
    Other,
}

impl Failure {
    pub fn of(error: &anyhow::Error) -> Failure {
        error.chain().find_map(Failure::of_cause).unwrap_or(Failure::Other)
    }

    fn of_cause(cause: &(dyn std::error::Error + 'static)) -> Option<Failure> {
        if let Some(status) = cause.downcast_ref::<Status>() {
            let too_large = status.message.contains("Too large resource version");
            Some(if too_large {
                Failure::VersionTooLarge
            } else {
                Failure::Status(status.code)
            })
        } else if let Some(error) = cause.downcast_ref::<hyper::Error>() {
            (error.is_canceled() || error.is_closed()).then_some(Failure::Unprocessed)
        } else if let Some(error) = cause.downcast_ref::<h2::Error>() {
            let refused = error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM);
            error
                .get_io()
                .map(Failure::of_io)
                .or((refused && error.is_remote()).then_some(Failure::Unprocessed))
        } else if cause.is::<Elapsed>() {
            Some(Failure::Timeout)
        } else {
            cause.downcast_ref().map(Failure::of_io)
        }
    }

    fn of_io(error: &io::Error) -> Failure {
        match error.kind() {
            ErrorKind::ConnectionRefused => Failure::Refused,
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => Failure::Disconnected,
            _ => Failure::Other,
        }
    }

    /// Whether a watch only ends by this, so that its reflector sees no error.
    pub fn ends_watch(self) -> bool {
        matches!(self, Failure::Disconnected | Failure::Unprocessed | Failure::Timeout)
    }

    /// Whether a reflector backs off and sends the same watch again. Upstream: `isWatchErrorRetriable`.
    pub fn is_retriable(self) -> bool {
        matches!(self, Failure::Refused | Failure::Status(429))
    }

    pub fn is_version_unavailable(self) -> bool {
        matches!(self, Failure::Status(410) | Failure::VersionTooLarge)
    }
}
