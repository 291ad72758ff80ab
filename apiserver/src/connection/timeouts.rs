//! Separate idle and header read timeouts for HTTP/1.1 connections.
//!
//! hyper has a single timeout from the end of a response to the end of the next request's headers. Clients pool
//! connections and expect them to last Go's 90 s; a request sent while the server is closing the connection fails.
//! hyper therefore gets a timer that switches to the shorter timeout when the first byte of a request arrives.

use std::io::{IoSlice, Result};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The connection timeouts.
#[derive(Clone, Copy)]
pub struct Timeouts {
    /// Time allowed for sending the headers, from the start of a request or of the connection.
    pub headers: Duration,
    /// How long a connection may be idle after a response.
    pub idle: Duration,
}

/// The same values as in kube-apiserver.
pub const TIMEOUTS: Timeouts = Timeouts {
    headers: Duration::from_secs(32),
    idle: Duration::from_secs(90),
};

impl Timeouts {
    /// Returns a stream that records reads, and the timer that reacts to them.
    pub fn wrap<S>(self, stream: S) -> (ReadTracker<S>, HeaderTimer) {
        let has_read = Arc::new(AtomicBool::new(false));
        let tracker = ReadTracker { stream, has_read: has_read.clone() };
        let timer = HeaderTimer {
            timeouts: self,
            has_read,
            has_responded: AtomicBool::new(false),
        };
        (tracker, timer)
    }
}

/// hyper uses this timer only when it starts waiting for a request.
pub struct HeaderTimer {
    timeouts: Timeouts,
    has_read: Arc<AtomicBool>,
    /// The idle timeout does not apply before the first request.
    has_responded: AtomicBool,
}

impl Timer for HeaderTimer {
    fn sleep(&self, _: Duration) -> Pin<Box<dyn Sleep>> {
        let is_idle = self.has_responded.swap(true, Ordering::Relaxed);
        self.has_read.store(false, Ordering::Relaxed);
        let timer = tokio::time::sleep(if is_idle { self.timeouts.idle } else { self.timeouts.headers });
        Box::pin(HeaderSleep {
            headers: self.timeouts.headers,
            has_read: self.has_read.clone(),
            is_idle,
            timer: Box::pin(timer),
        })
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        self.sleep(deadline.saturating_duration_since(Instant::now()))
    }
}

struct HeaderSleep {
    headers: Duration,
    has_read: Arc<AtomicBool>,
    is_idle: bool,
    timer: Pin<Box<tokio::time::Sleep>>,
}

impl Sleep for HeaderSleep {}

impl Future for HeaderSleep {
    type Output = ();

    /// hyper polls this after each read.
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.is_idle && self.has_read.load(Ordering::Relaxed) {
            self.is_idle = false;
            let deadline = tokio::time::Instant::now() + self.headers;
            self.timer.as_mut().reset(deadline);
        }
        self.timer.as_mut().poll(cx)
    }
}

/// A stream that sets a flag whenever it reads data.
pub struct ReadTracker<S> {
    stream: S,
    has_read: Arc<AtomicBool>,
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadTracker<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<Result<()>> {
        let before = buf.filled().len();
        let result = Pin::new(&mut self.stream).poll_read(cx, buf);
        if buf.filled().len() > before {
            self.has_read.store(true, Ordering::Relaxed);
        }
        result
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadTracker<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::Empty;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;

    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n";

    const SHORT: Duration = Duration::from_millis(50);
    const LONG: Duration = Duration::from_secs(600);

    fn connect(timeouts: Timeouts) -> DuplexStream {
        let (client, server) = tokio::io::duplex(4096);
        let (server, timer) = timeouts.wrap(server);
        let service = service_fn(async |_: http::Request<hyper::body::Incoming>| {
            Ok::<_, std::convert::Infallible>(http::Response::new(Empty::<bytes::Bytes>::new()))
        });
        let mut builder = hyper::server::conn::http1::Builder::new();
        builder.timer(timer).header_read_timeout(timeouts.headers);
        tokio::spawn(builder.serve_connection(TokioIo::new(server), service));
        client
    }

    async fn connect_and_request(timeouts: Timeouts) -> DuplexStream {
        let mut client = connect(timeouts);
        client.write_all(REQUEST).await.unwrap();
        assert!(client.read(&mut [0; 1024]).await.unwrap() > 0, "no response");
        client
    }

    /// Returns how long the server keeps the connection open.
    async fn time_until_close(mut client: DuplexStream) -> Duration {
        let started = Instant::now();
        assert_eq!(client.read(&mut [0; 64]).await.unwrap(), 0, "expected EOF");
        started.elapsed()
    }

    #[tokio::test]
    async fn idle_timeout_is_longer_than_header_timeout() {
        let idle = connect_and_request(Timeouts { headers: SHORT, idle: SHORT * 10 }).await;
        assert!(time_until_close(idle).await >= SHORT * 10 - Duration::from_millis(1));
        // This would take ten minutes under the idle timeout.
        let mut mid_request = connect_and_request(Timeouts { headers: SHORT, idle: LONG }).await;
        mid_request.write_all(&REQUEST[..10]).await.unwrap();
        assert!(time_until_close(mid_request).await < LONG / 2);
    }

    #[tokio::test]
    async fn header_timeout_applies_to_a_new_connection() {
        assert!(time_until_close(connect(Timeouts { headers: SHORT, idle: LONG })).await < LONG / 2);
    }
}
