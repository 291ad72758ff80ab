//! Connections over turmoil's TCP. Member N has the address 127.0.0.N in its URLs, because members use plaintext only
//! on loopback. No real socket is opened.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use hyper_util::rt::TokioIo;
use kuorum_cache::ConnectError;
use kuorum_proto::v1::cluster_client::ClusterClient;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;
use tonic::transport::{Channel, Uri};
use turmoil::net::TcpStream;

use crate::report::{self, Check};

const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;
/// Far more than all hosts need when they start at once.
const ATTEMPTS_PER_STEP_MAX: u32 = 200;
/// The connections on a narrow link take turns with this many bytes.
const PACKET_BYTES: usize = 4096;

/// A direction between two hosts.
pub type Link = (IpAddr, IpAddr);

/// Returns a member's name, which is also that of its host.
pub fn member_name(member: usize) -> String {
    format!("member-{member}")
}

pub fn client_url(member: usize) -> String {
    format!("http://127.0.0.{member}:{CLIENT_PORT}")
}

pub fn peer_url(member: usize) -> String {
    format!("http://127.0.0.{member}:{PEER_PORT}")
}

/// Connects to a member's client URL with a front-end's transport settings.
pub async fn channel(connections: Arc<Connections>, url: String) -> Result<Channel, ConnectError> {
    let connector = tower::service_fn(move |uri: Uri| {
        let connections = connections.clone();
        async move {
            let address = uri.host().unwrap_or_default().parse().map_err(io::Error::other)?;
            connections
                .connect(address, CLIENT_PORT)
                .await
                .map(kuorum_cache::until_silent)
                .map(TokioIo::new)
        }
    });
    let connected = kuorum_cache::endpoint(&url)?.connect_with_connector(connector).await;
    connected.map_err(|source| ConnectError::Transport { url, source })
}

/// Connects to a member as `kuorum ctl` does.
pub async fn cluster_client(
    connections: &Arc<Connections>,
    member: usize,
) -> Result<ClusterClient<Channel>, ConnectError> {
    channel(connections.clone(), client_url(member)).await.map(ClusterClient::new)
}

/// The ends of all open connections.
#[derive(Default)]
pub struct Connections {
    ends: Mutex<Vec<Weak<End>>>,
    /// The current step, and the attempts to connect in it.
    attempts: Mutex<(Duration, u32)>,
    narrow_links: Arc<Mutex<BTreeMap<Link, NarrowLink>>>,
}

struct NarrowLink {
    time_per_byte: Duration,
    busy_until: Duration,
}

struct End {
    local: IpAddr,
    remote: IpAddr,
    is_reset: AtomicBool,
    reader: AtomicWaker,
}

impl Connections {
    pub async fn connect(&self, address: Ipv4Addr, port: u16) -> io::Result<Connection> {
        if self.count_attempt() > ATTEMPTS_PER_STEP_MAX {
            report::violation(Check::BusyLoop, format!("a host reconnects to {address}:{port} without a pause"));
            // Time would not advance otherwise.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        let host = member_name(address.octets()[3].into());
        self.register(TcpStream::connect((host, port)).await?)
    }

    fn count_attempt(&self) -> u32 {
        let (step, attempts) = &mut *self.attempts.lock();
        *attempts = if *step == report::now() { *attempts + 1 } else { 1 };
        *step = report::now();
        *attempts
    }

    pub fn register(&self, stream: TcpStream) -> io::Result<Connection> {
        let local = stream.local_addr()?.ip();
        let remote = stream.peer_addr()?.ip();
        let end = Arc::new(End {
            local,
            remote,
            is_reset: AtomicBool::new(false),
            reader: AtomicWaker::new(),
        });

        self.ends.lock().push(Arc::downgrade(&end));
        Ok(Connection {
            stream,
            end,
            narrow_links: self.narrow_links.clone(),
            transmission: None,
        })
    }

    /// Limits the bandwidth of these links.
    pub fn narrow(&self, links: Vec<Link>, bytes_per_second: u32) {
        let narrow = || NarrowLink {
            time_per_byte: Duration::from_secs(1) / bytes_per_second,
            busy_until: report::now(),
        };
        *self.narrow_links.lock() = links.into_iter().map(|link| (link, narrow())).collect();
    }

    pub fn widen(&self) {
        self.narrow_links.lock().clear();
    }

    /// Resets the connections between two hosts, at both ends.
    pub fn reset(&self, one: IpAddr, other: IpAddr) {
        self.ends.lock().retain(|end| {
            let Some(end) = end.upgrade() else { return false };
            if [(one, other), (other, one)].contains(&(end.local, end.remote)) {
                end.is_reset.store(true, Ordering::Relaxed);
                end.reader.wake();
            }
            true
        });
    }
}

/// A stream that can be reset and slowed down, and whose bytes are part of the digest.
pub struct Connection {
    stream: TcpStream,
    end: Arc<End>,
    narrow_links: Arc<Mutex<BTreeMap<Link, NarrowLink>>>,
    /// Ends when the link has carried what was read last.
    transmission: Option<Pin<Box<Sleep>>>,
}

impl Connection {
    fn stream(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        match self.end.is_reset.load(Ordering::Relaxed) {
            true => Err(io::ErrorKind::ConnectionReset.into()),
            false => Ok(Pin::new(&mut self.stream)),
        }
    }

    /// Slows down the reader, so that a ping waits behind all data that was sent before it, as in socket buffers.
    fn poll_packet(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>, link: Link) -> Poll<io::Result<()>> {
        if let Some(transmission) = &mut self.transmission {
            ready!(transmission.as_mut().poll(cx));
        }

        let mut bytes = [0; PACKET_BYTES];
        let mut packet = ReadBuf::new(&mut bytes[..buf.remaining().min(PACKET_BYTES)]);
        ready!(self.stream()?.poll_read(cx, &mut packet))?;
        buf.put_slice(packet.filled());
        if let Some(link) = self.narrow_links.lock().get_mut(&link) {
            link.busy_until = link.busy_until.max(report::now()) + link.time_per_byte * packet.filled().len() as u32;
            self.transmission = Some(Box::pin(tokio::time::sleep(link.busy_until - report::now())));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.end.reader.register(cx.waker());
        let link = (self.end.remote, self.end.local);
        let is_narrow = self.narrow_links.lock().contains_key(&link);
        if is_narrow {
            self.poll_packet(cx, buf, link)
        } else {
            self.stream()?.poll_read(cx, buf)
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(self.stream()?.poll_write(cx, buf))?;
        report::add_to_digest(&buf[..written]);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_shutdown(cx)
    }
}
