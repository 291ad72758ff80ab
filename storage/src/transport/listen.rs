//! Listeners and connections, over TCP with TLS or an in-process pipe. A slow handshake does not block other
//! connections.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use kuorum_proto::Prefix;
use tokio::io::{AsyncRead, AsyncWrite, BufReader, DuplexStream, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::Connected;

use super::coalesce::Coalesced;
use super::platform::{Listener, Platform, Stream};
use crate::config::{Address, Config, Serves};
use crate::error::{Error, Result};
use crate::timing::Throttle;
use crate::tls::{Certificates, Identity, Tls};

/// Maximum concurrent handshakes per listener. The oldest is dropped first, so that idle connections cannot lock
/// clients out.
pub(crate) const HANDSHAKES_MAX: usize = 256;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum interval between log lines about rejected handshakes, which anyone can cause.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(5);
/// Accepted connections that the server has not picked up.
const ACCEPTED_MAX: usize = 64;
/// Delay after a failed accept (out of file descriptors, for example), so that the loop does not spin.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// A server's end of a connection, with the identity that it was accepted for.
pub struct Connection {
    io: Box<dyn Stream>,
    identity: Identity,
    /// The connection's place among those of its tenant.
    _slot: Option<OwnedSemaphorePermit>,
}

impl Connection {
    /// A connection from the same process.
    pub fn pipe(io: DuplexStream) -> Self {
        Self::new(io, Identity::local())
    }

    fn new(io: impl Stream + 'static, identity: Identity) -> Self {
        Self { io: Box::new(io), identity, _slot: None }
    }

    /// Returns the prefix to which the client's certificate is confined.
    pub fn prefix(&self) -> Option<&Prefix> {
        self.identity.prefix.as_ref()
    }

    /// Keeps `slot` until the connection is closed.
    pub fn holding(self, slot: OwnedSemaphorePermit) -> Self {
        Self { _slot: Some(slot), ..self }
    }
}

impl Connected for Connection {
    type ConnectInfo = Identity;

    fn connect_info(&self) -> Identity {
        self.identity.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_read(cx, buf)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().io).poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}

/// A listening socket.
pub(crate) struct Socket {
    pub listener: Arc<dyn Listener>,
    pub serves: Serves,
    /// Without TLS every client has [`Role::Local`](crate::tls::Role::Local), so the socket must be on loopback.
    pub secure: bool,
}

impl Socket {
    /// Binds a member's sockets. This precedes opening the data directory, so that a port conflict fails early.
    pub async fn bind_all(platform: &dyn Platform, config: &Config) -> Result<Vec<Self>> {
        let mut sockets = Vec::new();
        let listeners = config.listeners()?;
        for &(serves, ref address @ Address { secure, ref host, port }) in &listeners {
            if !secure && serves == Serves::Clients && config.cert_file.is_some() {
                tracing::warn!("every local user has full access on the plaintext client port {address}");
            }

            let failed = |source| Error::Listen { address: address.to_string(), flag: serves.flag(), source };
            sockets.push(Self {
                listener: platform.listen(host, port).await.map_err(failed)?,
                serves,
                secure,
            });
        }

        for (serves, Address { secure, port, .. }) in listeners {
            if !secure && config.ipv6_loopback_ports.contains(&port) {
                match platform.listen("::1", port).await {
                    Ok(listener) => sockets.push(Self { listener, serves, secure }),
                    Err(error) => tracing::info!(port, %error, "plaintext port is not served on ::1"),
                }
            }
        }
        Ok(sockets)
    }

    /// Accepts connections until the returned stream is dropped.
    pub fn accept(&self, certificates: &Certificates) -> ReceiverStream<io::Result<Connection>> {
        let tls = if self.serves == Serves::Peers {
            &certificates.peer
        } else {
            &certificates.client
        };
        let tls = self.secure.then(|| tls.clone().expect("a secure listener has certificates"));
        let (sender, receiver) = mpsc::channel(ACCEPTED_MAX);
        kuorum_raft::threads::spawn(accept_loop(self.listener.clone(), tls, sender));
        ReceiverStream::new(receiver)
    }
}

async fn accept_loop(listener: Arc<dyn Listener>, tls: Option<Arc<Tls>>, sender: mpsc::Sender<io::Result<Connection>>) {
    let mut handshakes: VecDeque<JoinHandle<()>> = VecDeque::new();
    let rejections = Arc::new(Throttle::new(REJECTION_LOG_INTERVAL));
    loop {
        let accepted = tokio::select! {
            () = sender.closed() => return,
            accepted = listener.accept() => accepted,
        };
        let (stream, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "listener failed to accept a connection; retrying");
                tokio::time::sleep(ACCEPT_RETRY).await;
                continue;
            }
        };

        let tls = tls.clone();
        let sender = sender.clone();
        let rejections = rejections.clone();
        handshakes.retain(|handshake| !handshake.is_finished());
        if handshakes.len() >= HANDSHAKES_MAX
            && let Some(oldest) = handshakes.pop_front()
        {
            oldest.abort();
        }

        handshakes.push_back(tokio::spawn(async move {
            match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake_connection(stream, tls)).await {
                Ok(Ok(connection)) => drop(sender.send(Ok(connection)).await),
                Ok(Err(error)) => log_failed_handshake(from, &error, &rejections),
                Err(_) => tracing::debug!("connection rejected: TLS handshake timed out"),
            }
        }));
    }
}

/// Logs TLS errors as warnings. A connection that merely closes, such as a TCP probe, is not worth one.
fn log_failed_handshake(from: SocketAddr, error: &io::Error, rejections: &Throttle) {
    let is_tls_error = error.kind() == io::ErrorKind::InvalidData;
    if is_tls_error && let Some(suppressed) = rejections.admit() {
        tracing::warn!(%from, %error, suppressed, "TLS handshake failed");
    } else {
        tracing::debug!(%from, %error, "TLS handshake failed");
    }
}

async fn handshake_connection(stream: Box<dyn Stream>, tls: Option<Arc<Tls>>) -> io::Result<Connection> {
    let Some(tls) = tls else {
        return Ok(Connection::new(Coalesced::new(stream), Identity::local()));
    };
    let stream = BufReader::with_capacity(kuorum_proto::TRANSFER_BYTES as usize, stream);
    let (stream, client) = tls.accept(stream).await?;
    Ok(Connection::new(Coalesced::new(tls.until_revoked(stream, &client)), client.identity))
}
