//! Errors of outbound calls. The messages match Go's HTTP client, because operators search for them and tools match on
//! them.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::Bytes;
use http::{StatusCode, Uri};
use kuorum_schema::Value;
use kuorum_schema::request::{GuardError, Limit, Undecided};
use rustls::CertificateError;

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The maximum length of server-supplied text in an error message.
const QUOTED_BYTES_MAX: usize = 2048;
/// `ENFILE` and `EMFILE`, for which `ErrorKind` has no variant.
const NO_FILES: [i32; 2] = [23, 24];

/// An error from an outbound call.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// This process had no capacity for the call, which says nothing about the server.
    #[error("{0}")]
    NotSent(&'static str),
    /// The server could not be reached, or the response was incomplete.
    #[error("{0}")]
    Transport(String),
    /// The server has refused the stream, or has closed the HTTP/2 connection before it came to the stream.
    #[error("{0}")]
    NotProcessed(String),
    #[error("read: connection reset by peer")]
    Reset,
    /// The server closed the connection before the response was complete.
    #[error("EOF")]
    Closed,
    /// The host name resolves to an address that the route does not allow.
    #[error("address not allowed")]
    AddressNotAllowed,
    #[error("context deadline exceeded")]
    Timeout(Duration),
    #[error("{text}")]
    Status { code: StatusCode, text: String, retry_after: Option<u64> },
    /// The response is malformed or unexpected.
    #[error("{0}")]
    BadResponse(String),
}

impl CallError {
    /// Returns whether kube-apiserver would retry the call. A refused connection is not retried, because every request
    /// would wait for the retries. Upstream: `DefaultShouldRetry`.
    pub(crate) fn is_retryable(&self) -> bool {
        match self {
            CallError::Reset => true,
            CallError::Status { code, retry_after, .. } => {
                retry_after.is_some() || matches!(code.as_u16(), 429 | 500 | 502..=504)
            }
            CallError::NotSent(_)
            | CallError::Transport(_)
            | CallError::NotProcessed(_)
            | CallError::Closed
            | CallError::AddressNotAllowed
            | CallError::Timeout(_)
            | CallError::BadResponse(_) => false,
        }
    }

    /// Returns the `Retry-After` delay of a 429 or 5xx response.
    pub(crate) fn retry_delay(&self) -> Option<Duration> {
        match self {
            CallError::Status { code, retry_after, .. } if matches!(code.as_u16(), 429 | 500..) => {
                retry_after.map(Duration::from_secs)
            }
            _ => None,
        }
    }

    pub(crate) fn too_long(bytes_max: usize) -> Self {
        CallError::BadResponse(format!("the response is longer than {bytes_max} bytes"))
    }

    /// Formats the error like Go's `url.Error`, with the request that got no response: `Post "https://…": EOF`.
    pub fn format_with_request(&self, method: &str, url: &str) -> String {
        match self {
            CallError::Status { .. } | CallError::BadResponse(_) => self.to_string(),
            _ => format!("{method} {url:?}: {self}"),
        }
    }

    pub(crate) fn from_connection_error(error: &(dyn Error + 'static), to: &Uri) -> Self {
        let address = to.authority().map_or("", |authority| authority.as_str());
        let mut innermost = error;
        for cause in std::iter::successors(Some(error), |cause| (*cause).source()) {
            if cause
                .downcast_ref()
                .and_then(io::Error::raw_os_error)
                .is_some_and(|code| NO_FILES.contains(&code))
            {
                return CallError::NotSent("too many open files");
            }

            if cause.downcast_ref().is_some_and(is_not_processed)
                || cause.downcast_ref().is_some_and(hyper::Error::is_canceled)
            {
                return CallError::NotProcessed(cause.to_string());
            }

            let closed = cause.downcast_ref().is_some_and(hyper::Error::is_incomplete_message);
            let text = match cause.downcast_ref().map(io::Error::kind) {
                Some(ErrorKind::ConnectionReset) => return CallError::Reset,
                Some(ErrorKind::ConnectionRefused) => format!("dial tcp {address}: connect: connection refused"),
                Some(ErrorKind::NetworkUnreachable) => format!("dial tcp {address}: connect: network is unreachable"),
                Some(ErrorKind::HostUnreachable) => format!("dial tcp {address}: connect: no route to host"),
                Some(ErrorKind::TimedOut) => format!("dial tcp {address}: i/o timeout"),
                Some(ErrorKind::UnexpectedEof) => return CallError::Closed,
                _ if closed => return CallError::Closed,
                _ => {
                    innermost = cause;
                    continue;
                }
            };
            return CallError::Transport(text);
        }

        // `io::Error` does not expose its inner error through `source`.
        while let Some(inner) = innermost.downcast_ref().and_then(io::Error::get_ref) {
            innermost = inner;
        }
        if let Some(CallError::AddressNotAllowed) = innermost.downcast_ref() {
            return CallError::AddressNotAllowed;
        }
        CallError::Transport(certificate_error(innermost).unwrap_or_else(|| innermost.to_string()))
    }

    pub(crate) fn from_response(response: &http::Response<Bytes>) -> Self {
        let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
        let retry_after = header(http::header::RETRY_AFTER).and_then(|seconds| seconds.parse().ok());
        let is_text = header(http::header::CONTENT_TYPE).is_none_or(|content_type| content_type.starts_with("text/"));
        let code = response.status();
        let body = response.body();
        let quoted = if is_text {
            String::from_utf8_lossy(&body[..body.len().min(QUOTED_BYTES_MAX)])
        } else {
            "unknown".into()
        };

        let status: Value = serde_json::from_slice(body).unwrap_or_default();
        let text = match status["message"].as_str() {
            Some(message) => message.chars().take(QUOTED_BYTES_MAX).collect(),
            None => status_text(code, quoted.trim()),
        };
        CallError::Status { code, text, retry_after }
    }
}

impl From<CallError> for GuardError<CallError> {
    fn from(error: CallError) -> Self {
        match error {
            CallError::NotSent(cause) => {
                let reason = format!("too many requests: a webhook or identity provider could not be called: {cause}");
                Undecided::Busy { cause: Limit::Calls.into(), reason, retry_after_seconds: 1 }.into()
            }
            error => GuardError::Failed(error),
        }
    }
}

/// Only the streams above the last ID of a GOAWAY get it as their error, so its error code does not matter.
fn is_not_processed(error: &h2::Error) -> bool {
    let is_refused = error.reason() == Some(h2::Reason::REFUSED_STREAM);
    error.is_remote() && (error.is_go_away() || is_refused)
}

/// Returns the certificate verification failure in `error`, if any.
fn certificate_error(error: &(dyn Error + 'static)) -> Option<String> {
    let rustls::Error::InvalidCertificate(failure) = error.downcast_ref()? else {
        return None;
    };

    let reason = match failure {
        CertificateError::Other(reason) => &reason.to_string(),
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "x509: certificate signed by unknown authority"
        }
        CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. } => {
            "x509: certificate has expired or is not yet valid"
        }
        CertificateError::InvalidPurpose => "x509: certificate specifies an incompatible key usage",
        other => &format!("x509: {other}"),
    };
    Some(format!("tls: failed to verify certificate: {reason}"))
}

/// Returns client-go's message for an error response without a `Status` body. Upstream: `NewGenericServerResponse`.
pub fn status_text(code: StatusCode, body: &str) -> String {
    let text = match code.as_u16() {
        400 => "the server rejected our request for an unknown reason",
        401 => "the server has asked for the client to provide credentials",
        403 | 406 | 415 => body,
        404 => "the server could not find the requested resource",
        405 => "the server does not allow this method on the requested resource",
        409 => "the server reported a conflict",
        422 => "the server rejected our request due to an error in our request",
        429 => "the server has received too many requests and has asked us to try again later",
        503 => "the server is currently unable to handle the request",
        504 => {
            "the server was unable to return a response in the time allotted, but may still be processing the request"
        }
        500.. => return format!("an error on the server ({body:?}) has prevented the request from succeeding"),
        code => return format!("the server responded with the status code {code} but did not return more information"),
    };
    text.to_owned()
}
