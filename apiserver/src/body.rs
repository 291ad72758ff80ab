//! Bodies. Of responses: bytes that are ready, chunks made on demand, or a stream that goes on (watch).
//!
//! No variant copies: `Bytes` that many readers share are handed on as they are.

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

use crate::body::part::Part;

pub use payload::{Payload, REQUEST_BYTES_MAX};

/// A response body. What fails before the first byte is a `Status`; only a relayed body can break off later.
pub struct Body(Inner);

enum Inner {
    Empty,
    Full(Bytes),
    /// Known parts, sent one after the other. `u64`: bytes left.
    Chunks(VecDeque<Bytes>, u64),
    /// Parts that are made when the client is ready for them (a LIST walks its snapshot).
    Pull(Box<dyn Iterator<Item = Bytes> + Send>),
    /// The same, in parts of many pieces that are not copied.
    Parts(Box<dyn Iterator<Item = Part> + Send>),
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
        let total = parts.iter().map(|p| p.len() as u64).sum();
        Body(Inner::Chunks(parts, total))
    }

    /// Made on demand, one part per poll; parts of some 64 KiB keep framing and TLS cheap.
    pub fn pull(parts: impl Iterator<Item = Bytes> + Send + 'static) -> Self {
        Body(Inner::Pull(Box::new(parts)))
    }

    /// As [`Body::pull`], for parts of many pieces.
    pub fn parts(parts: impl Iterator<Item = Part> + Send + 'static) -> Self {
        Body(Inner::Parts(Box::new(parts)))
    }

    pub fn stream(parts: impl Stream<Item = Bytes> + Send + 'static) -> Self {
        Body::relayed(parts.map(Ok))
    }

    /// From another server. If it breaks off there, the client sees it break off.
    pub fn relayed(parts: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Self {
        Body(Inner::Stream(Box::pin(parts)))
    }

    /// The body of a 101: no bytes, but it lasts as long as `session`, which the connection runs. So audit and metrics see an
    /// upgraded connection as they see a watch.
    pub fn session(session: impl Future<Output = ()> + Send + 'static) -> Self {
        Body::stream(futures_util::stream::once(session).filter_map(async |()| None))
    }

    /// The whole body where it is one ready piece.
    pub fn as_full(&self) -> Option<&Bytes> {
        match &self.0 {
            Inner::Full(b) => Some(b),
            _ => None,
        }
    }

    /// Whether the body is still to be made, when the client is ready for it, from more than shared bytes.
    pub fn is_made_while_sent(&self) -> bool {
        matches!(self.0, Inner::Pull(_))
    }

    /// Calls `done` with the size of the body, in bytes, when there is nothing left to be made of it: at once where it is
    /// ready, else when its parts have been made or it is dropped.
    pub fn when_made(&mut self, done: impl FnOnce(u64) + Send + 'static) {
        let ready = self.size_hint().exact();
        let mut made = Made { bytes: ready.unwrap_or(0), done: Some(done) };
        self.0 = match std::mem::replace(&mut self.0, Inner::Empty) {
            Inner::Pull(parts) => Inner::Pull(Box::new(parts.inspect(move |part| made.add(part)))),
            Inner::Parts(parts) => Inner::Parts(Box::new(parts.inspect(move |part| made.add(part)))),
            Inner::Stream(parts) => {
                Inner::Stream(Box::pin(parts.inspect(move |part| part.iter().for_each(|part| made.add(part)))))
            }
            ready => ready,
        };
    }

    /// Whether the body goes on for as long as its client wants (a watch).
    pub fn is_open_ended(&self) -> bool {
        matches!(self.0, Inner::Stream(_))
    }

    /// The next part where it is made without waiting; `None` at the end. A stream is never asked.
    pub fn next_ready(&mut self) -> Option<Bytes> {
        match &mut self.0 {
            Inner::Empty | Inner::Stream(_) => None,
            Inner::Full(bytes) => {
                let bytes = std::mem::take(bytes);
                self.0 = Inner::Empty;
                Some(bytes)
            }
            Inner::Chunks(parts, left) => {
                let part = parts.pop_front();
                *left -= part.as_ref().map_or(0, |p| p.len() as u64);
                part
            }
            Inner::Pull(parts) => parts.next(),
            Inner::Parts(parts) => parts.next().map(Part::into_bytes),
        }
    }
}

/// Counts the bytes of a body, and tells them when it is dropped together with the maker of its parts.
struct Made<F: FnOnce(u64)> {
    bytes: u64,
    done: Option<F>,
}

impl<F: FnOnce(u64)> Made<F> {
    fn add(&mut self, part: &impl Buf) {
        self.bytes += part.remaining() as u64;
    }
}

impl<F: FnOnce(u64)> Drop for Made<F> {
    fn drop(&mut self) {
        if let Some(done) = self.done.take() {
            done(self.bytes);
        }
    }
}

impl http_body::Body for Body {
    type Data = Part;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Part>>>> {
        if let Inner::Stream(stream) = &mut self.0 {
            return stream.as_mut().poll_next(cx).map_ok(|bytes| Frame::data(bytes.into()));
        }
        if let Inner::Parts(parts) = &mut self.0 {
            return Poll::Ready(parts.next().map(|part| Ok(Frame::data(part))));
        }
        Poll::Ready(self.next_ready().map(|b| Ok(Frame::data(b.into()))))
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Inner::Empty => true,
            Inner::Chunks(parts, _) => parts.is_empty(),
            _ => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Inner::Empty => SizeHint::with_exact(0),
            Inner::Full(b) => SizeHint::with_exact(b.len() as u64),
            Inner::Chunks(_, left) => SizeHint::with_exact(*left),
            Inner::Pull(_) | Inner::Parts(_) | Inner::Stream(_) => SizeHint::default(),
        }
    }
}
