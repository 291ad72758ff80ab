//! Closes a connection whose other end has fallen silent.
//!
//! hyper's own ping timeout ends only with the ping's acknowledgement, which on a slow link waits behind all the data
//! in the socket buffers. So hyper only sends the pings, and any sign of life counts as their answer.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// The ping timeout for hyper, which has no setting for none.
pub const NO_PING_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// A stream that fails if for `ping_interval`, and then for `timeout`, no byte arrives and no blocked write proceeds.
pub struct SilenceTimeout<S> {
    stream: S,
    ping_interval: Duration,
    timeout: Duration,
    heard_at: Instant,
    /// Whether a ping is due. The timeout begins when that is noticed, so a pause of this process is not the other
    /// end's fault.
    is_pinged: bool,
    is_write_blocked: bool,
    timer: Pin<Box<Sleep>>,
}

impl<S> SilenceTimeout<S> {
    pub fn new(stream: S, ping_interval: Duration, timeout: Duration) -> Self {
        let heard_at = Instant::now();
        let timer = Box::pin(sleep(ping_interval));
        Self {
            stream,
            ping_interval,
            timeout,
            heard_at,
            is_pinged: false,
            is_write_blocked: false,
            timer,
        }
    }

    fn record_heard(&mut self) {
        self.heard_at = Instant::now();
        if std::mem::take(&mut self.is_pinged) {
            self.timer.as_mut().reset(self.heard_at + self.ping_interval);
        }
    }

    fn poll_timeout<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        loop {
            ready!(self.timer.as_mut().poll(cx));
            if self.is_pinged {
                let message = format!("no response for {:?}", self.ping_interval + self.timeout);
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, message)));
            }

            let now = Instant::now();
            let ping_at = self.heard_at + self.ping_interval;
            self.is_pinged = ping_at <= now;
            self.timer
                .as_mut()
                .reset(if self.is_pinged { now + self.timeout } else { ping_at });
        }
    }

    /// A full buffer gets room only if the other end takes data.
    fn observe_write(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        let was_blocked = std::mem::replace(&mut self.is_write_blocked, written.is_pending());
        if written.is_pending() {
            return self.poll_timeout(cx);
        }

        if was_blocked {
            self.record_heard();
        }
        written
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for SilenceTimeout<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        if read.is_pending() {
            return self.poll_timeout(cx);
        }
        self.record_heard();
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for SilenceTimeout<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.observe_write(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.observe_write(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn connect() -> (SilenceTimeout<DuplexStream>, DuplexStream) {
        let (near, far) = tokio::io::duplex(1);
        (SilenceTimeout::new(near, 2 * SECOND, 3 * SECOND), far)
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_sender_is_dropped_only_after_its_last_byte() {
        let (mut stream, mut remote) = connect();
        let start = Instant::now();
        let mut received = Vec::new();
        let (read, ()) = tokio::join!(stream.read_to_end(&mut received), async {
            for _ in 0..10 {
                sleep(4 * SECOND).await;
                remote.write_u8(0).await.unwrap();
            }
        });
        assert_eq!((read.unwrap_err().kind(), start.elapsed()), (io::ErrorKind::TimedOut, 45 * SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_is_dropped_only_when_it_stops() {
        let (mut stream, mut remote) = connect();
        let start = Instant::now();
        let (written, ()) = tokio::join!(stream.write_all(&[0; 100]), async {
            for _ in 0..10 {
                sleep(4 * SECOND).await;
                remote.read_u8().await.unwrap();
            }
        });
        assert_eq!((written.unwrap_err().kind(), start.elapsed()), (io::ErrorKind::TimedOut, 45 * SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn the_other_end_has_the_whole_timeout_after_a_pause_of_this_process() {
        let (mut stream, _remote) = connect();
        sleep(60 * SECOND).await;
        let resumed = Instant::now();
        assert_eq!(stream.read_u8().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(resumed.elapsed(), 3 * SECOND);
    }
}
