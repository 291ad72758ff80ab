//! Request and response bodies. A response body is buffered, generated lazily, or an open-ended stream (a watch).
//!
//! No variant copies: `Bytes` that many readers share are passed on unchanged.

pub mod delivery;
pub mod part;
mod payload;

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use futures_util::{Stream, StreamExt};
use http_body::{Body as _, Frame, SizeHint};
use kuorum_schema::bug;

use crate::body::part::BodyPart;

pub use payload::{Payload, REQUEST_BYTES_MAX};

/// A response body. Failures before the first byte become a `Status`; later, only a relayed body or a
/// [`bug`] can fail it.
pub struct Body(Inner);

enum Inner {
    Empty,
    Full(Bytes),
    /// Buffered parts, of which `remaining` bytes are left.
    Chunks {
        parts: VecDeque<Bytes>,
        remaining: u64,
    },
    /// Parts that are generated as the client reads (a LIST iterates over its snapshot).
    Pull(Box<dyn Iterator<Item = Bytes> + Send>),
    /// Like `Pull`, but each part consists of several slices, of which the large ones are shared with the cache.
    Parts(Box<dyn Iterator<Item = BodyPart> + Send>),
    /// Parts that arrive over time (a watch).
    Stream(Pin<Box<dyn Stream<Item = io::Result<Bytes>> + Send>>),
}

impl Body {
    pub fn empty() -> Self {
        Body(Inner::Empty)
    }

    pub fn full(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        Body(if bytes.is_empty() { Inner::Empty } else { Inner::Full(bytes) })
    }

    pub fn chunks(parts: impl IntoIterator<Item = Bytes>) -> Self {
        let parts: VecDeque<Bytes> = parts.into_iter().filter(|p| !p.is_empty()).collect();
        let remaining = parts.iter().map(|p| p.len() as u64).sum();
        Body(Inner::Chunks { parts, remaining })
    }

    /// Creates a lazy body that yields one part per poll. Parts of about 128 KiB keep framing and TLS cheap.
    pub fn pull(parts: impl Iterator<Item = Bytes> + Send + 'static) -> Self {
        Body(Inner::Pull(Box::new(parts)))
    }

    /// Like [`Body::pull`], for parts with several slices.
    pub fn parts(parts: impl Iterator<Item = BodyPart> + Send + 'static) -> Self {
        Body(Inner::Parts(Box::new(parts)))
    }

    pub fn stream(parts: impl Stream<Item = Bytes> + Send + 'static) -> Self {
        Body::relayed(parts.map(Ok))
    }

    /// Creates a body that is relayed from a backend. An error in the stream aborts the client's response too.
    pub fn relayed(parts: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Self {
        Body(Inner::Stream(Box::pin(parts)))
    }

    /// Creates the body of a 101. It has no bytes but lasts as long as `session`, which the connection drives, so audit
    /// and metrics treat an upgraded connection like a watch.
    pub fn session(session: impl Future<Output = ()> + Send + 'static) -> Self {
        Body::stream(futures_util::stream::once(session).filter_map(async |()| None))
    }

    /// Returns the body if it is a single buffer.
    pub fn as_full(&self) -> Option<&Bytes> {
        match &self.0 {
            Inner::Full(b) => Some(b),
            _ => None,
        }
    }

    /// Whether the body has an end, and is generated as the client reads it.
    pub fn is_lazy(&self) -> bool {
        matches!(self.0, Inner::Pull(_) | Inner::Parts(_))
    }

    /// Whether the body is rendered while it is sent, as opposed to consisting of shared bytes.
    pub fn is_rendered_lazily(&self) -> bool {
        matches!(self.0, Inner::Pull(_))
    }

    /// Calls `done` with the body's size in bytes once it is complete: immediately for a buffered body, otherwise when
    /// the last part has been generated or the body is dropped.
    pub fn on_complete(&mut self, done: impl FnOnce(u64) + Send + 'static) {
        let ready = self.size_hint().exact();
        let mut counter = ByteCounter { bytes: ready.unwrap_or(0), done: Some(done) };
        self.on_part(move |bytes| counter.add(bytes));
    }

    /// Calls `generated` with the size of each part as it is generated, and drops it with the body. For a buffered
    /// body, it is dropped at once.
    pub fn on_part(&mut self, mut generated: impl FnMut(usize) + Send + 'static) {
        self.0 = match std::mem::replace(&mut self.0, Inner::Empty) {
            Inner::Pull(parts) => Inner::Pull(Box::new(parts.inspect(move |part| generated(part.len())))),
            Inner::Parts(parts) => Inner::Parts(Box::new(parts.inspect(move |part| generated(part.remaining())))),
            Inner::Stream(parts) => {
                Inner::Stream(Box::pin(parts.inspect(move |part| generated(part.as_ref().map_or(0, Bytes::len)))))
            }
            ready => ready,
        };
    }

    /// Ends an open-ended stream once `end` has resolved.
    pub fn end_after(&mut self, end: impl Future<Output = ()> + Send + 'static) {
        self.0 = match std::mem::replace(&mut self.0, Inner::Empty) {
            Inner::Stream(parts) => Inner::Stream(Box::pin(parts.take_until(end))),
            finite => finite,
        };
    }

    /// Whether the body is an open-ended stream, such as a watch.
    pub fn is_open_ended(&self) -> bool {
        matches!(self.0, Inner::Stream(_))
    }

    fn poll_part(&mut self, cx: &mut Context<'_>) -> Poll<Option<io::Result<BodyPart>>> {
        match &mut self.0 {
            Inner::Stream(stream) => stream.as_mut().poll_next(cx).map_ok(BodyPart::from),
            _ => Poll::Ready(self.next_ready_part().map(Ok)),
        }
    }

    /// Like [`Body::next_ready`], without copying what a part shares with the cache.
    pub fn next_ready_part(&mut self) -> Option<BodyPart> {
        match &mut self.0 {
            Inner::Parts(parts) => parts.next(),
            _ => self.next_ready().map(BodyPart::from),
        }
    }

    /// Returns the next part without waiting, or `None` at the end. Always returns `None` for a stream.
    pub fn next_ready(&mut self) -> Option<Bytes> {
        match &mut self.0 {
            Inner::Empty | Inner::Stream(_) => None,
            Inner::Full(bytes) => {
                let bytes = std::mem::take(bytes);
                self.0 = Inner::Empty;
                Some(bytes)
            }
            Inner::Chunks { parts, remaining } => {
                let part = parts.pop_front();
                *remaining -= part.as_ref().map_or(0, |p| p.len() as u64);
                part
            }
            Inner::Pull(parts) => parts.next(),
            Inner::Parts(parts) => parts.next().map(BodyPart::into_bytes),
        }
    }
}

/// Counts the bytes of a body and reports the total when it is dropped along with the body's iterator.
struct ByteCounter<F: FnOnce(u64)> {
    bytes: u64,
    done: Option<F>,
}

impl<F: FnOnce(u64)> ByteCounter<F> {
    fn add(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
    }
}

impl<F: FnOnce(u64)> Drop for ByteCounter<F> {
    fn drop(&mut self) {
        if let Some(done) = self.done.take() {
            done(self.bytes);
        }
    }
}

impl http_body::Body for Body {
    type Data = BodyPart;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<BodyPart>>>> {
        match bug::detect(|| self.poll_part(cx)) {
            Ok(part) => part.map_ok(Frame::data),
            // The client sees an aborted response instead of an empty object.
            Err(bug) => Poll::Ready(Some(Err(io::Error::other(bug)))),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Inner::Empty => true,
            Inner::Chunks { parts, .. } => parts.is_empty(),
            _ => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Inner::Empty => SizeHint::with_exact(0),
            Inner::Full(b) => SizeHint::with_exact(b.len() as u64),
            Inner::Chunks { remaining, .. } => SizeHint::with_exact(*remaining),
            Inner::Pull(_) | Inner::Parts(_) | Inner::Stream(_) => SizeHint::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn a_part_that_follows_a_bug_aborts_the_body() {
        let parts = ["first", "empty"].into_iter().map(|part| {
            if part == "empty" {
                bug::simulate();
            }
            Bytes::from(part)
        });
        let mut body = Body::pull(parts);

        assert_eq!(body.frame().await.unwrap().unwrap().data_ref().unwrap().chunk(), b"first");
        let error = body.frame().await.unwrap().map(drop).unwrap_err();
        assert!(error.to_string().contains("cannot fail has failed"), "{error}");
    }
}
