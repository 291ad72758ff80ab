//! A simulated network in which each direction of each link can be cut and restored, and latency can be added. As with
//! TCP, data sent during a cut is delivered afterwards if the connection is still open. A link can also reject traffic, as
//! a firewall does.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use kuorum_raft::{network, ports::Member};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream},
    net::TcpStream,
    sync::{mpsc, watch},
    time::Instant,
};
use tonic::transport::{Channel, Endpoint, Uri};

use crate::harness::MEMBERS_MAX;

/// Bytes buffered per connection before the sender blocks.
const IN_FLIGHT_BYTES: usize = 64 << 10;

/// Chunks in flight on a link with latency.
const IN_FLIGHT_CHUNKS: usize = 64;

/// Connectivity between members, by index. Initially all links are up.
pub struct Links(Vec<Arc<Link>>);

/// One direction between two members.
#[derive(Default)]
struct Link {
    state: watch::Sender<State>,
    delay_ms: AtomicU64,
    chunks: AtomicU64,
    refusals: AtomicU64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Up,
    Cut,
    Refusing,
}

impl Default for Links {
    fn default() -> Self {
        Self((0..MEMBERS_MAX * MEMBERS_MAX).map(|_| Arc::default()).collect())
    }
}

impl Links {
    /// Blocks traffic from `from` to `to`.
    pub fn cut(&self, from: usize, to: usize) {
        self.link(from, to).state.send_replace(State::Cut);
    }

    /// Closes the connections between two members and refuses new ones.
    pub fn refuse(&self, one: usize, other: usize) {
        self.link(one, other).state.send_replace(State::Refusing);
        self.link(other, one).state.send_replace(State::Refusing);
    }

    /// Sets the one-way latency of all links.
    pub fn set_latency(&self, delay: Duration) {
        self.0.iter().for_each(|link| link.delay_ms.store(delay.as_millis() as u64, Ordering::Relaxed));
    }

    /// Returns the number of chunks sent between members.
    pub fn chunks(&self) -> u64 {
        self.0.iter().map(|link| link.chunks.load(Ordering::Relaxed)).sum()
    }

    pub fn chunks_between(&self, from: usize, to: usize) -> u64 {
        self.link(from, to).chunks.load(Ordering::Relaxed)
    }

    /// Returns the number of connections that [`Links::refuse`] has refused.
    pub fn refusals(&self) -> u64 {
        self.0.iter().map(|link| link.refusals.load(Ordering::Relaxed)).sum()
    }

    pub fn restore(&self, from: usize, to: usize) {
        self.link(from, to).state.send_replace(State::Up);
    }

    pub fn restore_all(&self) {
        for link in &self.0 {
            link.state.send_replace(State::Up);
        }
    }

    fn link(&self, from: usize, to: usize) -> &Arc<Link> {
        &self.0[from * MEMBERS_MAX + to]
    }

    /// A channel between two members that connects when it is used.
    pub fn channel(&self, from: usize, to: usize, member: &Member) -> io::Result<Channel> {
        let url = member.peer_urls.first().ok_or_else(|| io::Error::other("no address"))?;
        let endpoint = network::tune(Endpoint::from_shared(url.clone()).map_err(io::Error::other)?);
        let (out, back) = (self.link(from, to).clone(), self.link(to, from).clone());
        let connect = move |url: Uri| {
            let connecting = connect(url, out.clone(), back.clone());
            async { connecting.await.map(hyper_util::rt::TokioIo::new) }
        };
        Ok(endpoint.connect_with_connector_lazy(tower::service_fn(connect)))
    }
}

async fn connect(url: Uri, out: Arc<Link>, back: Arc<Link>) -> io::Result<DuplexStream> {
    if *out.state.borrow() == State::Refusing {
        out.refusals.fetch_add(1, Ordering::Relaxed);
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    out.wait_until(State::Up).await;
    back.wait_until(State::Up).await;
    tokio::time::sleep(2 * out.delay()).await;
    let address = url.authority().ok_or_else(|| io::Error::other("no address"))?;
    let stream = TcpStream::connect(address.as_str()).await?;
    stream.set_nodelay(true)?;
    let (near, far) = tokio::io::duplex(IN_FLIGHT_BYTES);
    let (stream_read, stream_write) = stream.into_split();
    let (far_read, far_write) = tokio::io::split(far);
    tokio::spawn(forward(far_read, stream_write, out));
    tokio::spawn(forward(stream_read, far_write, back));
    Ok(near)
}

impl Link {
    fn delay(&self) -> Duration {
        Duration::from_millis(self.delay_ms.load(Ordering::Relaxed))
    }

    async fn wait_until(&self, expected: State) {
        self.state.subscribe().wait_for(|state| *state == expected).await.expect("the link owns the sender");
    }
}

/// Forwards bytes and EOF in one direction.
async fn forward(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, link: Arc<Link>) {
    let link = &*link;
    let (sent, mut arriving) = mpsc::channel(IN_FLIGHT_CHUNKS);
    let send = async move {
        let mut buffer = vec![0; IN_FLIGHT_BYTES];
        while let Ok(bytes @ 1..) = from.read(&mut buffer).await {
            link.chunks.fetch_add(1, Ordering::Relaxed);
            if sent.send((Instant::now() + link.delay(), buffer[..bytes].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let arrive = async move {
        while let Some((arrival, bytes)) = arriving.recv().await {
            tokio::time::sleep_until(arrival).await;
            link.wait_until(State::Up).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
        link.wait_until(State::Up).await;
        let _ = to.shutdown().await;
    };
    tokio::select! {
        () = link.wait_until(State::Refusing) => {}
        _ = futures_util::future::join(send, arrive) => {}
    }
}
