//! A minimal gRPC client for the suite. It finds the leader and caches no data.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kuorum_proto::MESSAGE_BYTES_MAX;
use kuorum_proto::v1::session_request::{Fence, Open, Request as RequestKind};
use kuorum_proto::v1::session_response::Response as ResponseKind;
use kuorum_proto::v1::store_client::StoreClient;
use kuorum_proto::v1::txn_result::Outcome;
use kuorum_proto::v1::{
    self, Compare, Event, HistoryRequest, KeyValue, Op, RangeRequest, SessionRequest, Txn, WriteRequest, WriteResponse,
    op,
};
use kuorum_test_support::wait::TIMEOUT;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

/// Delay between attempts to find a leader.
const LEADER_RETRY: Duration = Duration::from_millis(20);
/// Outgoing requests buffered per session.
const REQUESTS_AHEAD: usize = 64;

/// A client of a cluster.
pub struct Client {
    members: Vec<Channel>,
    id: Bytes,
    seq: AtomicU64,
    /// The member that responded last, which is tried first.
    leader: AtomicUsize,
}

pub fn put(key: &str, value: impl Into<Bytes>) -> Op {
    put_with_ttl(key, value, 0)
}

pub fn put_with_ttl(key: &str, value: impl Into<Bytes>, ttl_seconds: u64) -> Op {
    let put = op::Put {
        key: key.to_string().into(),
        value: value.into(),
        ttl_seconds,
    };
    Op { op: Some(op::Op::Put(put)) }
}

pub fn delete(key: &str) -> Op {
    Op { op: Some(op::Op::Delete(key.to_string().into())) }
}

pub fn compare(key: &str, mod_revision: u64) -> Compare {
    Compare { key: key.to_string().into(), mod_revision }
}

impl Client {
    pub fn new(members: Vec<Channel>) -> Self {
        // Unique among the clients of a store: the suite may run more than once on one.
        static NUMBER: AtomicU64 = AtomicU64::new(1);

        let mut id = [0; 16];
        id[..8].copy_from_slice(&rand::random::<u64>().to_be_bytes());
        id[8..].copy_from_slice(&NUMBER.fetch_add(1, Ordering::Relaxed).to_be_bytes());
        Self {
            members,
            id: Bytes::copy_from_slice(&id),
            seq: AtomicU64::new(1),
            leader: AtomicUsize::new(0),
        }
    }

    pub fn id(&self) -> Bytes {
        self.id.clone()
    }

    pub fn channels(&self) -> Vec<Channel> {
        self.members.clone()
    }

    pub fn members(&self) -> usize {
        self.members.len()
    }

    /// Returns the raw gRPC client of one member.
    pub fn member(&self, index: usize) -> StoreClient<Channel> {
        StoreClient::new(self.members[index % self.members.len()].clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub fn txn(&self, compares: Vec<Compare>, ops: Vec<Op>) -> Txn {
        Txn { seq: self.seq.fetch_add(1, Ordering::Relaxed), compares, ops }
    }

    /// Retries one transaction until a leader responds. The sequence number stays the same, so it is applied at most
    /// once.
    pub async fn write(&self, compares: Vec<Compare>, ops: Vec<Op>) -> Result<Outcome, String> {
        let txn = self.txn(compares, ops);
        self.write_txn(txn).await
    }

    pub async fn write_txn(&self, txn: Txn) -> Result<Outcome, String> {
        let attempts = async {
            for member in self.leader.load(Ordering::Relaxed).. {
                if let Some(outcome) = self.try_write(member, txn.clone()).await {
                    self.leader.store(member % self.members.len(), Ordering::Relaxed);
                    return outcome;
                }
                tokio::time::sleep(LEADER_RETRY).await;
            }
            unreachable!("the range is unbounded")
        };
        tokio::time::timeout(TIMEOUT, attempts)
            .await
            .map_err(|_| "timed out waiting for a leader".to_string())
    }

    async fn try_write(&self, member: usize, txn: Txn) -> Option<Outcome> {
        let request = WriteRequest {
            client_id: self.id.clone(),
            acked_below: 0,
            txns: vec![txn],
            position: None,
        };
        let mut responses = self.member(member).write(tokio_stream::once(request)).await.ok()?.into_inner();
        let WriteResponse { mut results, .. } = responses.message().await.ok()??;
        let outcome = results.pop()?.outcome?;
        match &outcome {
            Outcome::Rejected(r) if r.code() == v1::txn_result::rejected::Code::OutcomeUnknown => None,
            _ => Some(outcome),
        }
    }

    /// Writes a transaction that must commit, and returns its revision.
    pub async fn commit(&self, compares: Vec<Compare>, ops: Vec<Op>) -> Result<u64, String> {
        match self.write(compares, ops).await? {
            Outcome::Committed(revision) => Ok(revision),
            other => Err(format!("not committed: {other:?}")),
        }
    }

    /// Reads a range to its end. Returns the revision, the key-values, the total count and the `more` flag.
    pub async fn range(&self, member: usize, request: RangeRequest) -> Result<(u64, Vec<KeyValue>, u64, bool), Status> {
        let mut chunks = self.member(member).range(request).await?.into_inner();
        let mut revision = 0;
        let mut kvs = Vec::new();
        let mut count = 0;
        let mut more = false;

        while let Some(chunk) = chunks.message().await? {
            if revision != 0 && chunk.revision != revision {
                return Err(Status::new(Code::Internal, "two revisions in one range"));
            }
            revision = chunk.revision;
            count = chunk.count;
            more = chunk.more;
            kvs.extend(chunk.kvs);
        }
        Ok((revision, kvs, count, more))
    }

    pub async fn history(&self, member: usize, request: HistoryRequest) -> Result<Vec<Event>, Status> {
        let mut batches = self.member(member).history(request).await?.into_inner();
        let mut events = Vec::new();
        while let Some(batch) = batches.message().await? {
            events.extend(batch.events);
        }
        Ok(events)
    }

    pub async fn session(&self, member: usize, prefix: &str, after_revision: u64) -> Result<Session, String> {
        let (requests, receiver) = mpsc::channel(REQUESTS_AHEAD);
        let open = Open {
            prefix: prefix.to_string().into(),
            after_revision,
            ..Open::default()
        };
        let open = SessionRequest { request: Some(RequestKind::Open(open)) };
        requests.send(open).await.map_err(|e| e.to_string())?;

        let responses = self
            .member(member)
            .session(ReceiverStream::new(receiver))
            .await
            .map_err(|s| s.to_string())?;
        Ok(Session {
            requests,
            responses: responses.into_inner(),
            events: Vec::new(),
            skips: v1::Skips::default(),
            fence: 0,
        })
    }
}

/// An open session. Events are collected while its methods wait.
pub struct Session {
    requests: mpsc::Sender<SessionRequest>,
    responses: Streaming<v1::SessionResponse>,
    pub events: Vec<Event>,
    pub skips: v1::Skips,
    fence: u64,
}

/// A session message other than an event.
#[derive(Debug, PartialEq)]
pub enum SessionMessage {
    Ack(v1::session_response::FenceAck),
    Failed(String),
    Compacted(u64),
}

impl Session {
    /// The next message that is not an event.
    pub async fn next(&mut self) -> Result<SessionMessage, String> {
        let wait = async {
            loop {
                let message = self.responses.message().await.map_err(|s| s.to_string())?;
                match message.ok_or("the session ended")?.response {
                    Some(ResponseKind::Events(batch)) => self.events.extend(batch.events),
                    Some(ResponseKind::Skips(skips)) => self.skips = skips,
                    Some(ResponseKind::FenceAck(ack)) => return Ok(SessionMessage::Ack(ack)),
                    Some(ResponseKind::FenceFailed(failed)) => return Ok(SessionMessage::Failed(failed.message)),
                    Some(ResponseKind::Compacted(compacted)) => {
                        return Ok(SessionMessage::Compacted(compacted.compact_revision));
                    }
                    Some(
                        ResponseKind::Opened(_)
                        | ResponseKind::Leader(_)
                        | ResponseKind::FeatureLevel(_)
                        | ResponseKind::History(_)
                        | ResponseKind::Members(_)
                        | ResponseKind::MedianTimeMs(_)
                        | ResponseKind::Room(_)
                        | ResponseKind::Compressed(_),
                    )
                    | None => {}
                }
            }
        };

        tokio::time::timeout(TIMEOUT, wait)
            .await
            .unwrap_or_else(|_| Err("timed out waiting for a session message".into()))
    }

    /// Sends a fence and waits for its acknowledgement. All earlier events are then in `events`.
    pub async fn fence(&mut self) -> Result<u64, String> {
        let started = Instant::now();
        loop {
            self.fence += 1;
            let fence = SessionRequest {
                request: Some(RequestKind::Fence(Fence { id: self.fence, ..Fence::default() })),
            };
            self.requests.send(fence).await.map_err(|e| e.to_string())?;
            match self.next().await? {
                SessionMessage::Ack(ack) if ack.id == self.fence => return Ok(ack.revision),
                // No leader at the moment.
                SessionMessage::Failed(_) if started.elapsed() < TIMEOUT => tokio::time::sleep(LEADER_RETRY).await,
                other => return Err(format!("expected a fence acknowledgement, got {other:?}")),
            }
        }
    }
}
