//! Coalesces writes to a TLS connection.
//!
//! The HTTP/2 codec flushes after every DATA frame. With TLS that costs one system call per 16 KiB, and one per small
//! response. This wrapper defers the flush until the end of the connection's poll, or until the TLS buffer is
//! full, so one poll's output is sent in one `writev`. This adds no latency, because the task flushes before it sleeps.
//! After a protocol upgrade, flushes pass through again.

use std::future::{Future, poll_fn};
use std::io::{IoSlice, Result, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use kuorum_apiserver_access::auth::ClientConnection;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::server::TlsStream;

/// A connection yields its worker after encrypting this much in one poll. tokio's own budget would allow 8 MiB, and a
/// few connections with large lists would then delay every other task by tens of milliseconds.
const BYTES_PER_POLL_MAX: usize = 256 << 10;
/// The TLS buffer also counts the records' headers and tags. Without room for them, a poll would need two writes.
const BUFFERED_BYTES_MAX: usize = BYTES_PER_POLL_MAX + (2 << 10);
/// rustls copies plaintext to a few bytes after the start of an aligned buffer. For copies of more than 2 KiB, glibc
/// uses `rep movsb`, which AMD's CPUs run 15 times slower at such an offset.
const COPY_BYTES_MAX: usize = 2 << 10;
/// The number of such copies in one write.
const COPIES_MAX: usize = 64;

/// The half that hyper reads from and writes to.
pub struct Coalesced<S>(Arc<Mutex<CoalesceState<S>>>);

/// The half that flushes. Only the connection's task uses either half, so the lock is never contended.
pub struct Flusher<S> {
    state: Arc<Mutex<CoalesceState<S>>>,
    /// The time for encrypting and sending is charged to its last receiver.
    client: Arc<ClientConnection>,
}

struct CoalesceState<S> {
    stream: TlsStream<S>,
    /// Set while the task still polls the connection and flushes after each poll.
    flushed_by_task: bool,
    /// Written during the current poll of the connection.
    written_bytes: usize,
    /// How long that has taken.
    write_time: Duration,
}

/// Splits a stream into its two halves.
pub fn coalesce<S>(mut stream: TlsStream<S>, client: Arc<ClientConnection>) -> (Coalesced<S>, Flusher<S>) {
    stream.get_mut().1.set_buffer_limit(Some(BUFFERED_BYTES_MAX));
    let state = CoalesceState {
        stream,
        flushed_by_task: true,
        written_bytes: 0,
        write_time: Duration::ZERO,
    };
    let state = Arc::new(Mutex::new(state));
    (Coalesced(state.clone()), Flusher { state, client })
}

impl<S: AsyncRead + AsyncWrite + Unpin> Flusher<S> {
    /// Drives a connection, flushing after each poll.
    pub async fn drive<F: Future>(&self, mut connection: Pin<&mut F>) -> F::Output {
        poll_fn(|cx| {
            let result = connection.as_mut().poll(cx);
            let mut shared = self.state.lock();
            shared.flushed_by_task = result.is_pending();
            let has_written = std::mem::take(&mut shared.written_bytes) > 0;
            let started = has_written.then(Instant::now);
            // If the socket is full, it wakes this task later. The connection detects errors by itself.
            let _ = Pin::new(&mut shared.stream).poll_flush(cx);
            if let Some(started) = started {
                self.client
                    .last_receiver
                    .add_cpu(std::mem::take(&mut shared.write_time) + started.elapsed());
            }
            result
        })
        .await
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Coalesced<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_read(cx, buf)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Coalesced<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(self: Pin<&mut Self>, cx: &mut Context<'_>, bufs: &[IoSlice<'_>]) -> Poll<Result<usize>> {
        let CoalesceState { stream, flushed_by_task, written_bytes, write_time } = &mut *self.0.lock();
        if *flushed_by_task && *written_bytes >= BYTES_PER_POLL_MAX {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }

        let pieces = bufs
            .iter()
            .flat_map(|buf| buf.chunks(COPY_BYTES_MAX))
            .take(COPIES_MAX)
            .map(IoSlice::new);
        let pieces: SmallVec<_, COPIES_MAX> = pieces.collect();

        let started = Instant::now();
        loop {
            // Encrypts into the TLS buffer, which accepts nothing when it is full.
            let accepted = stream.get_mut().1.writer().write_vectored(&pieces)?;
            if accepted > 0 || pieces.is_empty() {
                *written_bytes = written_bytes.saturating_add(accepted);
                *write_time += started.elapsed();
                return Poll::Ready(Ok(accepted));
            }
            ready!(Pin::new(&mut *stream).poll_flush(cx))?;
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Deferred: see [`Flusher::drive`].
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        let mut shared = self.0.lock();
        if shared.flushed_by_task {
            Poll::Ready(Ok(()))
        } else {
            Pin::new(&mut shared.stream).poll_flush(cx)
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_shutdown(cx)
    }
}
