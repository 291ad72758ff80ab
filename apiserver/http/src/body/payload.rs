//! Request bodies.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::FromRequest;
use bytes::Bytes;
use http::header::EXPECT;
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::sync::oneshot;

use crate::status::ApiError;

/// A request body, from the network or from a loopback request.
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

/// A request body that is drained if it is dropped unread.
///
/// When a request is rejected without reading its body (403, 404, 429), dropping the body resets the HTTP/2 stream or
/// closes the HTTP/1.1 connection, and a client that is still sending may miss the response.
struct DrainOnDrop {
    incoming: Option<Incoming>,
    polled: bool,
    /// Hands an unfinished HTTP/1.1 body to its connection. For HTTP/2, a task drains it.
    unread: Option<oneshot::Sender<Leftover>>,
}

/// A body that was dropped before its end.
enum Leftover {
    Untouched(Incoming),
    PartlyRead,
}

impl http_body::Body for DrainOnDrop {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        self.polled = true;
        let frame = self
            .incoming
            .as_mut()
            .map_or(Poll::Ready(None), |incoming| Pin::new(incoming).poll_frame(cx));
        if matches!(frame, Poll::Ready(None)) {
            self.incoming = None;
        }
        frame
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.as_ref().map(Incoming::size_hint).unwrap_or_default()
    }
}

/// How long an unread body is drained.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(5);

impl Drop for DrainOnDrop {
    fn drop(&mut self) {
        let Some(incoming) = self.incoming.take().filter(|body| !http_body::Body::is_end_stream(body)) else {
            return;
        };

        if let Some(unread) = self.unread.take() {
            let leftover = if self.polled {
                Leftover::PartlyRead
            } else {
                Leftover::Untouched(incoming)
            };
            let _ = unread.send(leftover);
        } else if !self.polled
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(drain(incoming));
        }
    }
}

/// Returns whether the body has ended within the limits.
async fn drain(mut incoming: Incoming) -> bool {
    tokio::time::timeout(DISCARD_TIME_MAX, discard(&mut incoming, 0))
        .await
        .unwrap_or(false)
}

/// Maximum size of a request body, as in kube-apiserver.
pub const REQUEST_BYTES_MAX: usize = 3 * 1024 * 1024;

impl Payload {
    /// Also returns a future to await before responding. Like Go's server, it drains a body that nobody has read, and
    /// resolves to false if the connection cannot take another request.
    pub fn from_http1(request: http::Request<Incoming>) -> (http::Request<Self>, impl Future<Output = bool>) {
        // Such a client sends no body unless it is read.
        let expects_continue = request.headers().contains_key(EXPECT);
        let (sender, mut unread) = oneshot::channel();
        let is_reusable = async move {
            match unread.try_recv() {
                Ok(Leftover::Untouched(incoming)) => !expects_continue && drain(incoming).await,
                Ok(Leftover::PartlyRead) => false,
                // The body has ended, or is still being read.
                Err(_) => true,
            }
        };
        (request.map(|incoming| Payload::from_network(incoming, Some(sender))), is_reusable)
    }

    pub fn from_http2(incoming: Incoming) -> Self {
        Payload::from_network(incoming, None)
    }

    fn from_network(incoming: Incoming, unread: Option<oneshot::Sender<Leftover>>) -> Self {
        if http_body::Body::is_end_stream(&incoming) {
            return Payload(axum::body::Body::empty());
        }
        Payload(axum::body::Body::new(DrainOnDrop { incoming: Some(incoming), polled: false, unread }))
    }

    /// Reads the whole body. Fails with 413 as soon as it is known to be too large. Beyond `free_bytes`, it waits for
    /// `reserve`, which gets the most that the body can have, and returns the result too.
    pub async fn read<T, F: Future<Output = Result<T, ApiError>>>(
        self,
        free_bytes: usize,
        reserve: impl Fn(usize) -> F,
    ) -> Result<(Bytes, Option<T>), ApiError> {
        let too_large = || ApiError::too_large(format!("Request entity too large: limit is {REQUEST_BYTES_MAX}"));
        let mut incoming = self.0;
        let announced = http_body::Body::size_hint(&incoming);
        if announced.lower() > REQUEST_BYTES_MAX as u64 {
            discard(&mut incoming, REQUEST_BYTES_MAX).await;
            return Err(too_large());
        }

        let mut first: Option<Bytes> = None;
        let mut all = Vec::new();
        let mut reserved = None;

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

            let bytes = all.len().max(first.as_ref().map_or(0, |b| b.len()));
            if bytes > REQUEST_BYTES_MAX {
                discard(&mut incoming, REQUEST_BYTES_MAX).await;
                return Err(too_large());
            }

            if bytes > free_bytes && reserved.is_none() {
                let expected = announced.upper().map_or(REQUEST_BYTES_MAX, |bytes| bytes as usize);
                match Box::pin(reserve(expected)).await {
                    Ok(reservation) => reserved = Some(reservation),
                    Err(error) => {
                        discard(&mut incoming, REQUEST_BYTES_MAX).await;
                        return Err(error);
                    }
                }
                // A buffer that grows by doubling could take twice the memory that was reserved.
                all.reserve_exact((announced.lower() as usize).saturating_sub(all.len()));
            }
        }
        Ok((first.unwrap_or_else(|| Bytes::from(all)), reserved))
    }
}

/// How many bytes beyond the limit are drained from a rejected body.
const DISCARD_BYTES_MAX: usize = 1024 * 1024;

/// Drains a body, because an HTTP/1.1 client that is still sending when the connection closes misses the response. The
/// bytes are bounded here; the caller bounds the time. Returns whether the body has ended.
async fn discard(incoming: &mut (impl http_body::Body<Data = Bytes> + Unpin), limit: usize) -> bool {
    let mut remaining = limit + DISCARD_BYTES_MAX;
    while let Some(frame) = incoming.frame().await {
        let Ok(frame) = frame else { return false };
        remaining = remaining.saturating_sub(frame.data_ref().map_or(0, |d| d.len()));
        if remaining == 0 {
            return false;
        }
    }
    true
}
