//! A network in memory, in which each direction of each link can be cut and restored, and latency can be added. As
//! with TCP, data sent during a cut is delivered afterwards if the connection is still open. A link can also reject
//! traffic, as a firewall does.

use std::{
    collections::HashMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use kuorum_raft::ports::Member;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream},
    sync::{mpsc, watch},
    time::Instant,
};
use tokio_stream::{Stream, StreamExt, wrappers::UnboundedReceiverStream};
use tonic::transport::{Channel, Endpoint, Uri};

pub const MEMBERS_MAX: usize = 8;

/// Every message takes some time. A paused clock would otherwise stand still while members exchange messages.
const LATENCY_MIN: Duration = Duration::from_millis(1);

/// Bytes buffered per connection before the sender blocks.
const IN_FLIGHT_BYTES: usize = 64 << 10;

/// Chunks in flight on a link with latency.
const IN_FLIGHT_CHUNKS: usize = 64;

/// Connectivity between members, by index. Initially all links are up.
pub struct Links {
    links: Vec<Arc<Link>>,
    /// The queue of accepted connections at each address.
    listeners: Mutex<HashMap<Uri, mpsc::UnboundedSender<DuplexStream>>>,
}

/// One direction between two members.
#[derive(Default)]
struct Link {
    state: watch::Sender<State>,
    delay_ms: AtomicU64,
    /// The limit of each connection, or 0.
    bytes_per_second: AtomicU64,
    bytes: AtomicU64,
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
        Self {
            links: (0..MEMBERS_MAX * MEMBERS_MAX).map(|_| Arc::default()).collect(),
            listeners: Mutex::default(),
        }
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
        self.links
            .iter()
            .for_each(|link| link.delay_ms.store(delay.as_millis() as u64, Ordering::Relaxed));
    }

    /// Limits the bandwidth of each connection, behind buffers of megabytes.
    pub fn set_bandwidth(&self, bytes_per_second: u64) {
        self.links
            .iter()
            .for_each(|link| link.bytes_per_second.store(bytes_per_second, Ordering::Relaxed));
    }

    pub fn bytes_between(&self, from: usize, to: usize) -> u64 {
        self.link(from, to).bytes.load(Ordering::Relaxed)
    }

    /// Returns the number of chunks sent between members.
    pub fn chunks(&self) -> u64 {
        self.links.iter().map(|link| link.chunks.load(Ordering::Relaxed)).sum()
    }

    pub fn chunks_between(&self, from: usize, to: usize) -> u64 {
        self.link(from, to).chunks.load(Ordering::Relaxed)
    }

    /// Returns the number of connections that [`Links::refuse`] has refused.
    pub fn refusals(&self) -> u64 {
        self.links.iter().map(|link| link.refusals.load(Ordering::Relaxed)).sum()
    }

    pub fn restore(&self, from: usize, to: usize) {
        self.link(from, to).state.send_replace(State::Up);
    }

    pub fn restore_all(&self) {
        for link in &self.links {
            link.state.send_replace(State::Up);
        }
    }

    fn link(&self, from: usize, to: usize) -> &Arc<Link> {
        &self.links[from * MEMBERS_MAX + to]
    }

    /// Accepts connections at `url`. They are refused once the result is dropped.
    pub fn listen(&self, url: &str) -> impl Stream<Item = io::Result<DuplexStream>> + use<> {
        let (listener, accepted) = mpsc::unbounded_channel();
        self.listeners.lock().insert(url.parse().expect("a URL"), listener);
        UnboundedReceiverStream::new(accepted).map(Ok)
    }

    /// A channel between two members that connects when it is used.
    pub fn channel(
        self: &Arc<Self>,
        from: usize,
        to: usize,
        member: &Member,
        tune: fn(Endpoint) -> Endpoint,
    ) -> io::Result<Channel> {
        let url = member.peer_urls.first().ok_or_else(|| io::Error::other("no address"))?;
        let endpoint = tune(Endpoint::from_shared(url.clone()).map_err(io::Error::other)?);
        let links = self.clone();
        let connect = move |url: Uri| {
            let links = links.clone();
            async move { links.connect(from, to, &url).await.map(hyper_util::rt::TokioIo::new) }
        };
        Ok(endpoint.connect_with_connector_lazy(tower::service_fn(connect)))
    }

    async fn connect(&self, from: usize, to: usize, url: &Uri) -> io::Result<DuplexStream> {
        let out = self.link(from, to);
        let back = self.link(to, from);
        if *out.state.borrow() == State::Refusing {
            out.refusals.fetch_add(1, Ordering::Relaxed);
            return Err(io::ErrorKind::ConnectionRefused.into());
        }

        out.wait_until(State::Up).await;
        back.wait_until(State::Up).await;
        tokio::time::sleep(2 * out.delay()).await;

        let (server_read, server_write) = tokio::io::split(self.dial(url)?);
        let (client, link_end) = tokio::io::duplex(IN_FLIGHT_BYTES);
        let (client_read, client_write) = tokio::io::split(link_end);
        tokio::spawn(forward(client_read, server_write, out.clone()));
        tokio::spawn(forward(server_read, client_write, back.clone()));
        Ok(client)
    }

    /// Hands one end of a new connection to the listener at `url`, and returns the other.
    fn dial(&self, url: &Uri) -> io::Result<DuplexStream> {
        let (server, link_end) = tokio::io::duplex(IN_FLIGHT_BYTES);
        let is_accepted = self
            .listeners
            .lock()
            .get(url)
            .is_some_and(|listener| listener.send(server).is_ok());
        if is_accepted {
            Ok(link_end)
        } else {
            Err(io::ErrorKind::ConnectionRefused.into())
        }
    }
}

impl Link {
    fn delay(&self) -> Duration {
        Duration::from_millis(self.delay_ms.load(Ordering::Relaxed)).max(LATENCY_MIN)
    }

    async fn wait_until(&self, expected: State) {
        self.state
            .subscribe()
            .wait_for(|state| *state == expected)
            .await
            .expect("the link owns the sender");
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
            link.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
            if sent
                .send((Instant::now() + link.delay(), buffer[..bytes].to_vec()))
                .await
                .is_err()
            {
                return;
            }
        }
    };

    let arrive = async move {
        while let Some((arrival, bytes)) = arriving.recv().await {
            tokio::time::sleep_until(arrival).await;
            if let Some(ms) = (1000 * bytes.len() as u64).checked_div(link.bytes_per_second.load(Ordering::Relaxed)) {
                tokio::time::sleep(Duration::from_millis(ms)).await;
            }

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
