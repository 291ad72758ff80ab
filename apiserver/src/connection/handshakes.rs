//! Limits the CPU time of TLS handshakes.
//!
//! The key exchange and the signature run on at most one thread per core, so busy workers keep half of the CPU time. A
//! handshake joins their queue with a complete ClientHello, and does no I/O on such a thread, so a slow client delays
//! nobody.

use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::net::IpAddr;
use std::sync::Arc;

use futures_util::FutureExt;
use kuorum_apiserver_access::tls::TlsAcceptors;
use kuorum_apiserver_overload::fair_queue::{FairQueue, Limits, Urgency};
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{Accept, LazyConfigAcceptor, StartHandshake};

use super::HANDSHAKE_TIMEOUT;
use super::unauthenticated::UNAUTHENTICATED;

/// Unlike the turns of requests and connections, these do not get fewer while the CPU is short. An administrator's
/// handshake waits behind those of all nodes, so that queue must be the first to empty.
const TURNS_PER_CORE: usize = 8;

/// What tells clients apart before their handshake. Behind a load balancer without the PROXY protocol, all have one
/// address. Its health checks differ in offering no ALPN, and an administrator can choose another name.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Class {
    address: IpAddr,
    /// The requested name, if a serving certificate has it.
    server_name: Option<String>,
    offers_alpn: bool,
}

/// The handshakes of one front-end.
pub struct Handshakes {
    tls: TlsAcceptors,
    /// Lets a few of each class pass, so that the classes of an address take turns in the next queue.
    by_class: FairQueue<Class>,
    /// Admits more than there are threads, because each has to pass through a worker's run queue first.
    by_address: FairQueue<IpAddr>,
    threads: Semaphore,
}

impl Handshakes {
    pub fn new(tls: TlsAcceptors) -> Arc<Self> {
        let cores = kuorum_platform::cores::count();
        let turns = TURNS_PER_CORE * cores;
        let by_class = FairQueue::new(Limits { total: usize::MAX, per_owner: turns });
        let by_address = FairQueue::new(Limits { total: turns, per_owner: turns });
        Arc::new(Handshakes { tls, by_class, by_address, threads: Semaphore::new(cores) })
    }

    pub async fn accept(self: &Arc<Self>, socket: TcpStream, client: IpAddr) -> io::Result<TlsStream<TcpStream>> {
        let start = LazyConfigAcceptor::new(Default::default(), socket).await?;
        // The other half of the timeout is for completing the handshake.
        let accept = tokio::time::timeout(HANDSHAKE_TIMEOUT / 2, self.sign(start, client))
            .await
            .ok()
            .flatten();
        let result = if accept.is_some() { "served" } else { "dropped" };
        metrics::counter!("kuorum_tls_handshakes_total", "result" => result).increment(1);
        accept
            .ok_or_else(|| io::Error::other("the handshake was dropped from the queue"))?
            .await
    }

    /// Waits for a turn, and then does the expensive part. Returns `None` if the queue is full or the client has left.
    async fn sign(self: &Arc<Self>, start: StartHandshake<TcpStream>, client: IpAddr) -> Option<Accept<TcpStream>> {
        let mut class_turn = self.by_class.enqueue(&self.class(client, &start), 1, Urgency::Normal)?;
        if class_turn.granted().now_or_never().is_none() {
            // Waiting handshakes must not displace the connections that have completed theirs.
            if self.by_class.waiting() + self.by_address.waiting() > UNAUTHENTICATED.capacity() / 4 * 3 {
                return None;
            }
            class_turn.granted().await;
        }

        let mut turn = self.by_address.enqueue(&client, 1, Urgency::Normal)?;
        turn.granted().await;
        let this = self.clone();
        let signing = tokio::task::spawn_blocking(move || {
            let _turns = (class_turn, turn);
            let _thread = Handle::current().block_on(this.threads.acquire());
            (!is_closed(&start.io)).then(|| this.tls.acceptor().accept(start))
        });
        signing.await.ok().flatten()
    }

    /// All invented names count as one.
    fn class(&self, address: IpAddr, start: &StartHandshake<TcpStream>) -> Class {
        let hello = start.client_hello();
        let name = hello.server_name().filter(|name| self.tls.serves_name(name));
        Class {
            address,
            server_name: name.map(str::to_owned),
            offers_alpn: hello.alpn().is_some(),
        }
    }
}

/// Whether the client has given up.
fn is_closed(socket: &TcpStream) -> bool {
    match SockRef::from(socket).peek(&mut [MaybeUninit::uninit()]) {
        Ok(bytes) => bytes == 0,
        Err(error) => error.kind() != ErrorKind::WouldBlock,
    }
}
