//! A proxy between front-ends and a real member that violates the store protocol in one specific way.

use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Result;
use futures_util::{Stream, StreamExt};
use kuorum_proto::v1;
use kuorum_proto::v1::op;
use kuorum_proto::v1::session_request::Request as SessionCall;
use kuorum_proto::v1::session_response::Response as SessionReply;
use kuorum_proto::v1::store_client::StoreClient;
use kuorum_proto::v1::store_server::{Store, StoreServer};
use kuorum_proto::v1::txn_result::Outcome;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity, Server, ServerTlsConfig};
use tonic::{Request, Response, Status, Streaming};

/// How the proxy violates the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tampering {
    /// No violation. This control case would expose bugs in the proxy itself.
    None,
    /// Fences are acknowledged without a quorum check, by a member that lags.
    StaleRead,
    /// The first event after a reconnect is dropped.
    LostEvent,
    /// All events of the keys with this prefix are dropped.
    Hidden(&'static str),
    /// The history that a restarted front-end requests lacks its last event.
    LostHistory,
    /// Fences report a revision slightly ahead of the delivered events.
    FenceAhead,
    /// Transactions are applied without their compares.
    NoCompare,
    /// Some writes are acknowledged and then dropped.
    DroppedWrite,
    /// Reads at a past revision return the current state.
    IgnoreRevision,
    /// Keys with a TTL expire early.
    EarlyExpiry,
    /// A write that is resent after a lost response is not deduplicated.
    DuplicateWrite,
    /// Sessions stop delivering events, and still acknowledge fences.
    SilentSession,
    /// Writes never reach the member.
    SwallowedWrites,
}

/// The simulated lag of a member that serves stale reads.
const LAG: Duration = Duration::from_millis(50);
/// Sessions and write streams are cut after this time, as if the member had restarted.
const RECONNECT: Duration = Duration::from_millis(1500);
/// One write in this many is dropped.
const DROP_INTERVAL: u64 = 100;
/// A write stream is cut in place of the response to this commit. A timer would often find no write in flight.
const LOST_COMMIT: u64 = 20;
const MESSAGE_BYTES_MAX: usize = 64 << 20;
const QUEUE: usize = 1024;
/// The key prefix of the workload's registers. Other keys are left alone so that controllers keep working.
const REGISTERS: &[u8] = b"/registry/core/configmaps/torture/";

/// A running proxy.
pub struct FaultyProxy {
    /// The URL that front-ends connect to.
    pub url: String,
    armed: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Drop for FaultyProxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl FaultyProxy {
    /// Starts tampering with the traffic.
    pub fn arm(&self) {
        self.armed.send_replace(true);
    }

    /// Starts a proxy at `address` that impersonates `member`, using its certificate.
    ///
    /// # Errors
    /// If a certificate or the address is unusable.
    pub async fn start(
        tampering: Tampering,
        address: &str,
        member: &str,
        target: &str,
        store_pki: &Path,
    ) -> Result<Self> {
        let read = |file: String| std::fs::read(store_pki.join(file));
        let identity = Identity::from_pem(read(format!("{member}.crt"))?, read(format!("{member}.key"))?);
        let front_end = Identity::from_pem(read("front-end.crt".to_owned())?, read("front-end.key".to_owned())?);
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(read("ca.crt".to_owned())?))
            .identity(front_end);
        let member = Endpoint::from_shared(target.to_owned())?.tls_config(tls)?.connect_lazy();
        let listener = TcpListener::bind((address, 0)).await?;
        let local_address: SocketAddr = listener.local_addr()?;

        let (armed, arming) = watch::channel(false);
        let revision = Arc::default();
        let clients = Arc::default();
        let service = StoreServer::new(ProxyService {
            mode: ArmedTampering { tampering, armed: arming },
            member,
            revision,
            clients,
        })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);

        let server = Server::builder()
            .tls_config(ServerTlsConfig::new().identity(identity))?
            .add_service(service);
        let serve = server.serve_with_incoming(TcpListenerStream::new(listener));
        let task = tokio::spawn(async move {
            if let Err(error) = serve.await {
                println!("the faulty proxy stopped: {error}");
            }
        });
        Ok(Self { url: format!("https://{local_address}"), armed, task })
    }
}

/// A tampering mode that takes effect once it is armed.
#[derive(Clone)]
struct ArmedTampering {
    tampering: Tampering,
    armed: watch::Receiver<bool>,
}

impl ArmedTampering {
    fn current(&self) -> Tampering {
        if *self.armed.borrow() { self.tampering } else { Tampering::None }
    }

    /// Resolves when the connection should be cut, which one mode requires.
    async fn disconnect(mut self) {
        let armed = self.armed.wait_for(|armed| *armed).await.is_ok();
        if armed && self.tampering == Tampering::LostEvent {
            tokio::time::sleep(RECONNECT).await;
        } else {
            std::future::pending::<()>().await;
        }
    }
}

struct ProxyService {
    mode: ArmedTampering,
    member: Channel,
    /// The revision of the last event, fence or commit that passed through.
    revision: Arc<AtomicU64>,
    clients: Arc<AtomicU64>,
}

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl ProxyService {
    fn member(&self) -> StoreClient<Channel> {
        StoreClient::new(self.member.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl Store for ProxyService {
    type SessionStream = ResponseStream<v1::SessionResponse>;
    type WriteStream = ResponseStream<v1::WriteResponse>;
    type RangeStream = ResponseStream<v1::RangeResponse>;
    type HistoryStream = ResponseStream<v1::EventBatch>;

    async fn session(
        &self,
        request: Request<Streaming<v1::SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        // A forged fence reports only what this session has delivered. The front-end would notice a higher revision.
        let delivered = Arc::new(AtomicU64::new(0));
        let stale_revision = delivered.clone();

        let mode = self.mode.clone();
        let (sender, responses) = mpsc::channel(QUEUE);
        let forged_responses = sender.clone();

        let mut resumes = false;
        let requests = request.into_inner().filter_map(move |message| {
            let message = message.ok();
            match message.as_ref().and_then(|message| message.request.as_ref()) {
                Some(SessionCall::Fence(fence)) if mode.current() == Tampering::StaleRead => {
                    let revision = stale_revision.load(Ordering::SeqCst);
                    let ack = v1::session_response::FenceAck { id: fence.id, revision, compact_revision: 0 };
                    // A disconnected front-end needs no response.
                    let _ = forged_responses
                        .try_send(Ok(v1::SessionResponse { response: Some(SessionReply::FenceAck(ack)) }));
                    std::future::ready(None)
                }
                _ => std::future::ready(message),
            }
        });

        let upstream = self.member().session(requests).await?.into_inner();
        let mut upstream = Box::pin(upstream.take_until(self.mode.clone().disconnect()));
        let mode = self.mode.clone();
        let last_revision = self.revision.clone();
        tokio::spawn(async move {
            let mut frozen = None;
            while let Some(mut message) = upstream.next().await {
                let tampering = mode.current();
                if tampering == Tampering::SilentSession
                    && message.as_mut().is_ok_and(|message| silence(message, &mut frozen))
                {
                    continue;
                }

                let message = message.map(|mut message| {
                    if let Some(SessionReply::Opened(opened)) = &message.response {
                        last_revision.fetch_max(opened.revision, Ordering::SeqCst);
                    }
                    tamper_with_session(tampering, &mut message, &mut resumes);
                    message
                });

                if tampering == Tampering::StaleRead {
                    tokio::time::sleep(LAG).await;
                }

                let reached = message.as_ref().ok().and_then(revision_reached).unwrap_or(0);
                last_revision.fetch_max(reached, Ordering::SeqCst);
                if sender.send(message).await.is_err() {
                    return;
                }
                delivered.fetch_max(reached, Ordering::SeqCst);
            }

            // The front-end may have disconnected already.
            let _ = sender.send(Err(Status::unavailable("the member is unavailable"))).await;
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(responses))))
    }

    async fn write(
        &self,
        request: Request<Streaming<v1::WriteRequest>>,
    ) -> Result<Response<Self::WriteStream>, Status> {
        let mode = self.mode.clone();
        let last_revision = self.revision.clone();
        let (sender, responses) = mpsc::channel(QUEUE);
        let forged_responses = sender.clone();

        let stream = self.clients.fetch_add(1, Ordering::SeqCst);
        let mut written = 0;
        let requests = request.into_inner().filter_map(move |message| {
            let Ok(mut message) = message else {
                return std::future::ready(None);
            };
            let tampering = mode.current();
            if tampering == Tampering::SwallowedWrites {
                return std::future::ready(None);
            }

            if tampering == Tampering::DuplicateWrite {
                // Use a new client ID so that the store cannot deduplicate the write.
                message.client_id = [&message.client_id[..8], &stream.to_be_bytes()].concat().into();
            }
            for txn in &mut message.txns {
                tamper_with_txn(tampering, txn);
            }

            if tampering == Tampering::DroppedWrite {
                let mut results = Vec::new();
                message.txns.retain(|txn| {
                    written += u64::from(is_register(txn));
                    let dropped = is_register(txn) && written.is_multiple_of(DROP_INTERVAL);
                    if dropped {
                        let revision = last_revision.load(Ordering::SeqCst);
                        results.push(v1::TxnResult { seq: txn.seq, outcome: Some(Outcome::Committed(revision)) });
                    }
                    !dropped
                });
                let _ = forged_responses.try_send(Ok(v1::WriteResponse { results, ..Default::default() }));
            }
            std::future::ready(Some(message))
        });

        let upstream = self.member().write(requests).await?.into_inner();
        let mut upstream = Box::pin(upstream.take_until(self.mode.clone().disconnect()));
        let mode = self.mode.clone();
        let last_revision = self.revision.clone();
        tokio::spawn(async move {
            let mut commits = 0;
            while let Some(message) = upstream.next().await {
                for result in message.iter().flat_map(|message| &message.results) {
                    if let Some(Outcome::Committed(revision)) = result.outcome {
                        last_revision.fetch_max(revision, Ordering::SeqCst);
                        commits += 1;
                    }
                }

                if commits >= LOST_COMMIT && mode.current() == Tampering::DuplicateWrite {
                    break;
                }
                if sender.send(message).await.is_err() {
                    return;
                }
            }

            // The front-end may have disconnected already.
            let _ = sender.send(Err(Status::unavailable("the member is unavailable"))).await;
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(responses))))
    }

    async fn range(&self, request: Request<v1::RangeRequest>) -> Result<Response<Self::RangeStream>, Status> {
        let mut request = request.into_inner();
        let requested = request.revision;
        let tampers = self.mode.current() == Tampering::IgnoreRevision && requested != 0;
        if tampers {
            request.revision = 0;
        }

        let upstream = self.member().range(request).await?.into_inner();
        Ok(Response::new(Box::pin(upstream.map(move |message| {
            message.map(|mut message| {
                if tampers {
                    message.revision = requested;
                    // A front-end rejects a page with an object that is newer than the page.
                    for kv in &mut message.kvs {
                        kv.mod_revision = kv.mod_revision.min(requested);
                    }
                }
                message
            })
        }))))
    }

    async fn history(&self, request: Request<v1::HistoryRequest>) -> Result<Response<Self::HistoryStream>, Status> {
        let tampers = self.mode.current() == Tampering::LostHistory;
        let upstream = self.member().history(request.into_inner()).await?.into_inner();
        Ok(Response::new(Box::pin(upstream.map(move |message| {
            message.map(|mut message| {
                if tampers && let Some(last) = message.events.iter().rposition(|event| event.key.starts_with(REGISTERS))
                {
                    message.events.remove(last);
                }
                message
            })
        }))))
    }
}

/// Returns the revision that a front-end's cache has after this message, if the message advances it.
fn revision_reached(message: &v1::SessionResponse) -> Option<u64> {
    match message.response.as_ref()? {
        SessionReply::Events(batch) => batch.events.last().map(|event| event.revision),
        SessionReply::FenceAck(ack) => Some(ack.revision),
        _ => None,
    }
}

/// Tampers with a session message from the member to a front-end.
fn tamper_with_session(tampering: Tampering, message: &mut v1::SessionResponse, resumes: &mut bool) {
    match (&mut message.response, tampering) {
        (Some(SessionReply::Opened(_)), _) => *resumes = true,
        (Some(SessionReply::Events(batch)), Tampering::LostEvent) if *resumes => {
            if let Some(first) = batch.events.iter().position(|event| event.key.starts_with(REGISTERS)) {
                batch.events.remove(first);
                *resumes = false;
            }
        }
        (Some(SessionReply::Events(batch)), Tampering::Hidden(prefix)) => {
            batch.events.retain(|event| !event.key.starts_with(prefix.as_bytes()));
        }
        (Some(SessionReply::FenceAck(ack)), Tampering::FenceAhead) => ack.revision += 3,
        _ => {}
    }
}

/// Repeats the revision of the first fence in all later ones, and returns whether to drop the message.
fn silence(message: &mut v1::SessionResponse, frozen: &mut Option<u64>) -> bool {
    let Some(SessionReply::FenceAck(ack)) = &mut message.response else {
        return frozen.is_some();
    };
    ack.revision = *frozen.get_or_insert(ack.revision);
    false
}

/// Tampers with a transaction from a front-end to the member.
fn tamper_with_txn(tampering: Tampering, txn: &mut v1::Txn) {
    match tampering {
        Tampering::NoCompare if is_register(txn) => txn.compares.clear(),
        Tampering::EarlyExpiry => {
            for op in &mut txn.ops {
                if let Some(op::Op::Put(put)) = &mut op.op {
                    put.ttl_seconds = put.ttl_seconds.div_ceil(5);
                }
            }
        }
        _ => {}
    }
}

fn is_register(txn: &v1::Txn) -> bool {
    let key = txn.ops.first().and_then(|op| op.op.as_ref()).map(|op| match op {
        op::Op::Put(put) => &put.key,
        op::Op::Delete(key) => key,
    });
    key.is_some_and(|key| key.starts_with(REGISTERS))
}
