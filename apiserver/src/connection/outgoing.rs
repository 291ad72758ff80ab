//! Hands responses to hyper in a way that lets [`Deliveries`](crate::body::delivery::Deliveries) end them.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Buf;
use futures_util::FutureExt;
use futures_util::future::{AbortHandle, Abortable};
use http_body::{Frame, SizeHint};
use tokio::time::Instant;

use crate::app::App;
use crate::body::Body;
use crate::body::delivery::{Abort, Delivery, SendLimits, Ticket};
use crate::body::part::Part;
use crate::call::Response;

/// A body up to this size fits the smallest usual window, and its last frame ends its HTTP/2 stream.
const SMALL_BYTES_MAX: u64 = 32 << 10;

tokio::task_local! {
    /// Ends the connection or the HTTP/2 stream that the current task serves.
    static ABORT: Abort;
}

/// Lets the responses on `connection` close it; the output is `None` then.
pub fn closable<F: Future>(connection: F) -> impl Future<Output = Option<F::Output>> {
    let (handle, registration) = AbortHandle::new_pair();
    ABORT.scope(Abort { stream: None, connection: handle }, Abortable::new(connection, registration)).map(Result::ok)
}

/// Lets the response on an HTTP/2 `stream` drop it, upon which h2 sends RST_STREAM and frees what it has queued. Call it
/// within [`closable`].
pub fn resettable<F: Future>(stream: F) -> impl Future<Output = ()> {
    let (handle, registration) = AbortHandle::new_pair();
    ABORT.scope(Abort { stream: Some(handle), ..current_abort() }, Abortable::new(stream, registration)).map(drop)
}

fn current_abort() -> Abort {
    ABORT.try_with(Abort::clone).unwrap_or_else(|_| Abort { stream: None, connection: AbortHandle::new_pair().0 })
}

/// Prepares a response for hyper. Call it within [`closable`] or [`resettable`].
pub fn track(app: &App, mut response: Response) -> http::Response<Outgoing> {
    let limits = response.extensions_mut().remove();
    let limits = limits.unwrap_or_else(|| SendLimits::until(Instant::now() + app.config.request_timeout));
    let abort = current_abort();
    let is_small = http_body::Body::size_hint(response.body()).upper().is_some_and(|bytes| bytes <= SMALL_BYTES_MAX);
    let ends_when_drained = abort.stream.is_some() && !is_small;
    let delivery = app.deliveries.begin(limits, abort);
    response.map(|body| Outgoing { body, delivery, ends_when_drained })
}

/// A response body whose parts are tracked until they are written.
pub struct Outgoing {
    body: Body,
    delivery: Arc<Delivery>,
    /// hyper ends a stream's task with the body, and only that task can reset the stream.
    ends_when_drained: bool,
}

impl http_body::Body for Outgoing {
    type Data = Queued;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Queued>>>> {
        let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)) else {
            self.body = Body::empty();
            return if self.ends_when_drained {
                self.delivery.poll_drained(cx).map(|()| None)
            } else {
                Poll::Ready(None)
            };
        };
        let queued = |part: Part| Queued { ticket: self.delivery.enqueue(&part), part };
        Poll::Ready(Some(frame.map(|frame| frame.map_data(queued))))
    }

    fn is_end_stream(&self) -> bool {
        !self.ends_when_drained && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A part that hyper has not finished writing.
pub struct Queued {
    part: Part,
    ticket: Ticket,
}

impl Buf for Queued {
    fn remaining(&self) -> usize {
        self.part.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.part.chunk()
    }

    fn advance(&mut self, count: usize) {
        self.part.advance(count);
        self.ticket.record_sent(count);
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        self.part.chunks_vectored(slices)
    }
}
