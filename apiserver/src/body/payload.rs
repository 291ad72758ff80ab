//! Request bodies.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::FromRequest;
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::body::Incoming;

use crate::status::ApiError;

/// A request body: from the network, or from inside the process.
pub struct Payload(pub axum::body::Body);

impl From<Bytes> for Payload {
    fn from(bytes: Bytes) -> Self {
        Payload(bytes.into())
    }
}

impl<S: Sync + Send> FromRequest<S> for Payload {
    type Rejection = Infallible;

    async fn from_request(request: axum::extract::Request, _: &S) -> Result<Self, Infallible> {
        Ok(Payload(request.into_body()))
    }
}

/// The body of an HTTP/2 request that nobody has read. A request that is answered without it (403, 404, 405) has its
/// stream reset as soon as this is gone, and a client that is still sending may then not see the answer (curl): so the
/// body is read for a moment longer, and thrown away.
struct Unread {
    incoming: Option<Incoming>,
    polled: bool,
}

impl http_body::Body for Unread {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        self.polled = true;
        self.incoming.as_mut().map_or(Poll::Ready(None), |incoming| Pin::new(incoming).poll_frame(cx))
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.as_ref().map(Incoming::size_hint).unwrap_or_default()
    }
}

/// How long a body that nobody wants is read.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(5);

impl Drop for Unread {
    fn drop(&mut self) {
        let Some(mut incoming) = self.incoming.take().filter(|_| !self.polled) else { return };
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                let _ = tokio::time::timeout(DISCARD_TIME_MAX, discard(&mut incoming, 0)).await;
            });
        }
    }
}

/// The largest request body, in bytes: what the real server takes.
pub const REQUEST_BYTES_MAX: usize = 3 * 1024 * 1024;

impl Payload {
    pub fn of_http1(incoming: Incoming) -> Self {
        Payload(axum::body::Body::new(incoming))
    }

    pub fn of_http2(incoming: Incoming) -> Self {
        if http_body::Body::is_end_stream(&incoming) {
            return Payload(axum::body::Body::empty());
        }
        Payload(axum::body::Body::new(Unread { incoming: Some(incoming), polled: false }))
    }

    /// Reads the whole body; 413 as soon as it is known to be too large.
    pub async fn read(self) -> Result<Bytes, ApiError> {
        let too_large = || ApiError::too_large(format!("Request entity too large: limit is {REQUEST_BYTES_MAX}"));
        let mut incoming = self.0;
        let announced = http_body::Body::size_hint(&incoming);
        if announced.lower() > REQUEST_BYTES_MAX as u64 {
            discard(&mut incoming, REQUEST_BYTES_MAX).await;
            return Err(too_large());
        }
        let mut first: Option<Bytes> = None;
        let mut all = Vec::new();
        while let Some(frame) = incoming.frame().await {
            let frame = frame.map_err(|e| ApiError::bad_request(format!("cannot read the request body: {e}")))?;
            let Ok(data) = frame.into_data() else { continue };
            // Most bodies are one frame, which needs no copy.
            match first.take() {
                None if all.is_empty() => first = Some(data),
                None => all.extend_from_slice(&data),
                Some(head) => {
                    all.reserve(head.len() + data.len());
                    all.extend_from_slice(&head);
                    all.extend_from_slice(&data);
                }
            }
            if all.len().max(first.as_ref().map_or(0, |b| b.len())) > REQUEST_BYTES_MAX {
                discard(&mut incoming, REQUEST_BYTES_MAX).await;
                return Err(too_large());
            }
        }
        Ok(first.unwrap_or_else(|| Bytes::from(all)))
    }
}

/// Most bytes that are read of a body that is refused, beyond its limit.
const DISCARD_BYTES_MAX: usize = 1024 * 1024;

/// Reads on for a moment: an HTTP/1.1 client that is still sending when the connection closes does not see the answer.
/// Bounded in bytes here, and in time by the caller (a request has its deadline).
async fn discard(incoming: &mut (impl http_body::Body<Data = Bytes> + Unpin), limit: usize) {
    let mut left = limit + DISCARD_BYTES_MAX;
    while let Some(Ok(frame)) = incoming.frame().await {
        left = left.saturating_sub(frame.data_ref().map_or(0, |d| d.len()));
        if left == 0 {
            return;
        }
    }
}
