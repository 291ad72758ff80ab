//! Copies bytes between upgraded connections. An idle connection holds no buffer.
//!
//! A socket that is closed with output still unsent answers the next byte from its peer with a reset, which discards
//! that output. A slow client keeps sending pings, so its connection stays open until it has read everything, and its
//! pings do not reach a backend that may have closed.

mod pings;
#[cfg(test)]
mod tests;

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout};

pub use self::pings::{Backlog, PingProtocol};
use self::pings::{FrameCursor, HeldPings};
use crate::app::App;

/// The amount that TLS writes in one system call.
const CHUNK_BYTES_MAX: usize = 64 * 1024;
/// How long one side may keep sending, or take to shut down, after the other has closed.
pub const LINGER: Duration = Duration::from_secs(2);
/// After the last output, a client that is silent for this long sends no pings, so closing loses nothing.
const SILENCE: Duration = Duration::from_secs(30);
/// An hour of client-go's pings. A client that keeps sending data reaches this at once, and learns that nobody reads
/// it.
const LATE_MESSAGES_MAX: usize = 720;

/// Copies in both directions until either side closes or the front-end drains.
pub async fn copy_bidirectional(
    app: &App,
    mut client: impl AsyncRead + AsyncWrite + Unpin,
    mut backend: impl AsyncRead + AsyncWrite + Unpin,
    pings: Option<PingProtocol>,
) {
    let pipe = Pipe::new(Throttle::new(app), pings);
    app.drain.run_until_cancelled(pipe.run(&mut client, &mut backend)).await;

    let _ = timeout(LINGER, async { tokio::join!(client.shutdown(), backend.shutdown()) }).await;
}

/// What the two directions of a connection share.
struct Pipe {
    throttle: Throttle,
    pings: Option<PingProtocol>,
    backlog: Backlog,
    /// client-go gives up on a WebSocket after a minute without a pong.
    owes_pong: AtomicBool,
}

impl Pipe {
    fn new(throttle: Throttle, pings: Option<PingProtocol>) -> Self {
        Pipe {
            throttle,
            pings,
            backlog: Backlog::default(),
            owes_pong: AtomicBool::new(false),
        }
    }

    async fn run(&self, client: impl AsyncRead + AsyncWrite, backend: impl AsyncRead + AsyncWrite) {
        let (mut from_client, to_client) = tokio::io::split(client);
        let (from_backend, to_backend) = tokio::io::split(backend);
        tokio::select! {
            () = self.upload(&mut from_client, to_backend) => return,
            () = self.download(from_backend, to_client) => {}
        }
        let chunks = stream::poll_fn(|cx| pin!(read_chunk(&mut from_client)).poll(cx));
        wait_for_client(chunks.map(io::Result::Ok)).await;
    }

    async fn upload(&self, mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
        let mut throttle = self.throttle;
        let mut held = HeldPings::new(self.pings);
        loop {
            let due = tokio::select! {
                biased;
                () = self.backlog.drained(), if !held.is_empty() => Some(held.release()),
                chunk = read_chunk(&mut from) => match chunk {
                    Some(chunk) => held.pass(chunk),
                    None => break,
                },
            };
            self.owes_pong.store(due.is_none(), Ordering::Relaxed);

            if let Some(chunk) = due {
                throttle.acquire(chunk.len()).await;
                // A command may end before its input does; its output still counts.
                let _ = write_chunk(&mut to, &chunk).await;
            }
        }

        let _ = write_chunk(&mut to, &held.release()).await;
        linger(to).await;
    }

    async fn download(&self, mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
        let mut throttle = self.throttle;
        let mut frames = (self.pings == Some(PingProtocol::WebSocket)).then(FrameCursor::default);
        while let Some(mut chunk) = read_chunk(&mut from).await {
            if let Some(boundary) = frames.as_mut().and_then(|frames| frames.advance(&chunk))
                && self.owes_pong.swap(false, Ordering::Relaxed)
            {
                chunk = [&chunk[..boundary], &pings::PONG, &chunk[boundary..]].concat().into();
            }

            let send = async {
                throttle.acquire(chunk.len()).await;
                write_chunk(&mut to, &chunk).await
            };
            if self.backlog.during(send).await.is_err() {
                break;
            }
        }
        linger(to).await;
    }
}

/// Ends one direction, and leaves time for the data that is in flight in the other.
async fn linger(mut to: impl AsyncWrite + Unpin) {
    let _ = timeout(SILENCE, to.shutdown()).await;
    tokio::time::sleep(LINGER).await;
}

/// Discards a client's messages after the last output, until its connection can be closed without a loss.
pub async fn wait_for_client<T, E>(mut messages: impl Stream<Item = Result<T, E>> + Unpin) {
    for _ in 0..LATE_MESSAGES_MAX {
        if !matches!(timeout(SILENCE, messages.next()).await, Ok(Some(Ok(_)))) {
            return;
        }
    }
}

/// Reads the available bytes, waiting for at least one. Returns `None` at the end of the stream.
pub async fn read_chunk(from: &mut (impl AsyncRead + Unpin)) -> Option<Bytes> {
    std::future::poll_fn(|cx| {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES_MAX);
        let mut read = |chunk: &mut Vec<u8>| pin!(from.read_buf(chunk)).poll(cx);
        let mut more = matches!(ready!(read(&mut chunk)), Ok(1..));
        while more && chunk.len() < CHUNK_BYTES_MAX {
            more = matches!(read(&mut chunk), Poll::Ready(Ok(1..)));
        }

        Poll::Ready((!chunk.is_empty()).then(|| Bytes::from(chunk)))
    })
    .await
}

pub async fn write_chunk(to: &mut (impl AsyncWrite + Unpin), chunk: &[u8]) -> io::Result<()> {
    to.write_all(chunk).await?;
    to.flush().await
}

/// Enforces `--max-connection-bytes-per-sec` for one direction.
#[derive(Clone, Copy)]
pub struct Throttle {
    bytes_per_second: u64,
    free_at: Instant,
}

impl Throttle {
    pub fn new(app: &App) -> Self {
        Throttle {
            bytes_per_second: app.config.backends.max_connection_bytes_per_sec,
            free_at: Instant::now(),
        }
    }

    /// Waits until the rate limit allows `bytes` more to be sent.
    pub async fn acquire(&mut self, bytes: usize) {
        if self.bytes_per_second > 0 {
            let start = self.free_at.max(Instant::now());
            self.free_at = start + Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
            tokio::time::sleep_until(start).await;
        }
    }
}
