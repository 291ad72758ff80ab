//! An open connection, of whatever kind, as hyper's client uses it.

use std::io::{ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use kuorum_proto::channel::Io;

/// An open connection.
pub struct Stream {
    io: Box<dyn Io>,
    /// Whether the peer is a forwarding HTTP proxy, so that requests must use absolute URLs.
    is_proxied: bool,
    is_http2: bool,
}

impl Stream {
    pub fn new(io: impl Io + 'static) -> Self {
        Stream { io: Box::new(io), is_proxied: false, is_http2: false }
    }

    /// Wraps a connection to a forwarding HTTP proxy.
    pub fn proxied(io: impl Io + 'static) -> Self {
        Stream { is_proxied: true, ..Stream::new(io) }
    }

    /// Wraps a connection after its TLS handshake.
    pub fn established(io: impl Io + Connection + 'static) -> Self {
        let connected = io.connected();
        Stream {
            is_http2: connected.is_negotiated_h2(),
            is_proxied: connected.is_proxied(),
            ..Stream::new(io)
        }
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        let connected = Connected::new().proxy(self.is_proxied);
        if self.is_http2 { connected.negotiated_h2() } else { connected }
    }
}

impl Read for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: ReadBufCursor<'_>) -> Poll<std::io::Result<()>> {
        // Many servers close a connection without TLS's `close_notify`, which Go takes as the end of the stream. HTTP
        // still detects a truncated body that has a length or chunks.
        match Pin::new(&mut self.io).poll_read(cx, buf) {
            Poll::Ready(Err(error)) if error.kind() == ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            other => other,
        }
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
