//! A fake in-memory store cluster that serves gRPC over pipes and can drop connections and change its leader.

mod link;
mod status;

use std::collections::{BTreeMap, HashMap};
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt, Stream, StreamExt, stream};
use hyper_util::rt::TokioIo;
use kuorum_cache::{ConnectError, endpoint, until_silent};
use kuorum_proto::forwarding::{FORWARD_KEY, REFUSED_KEY};
use kuorum_proto::v1;
use kuorum_proto::v1::session_request::Request as RequestKind;
use kuorum_proto::v1::session_response::Response as ResponseKind;
use kuorum_proto::v1::store_server::{Store, StoreServer};
use kuorum_proto::v1::txn_result::Outcome;
use prost::Message;
use std::sync::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Server};
use tonic::{Request, Response, Status, Streaming};

pub use self::link::Link;
use self::status::StatusService;

#[derive(Default)]
struct ClusterState {
    revision: u64,
    compacted: u64,
    history: v1::HistoryIdentity,
    skips: v1::Skips,
    /// If set, every position is refused as one that the store has lost.
    rolled_back: bool,
    current: BTreeMap<Bytes, v1::KeyValue>,
    log: Vec<v1::Event>,
    /// A batch that the session sends once, although it is not in the log.
    forged: Option<v1::EventBatch>,
    responses: HashMap<(Bytes, u64), v1::TxnResult>,
    leader: usize,
    /// If set, the connection breaks after a transaction is applied and before its response.
    drop_responses: bool,
    connections: Vec<(usize, AbortHandle)>,
    /// Members that reject connections.
    down: Vec<usize>,
    /// Members that accept connections and fail their reads.
    read_faults: HashMap<usize, ReadFault>,
    duplicates: usize,
    /// The transactions that have arrived on refused streams.
    refused_txns: usize,
    /// The first key of each range that was read.
    range_starts: Vec<Bytes>,
    /// The member that received the last session request.
    session_member: usize,
    sessions: usize,
    /// The member that received the last transaction that was decided.
    write_member: usize,
    /// Members that serve sessions, but cannot forward writes while they are followers.
    not_forwarding: Vec<usize>,
    links: HashMap<usize, Link>,
}

/// What a member does with fences and history requests.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ReadFault {
    Fail,
    Hang,
}

#[derive(Clone)]
pub struct Cluster {
    data: Arc<Mutex<ClusterState>>,
    revision: Arc<watch::Sender<u64>>,
    held_range: watch::Sender<Option<&'static str>>,
}

impl Cluster {
    pub fn new() -> Self {
        Cluster {
            data: Arc::default(),
            revision: Arc::new(watch::Sender::new(0)),
            held_range: watch::Sender::default(),
        }
    }

    pub fn session_member(&self) -> usize {
        self.data.lock().unwrap().session_member
    }

    pub fn write_member(&self) -> usize {
        self.data.lock().unwrap().write_member
    }

    pub fn session_count(&self) -> usize {
        self.data.lock().unwrap().sessions
    }

    pub fn set_not_forwarding(&self, members: &[usize]) {
        self.data.lock().unwrap().not_forwarding = members.to_vec();
    }

    /// Applies to new connections.
    pub fn set_link(&self, member: usize, link: Link) {
        self.data.lock().unwrap().links.insert(member, link);
    }

    pub fn url(member: usize) -> String {
        format!("http://member-{member}")
    }

    pub async fn connect(self, url: String) -> Result<Channel, ConnectError> {
        let member: usize = url.rsplit('-').next().and_then(|n| n.parse().ok()).expect("a member's URL");
        let unavailable = || ConnectError::Other(format!("{url} is down"));
        let (near, near_end) = tokio::io::duplex(1 << 16);
        let (far_end, far) = tokio::io::duplex(1 << 16);
        let service = Member { id: member, cluster: self.clone() };
        let router = Server::builder()
            .add_service(StoreServer::new(service.clone()))
            .add_service(StatusService(service));

        let incoming = stream::once(async { Ok::<_, std::io::Error>(far) }).chain(stream::pending());
        {
            let mut data = self.data.lock().unwrap();
            if data.down.contains(&member) {
                return Err(unavailable());
            }

            tokio::spawn(router.serve_with_incoming(incoming));
            // Aborting the copy breaks the connection at both ends.
            let wire = tokio::spawn(data.links.get(&member).copied().unwrap_or_default().carry(near_end, far_end));
            data.connections.push((member, wire.abort_handle()));
        }

        let mut near = Some(TokioIo::new(until_silent(near)));
        let connector = tower::service_fn(move |_| {
            let near = near.take();
            async move { near.ok_or_else(|| std::io::Error::other("one connection per channel")) }
        });
        let transport = |source| ConnectError::Transport { url: url.clone(), source };
        endpoint(&url)?.connect_with_connector(connector).await.map_err(transport)
    }

    /// Breaks every connection of a member.
    pub fn disconnect(&self, member: usize) {
        let mut data = self.data.lock().unwrap();
        data.connections.retain(|(owner, connection)| {
            if *owner == member {
                connection.abort();
            }
            *owner != member
        });
    }

    pub fn set_down(&self, members: &[usize]) {
        self.data.lock().unwrap().down = members.to_vec();
        members.iter().for_each(|member| self.disconnect(*member));
    }

    pub fn break_reads(&self, member: usize, fault: ReadFault) {
        self.data.lock().unwrap().read_faults.insert(member, fault);
    }

    pub fn repair_reads(&self, member: usize) {
        self.data.lock().unwrap().read_faults.remove(&member);
    }

    /// Delays the responses for ranges that begin at `start`, until the next call.
    pub fn hold_range(&self, start: Option<&'static str>) {
        self.held_range.send_replace(start);
    }

    pub fn set_leader(&self, member: usize) {
        self.data.lock().unwrap().leader = member;
    }

    pub fn drop_responses(&self, lose: bool) {
        self.data.lock().unwrap().drop_responses = lose;
    }

    /// Compacts all history.
    pub fn compact(&self) {
        let mut data = self.data.lock().unwrap();
        data.compacted = data.revision;
        data.log.clear();
    }

    /// Begins a new history with only `keys`, as a restore does.
    pub fn restore(&self, keys: &[&str], first_revision: u64) {
        let mut data = self.data.lock().unwrap();
        data.current.retain(|key, _| keys.iter().any(|kept| key == kept));
        data.history = v1::HistoryIdentity { cluster_id: 1, id: first_revision, first_revision };
        data.revision = first_revision;
        data.compacted = first_revision;
        data.log.clear();
    }

    /// Goes straight to `revision`, as a store does when it starts.
    pub fn skip_to(&self, revision: u64) {
        let mut data = self.data.lock().unwrap();
        let from = std::mem::replace(&mut data.revision, revision);
        data.skips.record(from, revision);
        self.revision.send_replace(revision);
    }

    pub fn set_rolled_back(&self, rolled_back: bool) {
        self.data.lock().unwrap().rolled_back = rolled_back;
    }

    /// How often a transaction that was already applied arrived again.
    pub fn duplicate_count(&self) -> usize {
        self.data.lock().unwrap().duplicates
    }

    pub fn refused_txn_count(&self) -> usize {
        self.data.lock().unwrap().refused_txns
    }

    pub fn range_count(&self, start: &str) -> usize {
        self.data
            .lock()
            .unwrap()
            .range_starts
            .iter()
            .filter(|read| read[..] == *start.as_bytes())
            .count()
    }

    /// Writes a key as another client would.
    pub fn put(&self, key: &str, value: Bytes) -> u64 {
        let put = v1::op::Put {
            key: Bytes::copy_from_slice(key.as_bytes()),
            value,
            ttl_seconds: 0,
        };
        let op = v1::Op { op: Some(v1::op::Op::Put(put)) };
        let mut data = self.data.lock().unwrap();
        data.apply(v1::Txn { seq: 0, compares: Vec::new(), ops: vec![op] });
        self.revision.send_replace(data.revision);
        data.revision
    }

    /// Makes the open session send `events`, as a faulty member would.
    pub fn forge_events(&self, events: Vec<v1::Event>) {
        self.data.lock().unwrap().forged = Some(v1::EventBatch { events });
        self.revision.send_modify(|_| {});
    }

    /// Deletes a key as another client would.
    pub fn delete(&self, key: &str) {
        let mut data = self.data.lock().unwrap();
        let key = data.current.remove(key.as_bytes()).unwrap().key;
        data.revision += 1;
        let kind = v1::event::Kind::Delete.into();
        let revision = data.revision;
        data.log.push(v1::Event { kind, key, revision, ..Default::default() });
        self.revision.send_replace(revision);
    }
}

impl ClusterState {
    fn takes_writes(&self, member: usize) -> bool {
        self.leader == member || !self.not_forwarding.contains(&member)
    }

    fn admit(&self, position: Option<&v1::Position>) -> Result<(), Status> {
        match position.and_then(|position| position.history) {
            Some(seen) if seen.conflicts_with(&self.history) => {
                let details = self.history.encode_to_vec().into();
                Err(Status::with_details(tonic::Code::FailedPrecondition, "another history", details))
            }
            Some(_) if self.rolled_back => Err(Status::aborted("gone back in time")),
            _ => Ok(()),
        }
    }

    fn apply(&mut self, txn: v1::Txn) -> Outcome {
        for (index, compare) in txn.compares.iter().enumerate() {
            let current = self.current.get(&compare.key);
            if current.map_or(0, |kv| kv.mod_revision) != compare.mod_revision {
                let index = index as u32;
                let current = current.cloned();
                return Outcome::Failed(v1::txn_result::CompareFailed { index, current, revision: self.revision });
            }
        }

        self.revision += 1;
        let revision = self.revision;
        for op in txn.ops {
            let Some(v1::op::Op::Put(put)) = op.op else { continue };
            let prev = self.current.get(&put.key).cloned();
            let create_revision = prev.as_ref().map_or(revision, |kv| kv.create_revision);
            let version = prev.as_ref().map_or(1, |kv| kv.version + 1);
            let key = put.key;
            let value = put.value;
            let kv = v1::KeyValue {
                key: key.clone(),
                value: value.clone(),
                create_revision,
                mod_revision: revision,
                version,
            };
            self.current.insert(key.clone(), kv);

            let prev_revision = prev.as_ref().map_or(0, |kv| kv.mod_revision);
            let prev_value = prev.map(|kv| kv.value).unwrap_or_default();
            let kind = v1::event::Kind::Put.into();
            let event = v1::Event {
                kind,
                key,
                value,
                revision,
                create_revision,
                version,
                prev_value,
                prev_revision,
                ..Default::default()
            };
            self.log.push(event);
        }
        Outcome::Committed(revision)
    }
}

#[derive(Clone)]
pub struct Member {
    id: usize,
    cluster: Cluster,
}

impl Member {
    fn leader(&self) -> v1::Leader {
        let leader = self.cluster.data.lock().unwrap().leader;
        v1::Leader {
            member_id: leader as u64 + 1,
            client_urls: vec![Cluster::url(leader)],
            term: 0,
        }
    }
}

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl Store for Member {
    type SessionStream = ResponseStream<v1::SessionResponse>;
    type WriteStream = ResponseStream<v1::WriteResponse>;
    type RangeStream = ResponseStream<v1::RangeResponse>;
    type HistoryStream = ResponseStream<v1::EventBatch>;

    async fn session(
        &self,
        request: Request<Streaming<v1::SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let mut requests = request.into_inner();
        let (out, responses) = mpsc::channel(16);
        let data = self.cluster.data.clone();
        let mut revision = self.cluster.revision.subscribe();
        data.lock().unwrap().session_member = self.id;
        data.lock().unwrap().sessions += 1;

        let id = self.id;
        let member_id = self.id as u64 + 1;
        let leader = self.leader();
        tokio::spawn(async move {
            let Ok(Some(v1::SessionRequest { request: Some(RequestKind::Open(open)) })) = requests.message().await
            else {
                return;
            };

            let admitted = data.lock().unwrap().admit(open.position.as_ref());
            if let Err(refusal) = admitted {
                let _ = out.send(Err(refusal)).await;
                return;
            }

            let send = async |response| out.send(Ok(v1::SessionResponse { response: Some(response) })).await.is_ok();
            let mut position = open.after_revision;
            let (now, compact_revision) = {
                let data = data.lock().unwrap();
                (data.revision, data.compacted)
            };
            if position < compact_revision {
                send(ResponseKind::Compacted(v1::session_response::Compacted { compact_revision })).await;
                return;
            }

            let opened = v1::session_response::Opened {
                member_id,
                revision: now,
                compact_revision,
                request_bytes_max: 0,
            };
            send(ResponseKind::Opened(opened)).await;
            send(ResponseKind::Leader(leader)).await;
            send(ResponseKind::Members(v1::session_response::Members { members: vec![Default::default(); 3] })).await;

            let mut reported_skips = v1::Skips::default();
            loop {
                let skips = data.lock().unwrap().skips.clone();
                if skips != reported_skips {
                    reported_skips.clone_from(&skips);
                    send(ResponseKind::Skips(skips)).await;
                }

                let forged = data.lock().unwrap().forged.take();
                if let Some(batch) = forged {
                    send(ResponseKind::Events(batch)).await;
                }

                let events: Vec<v1::Event> = {
                    let data = data.lock().unwrap();
                    data.log.iter().filter(|event| event.revision > position).cloned().collect()
                };
                if let Some(last) = events.last() {
                    position = last.revision;
                    if !send(ResponseKind::Events(v1::EventBatch { events })).await {
                        return;
                    }
                }

                tokio::select! {
                    _ = revision.changed() => {}
                    request = requests.message() => {
                        let Ok(Some(v1::SessionRequest { request: Some(RequestKind::Fence(fence)) })) = request else { return };
                        let fault = data.lock().unwrap().read_faults.get(&id).copied();
                        if fault == Some(ReadFault::Fail) {
                            let failed = v1::session_response::FenceFailed { id: fence.id, message: "no quorum".into() };
                            send(ResponseKind::FenceFailed(failed)).await;
                        }
                        if fault.is_some() {
                            continue;
                        }
                        let (events, covered) = {
                            let data = data.lock().unwrap();
                            let events: Vec<_> = data.log.iter().filter(|e| e.revision > position).cloned().collect();
                            (events, data.revision)
                        };
                        position = covered;
                        send(ResponseKind::Events(v1::EventBatch { events })).await;
                        let ack = v1::session_response::FenceAck { id: fence.id, revision: covered, compact_revision: 0 };
                        send(ResponseKind::FenceAck(ack)).await;
                    }
                    () = out.closed() => return,
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(responses))))
    }

    async fn write(
        &self,
        request: Request<Streaming<v1::WriteRequest>>,
    ) -> Result<Response<Self::WriteStream>, Status> {
        let id = self.id;
        let cluster = self.cluster.clone();
        let refusal = v1::WriteResponse {
            not_leader: Some(v1::Leader::default()),
            reason: "a follower cannot forward to the leader".to_owned(),
            ..Default::default()
        };
        let is_leader = cluster.data.lock().unwrap().leader == id;
        let may_forward = request.metadata().contains_key(FORWARD_KEY);
        let is_accepted = (is_leader || may_forward) && cluster.data.lock().unwrap().takes_writes(id);
        if !is_accepted {
            let mut response: Response<Self::WriteStream> = Response::new(Box::pin(stream::iter([Ok(refusal)])));
            response.metadata_mut().insert(REFUSED_KEY, 1.into());
            tokio::spawn(request.into_inner().for_each(move |request| {
                cluster.data.lock().unwrap().refused_txns += request.map_or(0, |request| request.txns.len());
                std::future::ready(())
            }));
            return Ok(response);
        }

        let mut requests = request.into_inner();
        let (out, responses) = mpsc::channel(16);
        let mut response: Response<Self::WriteStream> = Response::new(Box::pin(ReceiverStream::new(responses)));
        if !is_leader {
            response.metadata_mut().insert(FORWARD_KEY, 1.into());
        }

        tokio::spawn(async move {
            while let Ok(Some(request)) = requests.message().await {
                let response = {
                    let mut data = cluster.data.lock().unwrap();
                    if !data.takes_writes(id) || data.admit(request.position.as_ref()).is_err() {
                        Some(refusal.clone())
                    } else {
                        data.write_member = id;
                        let mut results = Vec::new();
                        for txn in request.txns {
                            let seq = txn.seq;
                            let request_id = (request.client_id.clone(), txn.seq);
                            if let Some(recorded) = data.responses.get(&request_id).cloned() {
                                data.duplicates += 1;
                                results.push(recorded);
                                continue;
                            }

                            let result = v1::TxnResult { seq, outcome: Some(data.apply(txn)) };
                            data.responses.insert(request_id, result.clone());
                            results.push(result);
                        }

                        cluster.revision.send_replace(data.revision);
                        (!data.drop_responses).then_some(v1::WriteResponse { results, ..Default::default() })
                    }
                };
                let Some(response) = response else {
                    cluster.disconnect(id);
                    return;
                };

                let ended = response.not_leader.is_some();
                if out.send(Ok(response)).await.is_err() || ended {
                    return;
                }
            }
        });
        Ok(response)
    }

    async fn range(&self, request: Request<v1::RangeRequest>) -> Result<Response<Self::RangeStream>, Status> {
        let request = request.into_inner();
        let mut data = self.cluster.data.lock().unwrap();
        data.admit(request.position.as_ref())?;
        data.range_starts.push(request.start.clone());

        let history = Some(data.history);
        let mut held = self.cluster.held_range.subscribe();
        let start = request.start.clone();
        let released = async move { drop(held.wait_for(|held| held.is_none_or(|held| start != held)).await) };
        if request.revision != 0 && request.revision < data.compacted {
            return Err(Status::out_of_range("compacted"));
        }

        let revision = if request.revision == 0 { data.revision } else { request.revision };
        let mut snapshot = BTreeMap::new();
        if revision == data.revision {
            snapshot.clone_from(&data.current);
        }

        for event in data
            .log
            .iter()
            .filter(|event| event.revision <= revision && revision < data.revision)
        {
            let kv = v1::KeyValue {
                key: event.key.clone(),
                value: event.value.clone(),
                create_revision: event.create_revision,
                mod_revision: event.revision,
                version: event.version,
            };
            snapshot.insert(event.key.clone(), kv);
        }

        let end = if request.end.is_empty() {
            [&request.start, &b"\0"[..]].concat().into()
        } else {
            request.end
        };

        let kvs: Vec<_> = snapshot.range(request.start..end).map(|(_, kv)| kv.clone()).collect();
        let chunks: Vec<_> = if kvs.is_empty() {
            vec![Ok(v1::RangeResponse { revision, history, ..Default::default() })]
        } else {
            kvs.chunks(3)
                .map(|kvs| Ok(v1::RangeResponse { revision, kvs: kvs.to_vec(), history, ..Default::default() }))
                .collect()
        };
        Ok(Response::new(Box::pin(released.map(|()| stream::iter(chunks)).flatten_stream())))
    }

    async fn history(&self, request: Request<v1::HistoryRequest>) -> Result<Response<Self::HistoryStream>, Status> {
        let fault = self.cluster.data.lock().unwrap().read_faults.get(&self.id).copied();
        match fault {
            Some(ReadFault::Fail) => return Err(Status::unavailable("no quorum")),
            Some(ReadFault::Hang) => std::future::pending().await,
            None => {}
        }

        let request = request.into_inner();
        let data = self.cluster.data.lock().unwrap();
        if request.after_revision < data.compacted {
            return Err(Status::out_of_range("compacted"));
        }

        let in_range = |event: &&v1::Event| {
            event.key.starts_with(&request.prefix)
                && event.revision > request.after_revision
                && event.revision <= request.up_to_revision
        };
        let events: Vec<_> = data.log.iter().filter(in_range).cloned().collect();
        // This member ignores `bytes_max`, so that the front-end's own limit is tested.
        let revisions = events.chunk_by(|a, b| a.revision == b.revision);
        let batches: Vec<_> = revisions.map(|events| Ok(v1::EventBatch { events: events.to_vec() })).collect();
        Ok(Response::new(Box::pin(stream::iter(batches))))
    }
}
