//! Sends malformed messages to every method of every service. The member must not panic, must return a definite status,
//! and must keep serving.

use std::assert_matches;
use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use kuorum_proto::v1;
use kuorum_storage_testing::{Client, put};
use kuorum_test_support::wait::TIMEOUT;
use prost::Message;
use tokio::io::AsyncWriteExt;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::config::Config;
use crate::member::Member;
use crate::member::embedded::Connector;
use crate::transport::listen::Connection;

/// Messages per method.
const ROUNDS: usize = 60;
/// Maximum responses read per call, because session streams do not end.
const RESPONSES_MAX: usize = 8;

/// Returns how many panics occurred outside test code, caught or not. Deliberate panics are in `tests` modules and are
/// not counted.
fn panics() -> usize {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    static HOOK: Once = Once::new();

    HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if info.location().is_some_and(|location| !location.file().contains("tests")) {
                COUNT.fetch_add(1, Ordering::SeqCst);
            }
            before(info);
        }));
    });
    COUNT.load(Ordering::SeqCst)
}

/// A codec that passes raw bytes through.
#[derive(Clone, Copy, Default)]
struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = RawCodec;
    type Decoder = RawCodec;

    fn encoder(&mut self) -> RawCodec {
        RawCodec
    }

    fn decoder(&mut self) -> RawCodec {
        RawCodec
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, target: &mut EncodeBuf<'_>) -> Result<(), Status> {
        target.put(item);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::default()
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, source: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(source.copy_to_bytes(source.remaining())))
    }
}

/// A SplitMix64 generator. The seed in a failure message reproduces the run.
struct SplitMix64(u64);

impl SplitMix64 {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn below(&mut self, limit: usize) -> usize {
        (self.next() % limit.max(1) as u64) as usize
    }

    fn bytes(&mut self, length_max: usize) -> Vec<u8> {
        let length = self.below(length_max);
        (0..length).map(|_| self.next() as u8).collect()
    }

    /// A message, damaged in one to four places, or random bytes instead.
    fn mutate(&mut self, sample: &[u8]) -> Bytes {
        if self.below(4) == 0 {
            return self.bytes(200).into();
        }

        let mut message = sample.to_vec();
        for _ in 0..=self.below(4) {
            let offset = self.below(message.len());
            match self.below(6) {
                0 if !message.is_empty() => message[offset] ^= 1 << self.below(8),
                1 if !message.is_empty() => message[offset] = [0, 1, 0x7f, 0x80, 0xff][self.below(5)],
                2 => message.truncate(offset),
                3 => {
                    let insert = self.bytes(12);
                    message.splice(offset..offset, insert);
                }
                4 => message.extend_from_within(offset..),
                _ => {}
            }
        }
        message.into()
    }
}

/// Sends messages and reads some responses. Returns `None` if the stream is still open afterwards.
async fn call(channel: &Channel, path: &'static str, to: &Target, messages: Vec<Bytes>) -> Option<Status> {
    let mut client = tonic::client::Grpc::new(channel.clone());
    client.ready().await.expect("a connection");
    let mut request = tonic::Request::new(tokio_stream::iter(messages));
    for (key, value) in [("kuorum-cluster", to.cluster), ("kuorum-from", to.from), ("kuorum-to", to.member)] {
        request.metadata_mut().insert(key, value.into());
    }

    let path = PathAndQuery::from_static(path);
    let mut responses = match client.streaming(request, path, RawCodec).await {
        Ok(responses) => responses.into_inner(),
        Err(status) => return Some(status),
    };
    for _ in 0..RESPONSES_MAX {
        match responses.message().await {
            Ok(Some(_)) => {}
            Ok(None) => return Some(Status::new(Code::Ok, "")),
            Err(status) => return Some(status),
        }
    }
    None
}

struct Target {
    cluster: u64,
    from: u64,
    member: u64,
}

fn message(message: impl Message) -> Vec<u8> {
    message.encode_to_vec()
}

/// Every method that clients and operators can call, with a good message.
fn client_methods() -> Vec<(&'static str, Vec<u8>)> {
    use v1::session_request::{Fence, Open, Request};
    let open = v1::SessionRequest {
        request: Some(Request::Open(Open { prefix: "/".into(), after_revision: 1, ..Open::default() })),
    };
    let fence = v1::SessionRequest {
        request: Some(Request::Fence(Fence { id: 7, ..Fence::default() })),
    };

    let txn = v1::Txn {
        seq: 1,
        compares: vec![v1::Compare { key: "/fuzz/a".into(), mod_revision: 0 }],
        ops: vec![put("/fuzz/a", "value"), v1::Op { op: Some(v1::op::Op::Delete("/fuzz/b".into())) }],
    };
    let write = v1::WriteRequest {
        client_id: vec![7; 16].into(),
        acked_below: 1,
        txns: vec![txn],
        position: None,
    };

    let range = v1::RangeRequest {
        start: "/".into(),
        end: "0".into(),
        limit: 3,
        ..Default::default()
    };

    let history = v1::HistoryRequest {
        prefix: "/".into(),
        after_revision: 1,
        up_to_revision: 3,
        ..Default::default()
    };

    let add = v1::MemberAddRequest {
        name: "ghost".into(),
        peer_urls: vec!["https://127.0.0.1:1".into()],
        client_urls: vec![],
        learner: true,
    };

    let member = v1::Member { id: 9, name: "ghost".into(), ..Default::default() };
    let alarm = v1::AlarmRequest { disarm: true, kind: "NOSPACE".into(), member_id: 9 };
    vec![
        ("/kuorum.v1.Store/Session", message(open)),
        ("/kuorum.v1.Store/Session", message(fence)),
        ("/kuorum.v1.Store/Write", message(write)),
        ("/kuorum.v1.Store/Range", message(range)),
        ("/kuorum.v1.Store/History", message(history)),
        ("/kuorum.v1.Cluster/Status", vec![]),
        ("/kuorum.v1.Cluster/MemberList", vec![]),
        ("/kuorum.v1.Cluster/MemberAdd", message(add)),
        ("/kuorum.v1.Cluster/MemberPromote", message(v1::MemberIdRequest { id: 9 })),
        ("/kuorum.v1.Cluster/MemberRemove", message(v1::MemberIdRequest { id: 9 })),
        ("/kuorum.v1.Cluster/MemberUpdate", message(member)),
        ("/kuorum.v1.Cluster/MoveLeader", message(v1::MemberIdRequest { id: 9 })),
        ("/kuorum.v1.Cluster/Compact", message(v1::CompactRequest { revision: 1 })),
        ("/kuorum.v1.Cluster/HashKv", message(v1::HashKvRequest { revision: 1 })),
        ("/kuorum.v1.Cluster/Alarm", message(alarm)),
        ("/kuorum.v1.Cluster/Snapshot", vec![]),
        ("/kuorum.v1.Cluster/NoSuchMethod", vec![]),
    ]
}

/// Every method that members call, with a message of the right shape and an old term, which changes nothing.
fn peer_methods(from: u64) -> Vec<(&'static str, Vec<u8>)> {
    let vote = || Some(v1::VoteState { term: 0, node_id: from, committed: false });
    let log_id = || Some(v1::LogId { term: 0, node_id: from, index: 1 });
    let entry = v1::LogEntry { id: log_id(), ..Default::default() };
    let append = v1::AppendRequest {
        vote: vote(),
        prev: log_id(),
        entries: vec![entry],
        ..Default::default()
    };

    let vote_request = v1::VoteRequest { vote: vote(), ..Default::default() };
    vec![
        ("/kuorum.v1.Raft/Append", message(append)),
        ("/kuorum.v1.Raft/Vote", message(vote_request)),
        ("/kuorum.v1.Raft/InstallSnapshot", message(v1::RaftSnapshotChunk::default())),
        ("/kuorum.v1.Raft/ReadIndex", vec![]),
        ("/kuorum.v1.Raft/TransferLeader", message(v1::TransferLeaderRequest::default())),
        ("/kuorum.v1.Cluster/Status", vec![]),
    ]
}

/// Returns whether a status is acceptable. UNKNOWN and CANCELLED indicate a panicked handler.
fn is_acceptable(status: &Status) -> bool {
    !matches!(status.code(), Code::Unknown | Code::Cancelled | Code::Aborted | Code::DataLoss)
}

struct Fixture {
    member: Member,
    channel: Channel,
    peers: Channel,
    connector: Connector,
    _directory: tempfile::TempDir,
}

impl Fixture {
    async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let config = Config {
            data_dir: directory.path().join("data"),
            ..Config::defaults()
        };
        let member = Member::open(&config, None).await.unwrap();
        let serve = |router: tonic::transport::server::Router| {
            let (connections, waiting) = tokio::sync::mpsc::channel(16);
            let incoming = ReceiverStream::new(waiting).map(|io| Ok::<_, std::io::Error>(Connection::pipe(io)));
            tokio::spawn(router.serve_with_incoming(incoming));
            Connector::from_queue(connections)
        };

        let connector = serve(member.client_router());
        let peers = serve(member.router(crate::config::Serves::Peers)).channel();
        Self {
            channel: connector.channel(),
            peers,
            connector,
            member,
            _directory: directory,
        }
    }

    /// Asserts that the member still serves writes and reads.
    async fn assert_serving(&self) {
        let client = Client::new(vec![self.channel.clone()]);
        let written = client.commit(vec![], vec![put("/alive", "")]).await.unwrap();
        let request = v1::RangeRequest {
            start: "/alive".into(),
            linearizable: true,
            ..Default::default()
        };
        assert!(client.range(0, request).await.unwrap().0 >= written);
    }

    async fn fuzz(&self, channel: &Channel, methods: &[(&'static str, Vec<u8>)], to: &Target, seed: u64) {
        let before = panics();
        let mut rng = SplitMix64(seed);
        for (path, sample) in methods {
            for round in 0..ROUNDS {
                // Sometimes send a valid message first, to reach the streams' later states.
                let good = (rng.below(3) == 0).then(|| Bytes::copy_from_slice(sample));
                let count = 1 + rng.below(3);
                let messages: Vec<_> = good.into_iter().chain((0..count).map(|_| rng.mutate(sample))).collect();
                let context = format!("seed {seed}, {path}, round {round}: {messages:?}");
                let response = tokio::time::timeout(TIMEOUT, call(channel, path, to, messages)).await;
                let response = response.unwrap_or_else(|_| panic!("{context}: no response"));
                assert!(response.as_ref().is_none_or(is_acceptable), "{context}: {response:?}");
                assert_eq!(panics(), before, "{context}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_messages_are_rejected_safely() {
    let fixture = Fixture::start().await;
    fixture.assert_serving().await;
    let id = fixture.member.member_id();
    let cluster = kuorum_raft::cluster_id(&Config::defaults().initial_cluster_token);
    let to = Target { cluster, from: 77, member: id };
    let seed = rand::random();
    println!("seed {seed}");
    fixture.fuzz(&fixture.channel, &client_methods(), &to, seed).await;
    fixture.assert_serving().await;

    // Peer messages addressed to another cluster, to another member, and correctly.
    for to in [Target { cluster: 1, from: 77, member: id }, Target { cluster, from: 77, member: 1 }] {
        fixture.fuzz(&fixture.peers, &peer_methods(to.from), &to, seed).await;
    }
    fixture.assert_serving().await;

    // A Byzantine peer can disrupt the cluster, but must not crash the process.
    let to = Target { cluster, from: 77, member: id };
    fixture.fuzz(&fixture.peers, &peer_methods(to.from), &to, seed).await;
    let mut operator = v1::cluster_client::ClusterClient::new(fixture.channel.clone());
    operator.status(v1::StatusRequest::default()).await.unwrap();
    assert_eq!(*fixture.member.node.fatal().borrow(), None);
    fixture.member.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_messages_are_rejected() {
    let fixture = Fixture::start().await;
    let to = Target { cluster: 1, from: 1, member: 1 };
    for (path, limit) in
        [("/kuorum.v1.Store/Write", kuorum_proto::MESSAGE_BYTES_MAX), ("/kuorum.v1.Cluster/MemberAdd", 4 << 20)]
    {
        let large = Bytes::from(vec![0; limit + 1]);
        let status = call(&fixture.channel, path, &to, vec![large])
            .await
            .expect("the call ends with a status");
        // A stream without a good message ends as if it had none.
        assert_matches!(status.code(), Code::OutOfRange | Code::ResourceExhausted | Code::Ok, "{path}: {status:?}");
    }

    fixture.assert_serving().await;
    fixture.member.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn non_grpc_connections_do_not_affect_the_server() {
    let fixture = Fixture::start().await;
    let before = panics();
    let mut rng = SplitMix64(rand::random());

    for _ in 0..50 {
        let mut pipe = fixture.connector.connect().await.unwrap();
        let mut noise = if rng.below(2) == 0 {
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec()
        } else {
            Vec::new()
        };
        noise.extend(rng.bytes(500));

        // The server may disconnect before everything is written.
        let _ = pipe.write_all(&noise).await;
        let _ = pipe.shutdown().await;
    }

    // An idle connection does not block other clients.
    let _silent = fixture.connector.connect().await.unwrap();
    tokio::time::timeout(Duration::from_secs(30), fixture.assert_serving())
        .await
        .expect("others are served");
    assert_eq!(panics(), before);
    fixture.member.shutdown().await;
}
