//! Sends a transaction's events and its result in one system call. They belong to different HTTP/2 streams of the same
//! connection, and the codec flushes after each, which would wake the front-end twice.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};

/// One TLS record. Larger writes bypass the buffer.
const BUFFER_BYTES: usize = 16 << 10;
/// Less than this is an acknowledgement or a result, which no other message follows.
const DEFERRED_BYTES_MIN: usize = 64;

/// A stream whose flush lets the tasks that are ready run first, so that their output is sent along.
pub struct Coalesced<S> {
    stream: BufWriter<S>,
    /// The wait of the flush in progress. `None` between flushes.
    deferral: Option<Deferral>,
}

enum Deferral {
    Waiting(BoxFuture<'static, ()>),
    Over,
}

impl<S: AsyncWrite> Coalesced<S> {
    pub fn new(stream: S) -> Self {
        Self {
            stream: BufWriter::with_capacity(BUFFER_BYTES, stream),
            deferral: None,
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Coalesced<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Coalesced<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.deferral.is_none() && self.stream.buffer().len() >= DEFERRED_BYTES_MIN {
            self.deferral = Some(Deferral::Waiting(Box::pin(tokio::task::yield_now())));
        }
        if let Some(Deferral::Waiting(others)) = &mut self.deferral {
            ready!(others.as_mut().poll(cx));
            self.deferral = Some(Deferral::Over);
        }

        let flushed = ready!(Pin::new(&mut self.stream).poll_flush(cx));
        self.deferral = None;
        Poll::Ready(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn a_result_joins_the_event_before_it_and_is_not_deferred_alone() {
        let event = [1; DEFERRED_BYTES_MIN];
        let result = [2; 20];
        let mut stream = Coalesced::new(Vec::new());
        stream.write_all(&event).await.unwrap();
        assert!(stream.flush().now_or_never().is_none());
        assert!(stream.stream.get_ref().is_empty());

        stream.write_all(&result).await.unwrap();
        stream.flush().await.unwrap();
        assert_eq!(*stream.stream.get_ref(), [&event[..], &result[..]].concat());

        stream.write_all(&result).await.unwrap();
        stream.flush().now_or_never().expect("it is sent at once").unwrap();
        assert_eq!(stream.stream.get_ref().len(), event.len() + 2 * result.len());
    }
}
