//! Wraps responses for hyper so that [`Deliveries`](kuorum_apiserver_http::body::delivery::Deliveries) can abort them.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Buf;
use futures_util::FutureExt;
use futures_util::future::{AbortHandle, Abortable};
use http_body::{Frame, SizeHint};
use kuorum_apiserver_http::body::Body;
use kuorum_apiserver_http::body::delivery::{AbortHandles, Delivery, QueuedPartGuard, SendLimits};
use kuorum_apiserver_http::body::part::BodyPart;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_state::app::App;
use tokio::time::Instant;

/// A body up to this size fits the smallest usual window, and its last frame ends its HTTP/2 stream.
const SMALL_BYTES_MAX: u64 = 32 << 10;

tokio::task_local! {
    /// Aborts the connection or HTTP/2 stream that the current task serves.
    static ABORT: AbortHandles;
}

/// Allows responses on `connection` to close it, in which case the output is `None`.
pub fn closable<F: Future>(connection: F) -> impl Future<Output = Option<F::Output>> {
    let (handle, registration) = AbortHandle::new_pair();
    ABORT
        .scope(AbortHandles { stream: None, connection: handle }, Abortable::new(connection, registration))
        .map(Result::ok)
}

/// Allows the response on an HTTP/2 `stream` to drop the stream. h2 then sends RST_STREAM and frees the queued data.
/// Must be called within [`closable`].
pub fn resettable<F: Future>(stream: F) -> impl Future<Output = ()> {
    let (handle, registration) = AbortHandle::new_pair();
    ABORT
        .scope(AbortHandles { stream: Some(handle), ..current_abort() }, Abortable::new(stream, registration))
        .map(drop)
}

fn current_abort() -> AbortHandles {
    ABORT
        .try_with(AbortHandles::clone)
        .unwrap_or_else(|_| AbortHandles { stream: None, connection: AbortHandle::new_pair().0 })
}

/// Prepares a response for hyper. Call it within [`closable`] or [`resettable`].
pub fn track(app: &App, mut response: Response) -> http::Response<TrackedBody> {
    let limits = response.extensions_mut().remove();
    let limits = limits.unwrap_or_else(|| SendLimits::until(Instant::now() + app.config.request_timeout));
    let abort = current_abort();
    let is_small = http_body::Body::size_hint(response.body())
        .upper()
        .is_some_and(|bytes| bytes <= SMALL_BYTES_MAX);
    let ends_when_drained = abort.stream.is_some() && !is_small;
    let delivery = app.deliveries.begin(limits, abort);
    response.map(|body| TrackedBody { body, delivery, ends_when_drained })
}

/// A response body whose parts are tracked until they are written.
pub struct TrackedBody {
    body: Body,
    delivery: Arc<Delivery>,
    /// hyper ends a stream's task with the body, and only that task can reset the stream.
    ends_when_drained: bool,
}

impl TrackedBody {
    fn enqueue(&self, part: BodyPart) -> TrackedPart {
        TrackedPart { guard: self.delivery.enqueue(&part), part }
    }
}

impl http_body::Body for TrackedBody {
    type Data = TrackedPart;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<TrackedPart>>>> {
        let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)) else {
            self.body = Body::empty();
            return if self.ends_when_drained {
                self.delivery.poll_drained(cx).map(|()| None)
            } else {
                Poll::Ready(None)
            };
        };
        Poll::Ready(Some(frame.map(|frame| frame.map_data(|part| self.enqueue(part)))))
    }

    fn is_end_stream(&self) -> bool {
        !self.ends_when_drained && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A part that hyper has not finished writing.
pub struct TrackedPart {
    part: BodyPart,
    guard: QueuedPartGuard,
}

impl Buf for TrackedPart {
    fn remaining(&self) -> usize {
        self.part.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.part.chunk()
    }

    fn advance(&mut self, count: usize) {
        self.part.advance(count);
        self.guard.record_sent(count);
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        self.part.chunks_vectored(slices)
    }
}
