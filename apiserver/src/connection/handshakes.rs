//! Limits the CPU time of TLS handshakes.
//!
//! The key exchange and the signature run on at most one thread per core, so busy workers keep half of the CPU time. A
//! handshake joins their queue with a complete ClientHello, and does no I/O on such a thread, so a slow client delays
//! nobody.

mod queue;

use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kuorum_apiserver_core::overload::cpu::{CpuQueues, DELAY_MAX};
use kuorum_apiserver_core::tls::TlsAcceptors;
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{Accept, LazyConfigAcceptor, StartHandshake};

use super::unauthenticated::UNAUTHENTICATED;
use queue::{Origin, Queue, Ticket};

/// Half of client-go's timeout, which leaves time to complete a handshake that is served.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The pause after each handshake while the CPU is short. A new connection brings the workers a certificate to verify,
/// and a kubelet's watches.
const PAUSE: Duration = Duration::from_millis(8);

/// The handshakes of one front-end.
pub struct Handshakes {
    tls: TlsAcceptors,
    cpu: Arc<CpuQueues>,
    hasher: RandomState,
    state: Mutex<State>,
}

struct State {
    queue: Queue<Box<Job>>,
    /// How many more threads may serve the queue.
    spare_threads: usize,
}

struct Job {
    start: StartHandshake<TcpStream>,
    done: oneshot::Sender<Accept<TcpStream>>,
}

/// Removes a job from the queue when it is dropped, which closes the job's socket.
struct Queued<'a>(&'a Handshakes, Ticket);

impl Handshakes {
    pub fn new(tls: TlsAcceptors, cpu: Arc<CpuQueues>) -> Arc<Self> {
        let cores = kuorum_platform::cores::count();
        // Waiting handshakes must not evict the connections that have completed theirs.
        let queue = Queue::new(UNAUTHENTICATED.capacity() / 4 * 3);
        let state = Mutex::new(State { queue, spare_threads: cores });
        Arc::new(Handshakes { tls, cpu, hasher: RandomState::new(), state })
    }

    pub async fn accept(self: &Arc<Self>, socket: TcpStream, client: IpAddr) -> io::Result<TlsStream<TcpStream>> {
        let start = LazyConfigAcceptor::new(Default::default(), socket).await?;
        let (done, accept) = oneshot::channel();
        let _queued = self.enqueue(self.origin(client, &start), Box::new(Job { start, done }));
        let Ok(Ok(accept)) = tokio::time::timeout(WAIT_MAX, accept).await else {
            metrics::counter!("kuorum_tls_handshakes_total", "result" => "dropped").increment(1);
            return Err(io::Error::other("the handshake was dropped from the queue"));
        };
        metrics::counter!("kuorum_tls_handshakes_total", "result" => "served").increment(1);
        accept.await
    }

    /// Behind a load balancer, all clients have one address. Its health checks differ in offering no ALPN, and an
    /// administrator can choose another of the server's names. All invented names count as one.
    fn origin(&self, address: IpAddr, start: &StartHandshake<TcpStream>) -> Origin {
        let hello = start.client_hello();
        let name = hello.server_name().filter(|name| self.tls.serves_name(name));
        Origin { address, class: self.hasher.hash_one((name, hello.alpn().is_some())) }
    }

    fn enqueue(self: &Arc<Self>, origin: Origin, job: Box<Job>) -> Queued<'_> {
        let mut state = self.state.lock();
        let ticket = state.queue.push(origin, job, Instant::now());
        if state.spare_threads > 0 {
            state.spare_threads -= 1;
            drop(state);
            let this = self.clone();
            tokio::task::spawn_blocking(move || this.serve_queue());
        }
        Queued(self, ticket)
    }

    fn serve_queue(&self) {
        while let Some(job) = self.next_job() {
            if !is_closed(&job.start.io) {
                // A panic must cost one connection, and not the thread that all of them need.
                let _ = catch_unwind(AssertUnwindSafe(|| drop(job.done.send(self.tls.acceptor().accept(job.start)))));
                if self.cpu.delay() > DELAY_MAX {
                    std::thread::sleep(PAUSE);
                }
            }
        }
    }

    /// Returns the next job, or releases the calling thread.
    fn next_job(&self) -> Option<Box<Job>> {
        let mut state = self.state.lock();
        let job = state.queue.pop(Instant::now());
        state.spare_threads += usize::from(job.is_none());
        job
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        let _closed_outside_the_lock = self.0.state.lock().queue.remove(self.1);
    }
}

/// Whether the client has given up.
fn is_closed(socket: &TcpStream) -> bool {
    match SockRef::from(socket).peek(&mut [MaybeUninit::uninit()]) {
        Ok(bytes) => bytes == 0,
        Err(error) => error.kind() != ErrorKind::WouldBlock,
    }
}
