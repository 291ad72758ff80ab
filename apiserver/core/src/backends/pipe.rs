//! Copies bytes between upgraded connections. An idle connection holds no buffer.

use std::io;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;

use crate::app::App;

/// The amount that TLS writes in one system call.
const CHUNK_BYTES_MAX: usize = 64 * 1024;
/// Offsets a chunk from the start of its page. TLS copies it to five bytes after the start of another page, and AMD's
/// `rep movsb` is very slow between such addresses.
const SKEW_BYTES: usize = 256;
/// How long one side may keep sending, or take to shut down, after the other has closed.
pub const LINGER: Duration = Duration::from_secs(2);

/// Copies in both directions until either side closes or the front-end drains.
pub async fn copy_bidirectional(app: &App, client: impl AsyncRead + AsyncWrite, backend: impl AsyncRead + AsyncWrite) {
    let ((from_client, mut to_client), (from_backend, mut to_backend)) =
        (tokio::io::split(client), tokio::io::split(backend));
    tokio::select! {
        () = copy(from_client, &mut to_backend, Throttle::new(app)) => {}
        () = copy(from_backend, &mut to_client, Throttle::new(app)) => {}
        () = app.drain.cancelled() => {}
    }
    let _ = tokio::time::timeout(LINGER, async { tokio::join!(to_client.shutdown(), to_backend.shutdown()) }).await;
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, mut throttle: Throttle) {
    while let Some(chunk) = read_chunk(&mut from).await {
        throttle.acquire(chunk.len()).await;
        if write_chunk(&mut to, &chunk).await.is_err() {
            break;
        }
    }
    // Data from the other side may still be in flight, and closing with unread bytes would lose it.
    let _ = tokio::time::timeout(LINGER, to.shutdown()).await;
    tokio::time::sleep(LINGER).await;
}

/// Reads the available bytes, waiting for at least one. Returns `None` at the end of the stream.
pub async fn read_chunk(from: &mut (impl AsyncRead + Unpin)) -> Option<Bytes> {
    std::future::poll_fn(|cx| {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES_MAX);
        chunk.resize(SKEW_BYTES, 0);
        let mut read = |chunk: &mut Vec<u8>| std::pin::pin!(from.read_buf(chunk)).poll(cx);
        let mut more = matches!(ready!(read(&mut chunk)), Ok(1..));
        while more && chunk.len() < CHUNK_BYTES_MAX {
            more = matches!(read(&mut chunk), Poll::Ready(Ok(1..)));
        }
        Poll::Ready(Some(Bytes::from(chunk).slice(SKEW_BYTES..)).filter(|chunk| !chunk.is_empty()))
    })
    .await
}

pub async fn write_chunk(to: &mut (impl AsyncWrite + Unpin), chunk: &[u8]) -> io::Result<()> {
    to.write_all(chunk).await?;
    to.flush().await
}

/// Enforces `--max-connection-bytes-per-sec` for one direction.
pub struct Throttle {
    bytes_per_second: u64,
    free_at: Instant,
}

impl Throttle {
    pub fn new(app: &App) -> Self {
        Throttle { bytes_per_second: app.config.backends.max_connection_bytes_per_sec, free_at: Instant::now() }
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
