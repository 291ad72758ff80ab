//! Ends a connection when the other side's certificate is revoked. The store's connections last for months.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, MaybeDone, maybe_done};
use kuorum_certificates::{RevocationList, VerifiedPath};
use kuorum_platform::reloading::Reloading;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A stream whose reads fail after the revocation. HTTP/2 always reads, so an idle connection ends too.
pub struct Revocable<S> {
    stream: S,
    revoked: MaybeDone<BoxFuture<'static, ()>>,
}

impl<S> Revocable<S> {
    /// `path` is that of the other side's certificate, and `name` stands for it in the log.
    pub fn new(stream: S, list: Reloading<RevocationList>, path: VerifiedPath, name: String) -> Self {
        let revoked = async move {
            list.wait_for(|list| path.is_revoked_by(list)).await;
            tracing::warn!(name, "certificate is revoked; closing its connection");
        };
        Self { stream, revoked: maybe_done(revoked.boxed()) }
    }

    pub fn get_ref(&self) -> &S {
        &self.stream
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Revocable<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.revoked.poll_unpin(cx).is_ready() {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the certificate is revoked")));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Revocable<S> {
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
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
