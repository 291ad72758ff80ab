//! Feature levels: what a member refuses to apply, what the leader refuses to propose, and how the level rises.

use std::assert_matches;
use std::path::Path;

use bytes::Bytes;
use kuorum_proto::codec::Codec;
use kuorum_proto::release::{Release, SUPPORTED_LEVEL, VERSION};
use kuorum_proto::v1;
use kuorum_proto::v1::bootstrap_client::BootstrapClient;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::command;
use kuorum_proto::v1::session_request::{Open, Request as RequestKind};
use kuorum_proto::v1::session_response::Response as ResponseKind;
use kuorum_proto::v1::txn_result::Outcome;
use kuorum_raft::ProposeError;
use kuorum_raft::ports::{LogEntry, LogId, Payload, StateMachine};
use kuorum_storage_testing::{Client, compare, in_memory, put};
use kuorum_test_support::wait::until_true;
use prost::Message;
use tokio_stream::StreamExt;
use tonic::transport::Channel;

use super::cluster::Cluster;
use super::embedded;
use super::format::unpack;
use crate::config::Config;
use crate::consensus::propose;
use crate::engine::data_dir::DataDir;
use crate::engine::{Batch, StateLocation};
use crate::machine::{Machine, STATE_FILES};
use crate::mvcc::{MvccState, key};

const UNKNOWN_TAG: u32 = 1000;

/// Encodes a field that holds a message or bytes.
fn field(tag: u32, content: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    prost::encoding::bytes::encode(tag, &content.to_vec(), &mut encoded);
    encoded
}

fn with_unknown_field(message: &impl Message) -> Vec<u8> {
    [message.encode_to_vec(), field(UNKNOWN_TAG, b"new")].concat()
}

fn txn(seq: u64) -> v1::Txn {
    v1::Txn {
        seq,
        ops: vec![put(&format!("/{seq}"), "value")],
        ..Default::default()
    }
}

/// Returns transactions with an unknown field at each depth, and one with an unknown operation.
fn newer_txns() -> Vec<Vec<u8>> {
    let extended = |seq, tag, part: &[u8]| [txn(seq).encode_to_vec(), field(tag, part)].concat();
    let newer_put = with_unknown_field(&v1::op::Put { key: "/other".into(), ..Default::default() });
    vec![
        with_unknown_field(&txn(11)),
        extended(12, 2, &with_unknown_field(&compare("/absent", 0))),
        extended(13, 3, &field(1, &newer_put)),
        extended(14, 3, &field(UNKNOWN_TAG, b"new")),
    ]
}

/// Encodes a batch of one transaction.
fn batch(txn: &[u8]) -> Vec<u8> {
    field(2, &field(1, &[field(1, &[7; 16]), field(3, txn)].concat()))
}

fn raise_to(level: u64) -> command::Body {
    command::Body::FeatureLevel(command::FeatureLevel { level })
}

fn entry(index: u64, command: Vec<u8>) -> LogEntry {
    LogEntry {
        id: LogId { term: 1, node_id: 1, index },
        payload: Payload::Command(command.into()),
    }
}

fn encode(body: command::Body) -> Vec<u8> {
    v1::Command { body: Some(body), ..Default::default() }.encode_to_vec()
}

fn format(directory: &Path) -> String {
    std::fs::read_to_string(directory.join("FORMAT")).unwrap()
}

fn open_machine(directory: &DataDir) -> crate::engine::Result<Machine> {
    let (mut machine, _) = Machine::open(StateLocation::Disk(directory.state()))?;
    machine.track_format(directory.format_file())?;
    Ok(machine)
}

/// Polls a member's status until `condition` holds.
async fn wait_for_status(mut member: ClusterClient<Channel>, condition: impl Fn(&v1::StatusResponse) -> bool) {
    let is_reached = async || {
        member
            .status(v1::StatusRequest::default())
            .await
            .is_ok_and(|status| condition(status.get_ref()))
    };
    until_true("the status", is_reached).await;
}

#[test]
fn machine_stops_before_an_entry_that_it_does_not_understand() {
    let mut cases = vec![
        (field(UNKNOWN_TAG, b"new"), "holds an unknown command"),
        ([batch(&txn(2).encode_to_vec()), field(UNKNOWN_TAG, b"new")].concat(), "holds an unknown field"),
        (encode(raise_to(99)), "raises the feature level to 99"),
        (vec![0xff], "has an unknown encoding"),
    ];
    cases.extend(newer_txns().iter().map(|txn| (batch(txn), "holds an unknown field")));

    for (unknown, problem) in cases {
        let (mut machine, store) = Machine::open(in_memory()).unwrap();
        let known = |index| entry(index, batch(&txn(index).encode_to_vec()));
        let error = machine.apply(&[known(1), entry(2, unknown), known(3)]).unwrap_err().to_string();
        assert!(error.starts_with(&format!("log entry 2 {problem}, which kuorum {VERSION} ")), "{error}");
        let progress = store.hub().current_progress();
        let counters = store.counters();
        assert_eq!((progress.applied_index, counters.live_keys, counters.feature_level), (1, 1, 1), "{error}");
    }
}

#[test]
fn snapshot_raises_the_format_or_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let snapshot_at = |feature_level: u64| {
        let directory = root.path().join(feature_level.to_string());
        std::fs::create_dir(&directory).unwrap();
        let engine = StateLocation::Disk(directory.clone()).open().unwrap();
        let mut batch = Batch::default();
        batch.put(key::STATE, &MvccState { revision: 1, feature_level, ..Default::default() }.encode());
        engine.write(batch).unwrap();
        engine.checkpoint(&directory.join(STATE_FILES)).unwrap();
        directory
    };

    let directory = DataDir::open(&root.path().join("data")).unwrap();
    let error = open_machine(&directory)
        .unwrap()
        .install(&snapshot_at(99))
        .unwrap_err()
        .to_string();
    assert!(error.starts_with("the leader's snapshot is at feature level 99, which kuorum"), "{error}");

    let mut machine = open_machine(&directory).unwrap();
    assert_eq!((machine.feature_level(), format(directory.root()).as_str()), (1, "kuorum-storage 2\n"));
    machine.install(&snapshot_at(2)).unwrap();
    assert_eq!((machine.feature_level(), format(directory.root()).as_str()), (2, "kuorum-storage 3\n"));

    drop(machine);
    std::fs::write(directory.root().join("FORMAT"), "kuorum-storage 2\n").unwrap();
    let error = open_machine(&directory)
        .err()
        .expect("only release 0.1 leaves this behind")
        .to_string();
    assert!(error.contains("an older release has applied entries of feature level 2"), "{error}");
}

#[test]
fn level_is_not_applied_unless_the_format_was_written() {
    let root = tempfile::tempdir().unwrap();
    let directory = DataDir::open(root.path()).unwrap();
    let mut machine = open_machine(&directory).unwrap();

    // A directory cannot be replaced with a file.
    let [path, aside] = ["FORMAT", "aside"].map(|name| root.path().join(name));
    std::fs::rename(&path, &aside)
        .and_then(|()| std::fs::create_dir(&path))
        .unwrap();
    let error = machine.apply(&[entry(1, encode(raise_to(2)))]).unwrap_err().to_string();
    assert!(error.contains("FORMAT"), "{error}");
    drop(machine);
    std::fs::remove_dir(&path)
        .and_then(|()| std::fs::rename(&aside, &path))
        .unwrap();
    assert_eq!(open_machine(&directory).unwrap().feature_level(), 1);
}

#[tokio::test(start_paused = true)]
async fn member_stops_at_an_unknown_entry_at_every_start() {
    let root = tempfile::tempdir().unwrap();
    let store = embedded::start(root.path()).await.unwrap();
    Client::new(vec![store.channel()])
        .commit(vec![], vec![put("/before", "")])
        .await
        .unwrap();

    let proposal = store.member.node.propose(field(UNKNOWN_TAG, b"new").into()).await.unwrap();
    let mut reasons = vec![store.fatal().await];
    drop(proposal);
    store.shutdown().await;

    for _ in 0..2 {
        // The entry is reached during the start if its commit was saved, and after the election otherwise.
        match embedded::start(root.path()).await {
            Err(error) => reasons.push(error.to_string()),
            Ok(store) => {
                reasons.push(store.fatal().await);
                store.shutdown().await;
            }
        }
    }

    for reason in reasons {
        assert!(reason.contains("holds an unknown command") && reason.contains("upgrade this member"), "{reason}");
    }
    let (_, store) = Machine::open(StateLocation::Disk(root.path().join("state"))).unwrap();
    assert_eq!(store.counters().live_keys, 1);
}

#[tokio::test(start_paused = true)]
async fn membership_with_an_unknown_field_is_not_appended() {
    let cluster = Cluster::start(1).await;
    let config = &cluster.configs[&cluster.leader().await];
    let id = v1::LogEntry {
        id: Some(v1::LogId { index: 7, ..Default::default() }),
        payload: None,
    };

    let entry = [id.encode_to_vec(), field(4, &with_unknown_field(&v1::Membership::default()))].concat();
    let mut request =
        tonic::Request::new(tokio_stream::once(NewerRequest { parts: vec![entry], ..Default::default() }));
    let cluster_id = kuorum_raft::cluster_id(&config.initial_cluster_token);
    let to = kuorum_raft::member_id(cluster_id, &config.name, 0);
    for (key, value) in [("kuorum-cluster", cluster_id), ("kuorum-from", 2), ("kuorum-to", to)] {
        request.metadata_mut().insert(key, value.into());
    }

    Release::current().announce(request.metadata_mut());
    let mut grpc = tonic::client::Grpc::new(cluster.pki.channel(&config.listen_peer_urls[0], "m2", "kuorum:peer"));
    grpc.ready().await.unwrap();

    let codec = Codec::<NewerRequest, v1::AppendResponse>::default();
    let mut responses = grpc
        .streaming(request, "/kuorum.v1.Raft/Append".parse().unwrap(), codec)
        .await
        .unwrap();
    let refused = responses.get_mut().message().await.unwrap_err();
    assert_eq!(refused.message(), "log entry 7 holds an unknown field: upgrade the member");
    cluster.shutdown().await;
}

/// A `WriteRequest` or an `AppendRequest` of a later release.
#[derive(Message)]
struct NewerRequest {
    #[prost(bytes = "bytes", tag = "1")]
    client_id: Bytes,
    #[prost(bytes = "vec", repeated, tag = "3")]
    parts: Vec<Vec<u8>>,
    #[prost(bool, tag = "1000")]
    hint: bool,
}

#[tokio::test(start_paused = true)]
async fn transactions_with_unknown_parts_are_rejected() {
    let root = tempfile::tempdir().unwrap();
    let store = embedded::start(root.path()).await.unwrap();
    let client = Client::new(vec![store.channel()]);
    let revision = client.commit(vec![], vec![put("/before", "")]).await.unwrap();
    let parts = [newer_txns(), vec![txn(15).encode_to_vec()]].concat();
    let request = tonic::Request::new(tokio_stream::once(NewerRequest { client_id: client.id(), parts, hint: true }));
    let mut grpc = tonic::client::Grpc::new(store.channel());
    grpc.ready().await.unwrap();

    let codec = Codec::<NewerRequest, v1::WriteResponse>::default();
    let mut responses = grpc
        .streaming(request, "/kuorum.v1.Store/Write".parse().unwrap(), codec)
        .await
        .unwrap();
    let mut results = Vec::new();
    while let Some(response) = responses.get_mut().message().await.unwrap() {
        results.extend(response.results);
    }

    results.sort_by_key(|result| result.seq);
    assert_eq!(results.pop().unwrap().outcome, Some(Outcome::Committed(revision + 1)), "the known one is applied");
    assert_eq!(results.iter().map(|result| result.seq).collect::<Vec<_>>(), [11, 12, 13, 14]);

    for result in results {
        let Some(Outcome::Rejected(rejected)) = &result.outcome else {
            panic!("{result:?}")
        };
        assert!(rejected.message.starts_with("unknown operation or field"), "{rejected:?}");
    }
    assert_eq!(client.commit(vec![], vec![put("/after", "")]).await.unwrap(), revision + 2);
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn existing_cluster_is_raised_on_request_once_older_front_ends_are_gone() {
    let root = tempfile::tempdir().unwrap();
    let data = unpack(2, root.path()).join("data");
    let store = embedded::start(&data).await.unwrap();
    let client = Client::new(vec![store.channel()]);
    let mut operator = ClusterClient::new(store.channel());
    let after_revision = client.commit(vec![], vec![put("/new", "")]).await.unwrap();
    let refused = propose(&store.member.node, raise_to(SUPPORTED_LEVEL + 1)).await;
    assert_matches!(refused, Err(ProposeError::FeatureLevel(_)));

    let nameless = v1::MemberAddRequest {
        peer_urls: vec!["http://127.0.0.1:1".into()],
        ..Default::default()
    };
    let refused = operator.member_add(nameless).await.unwrap_err();
    assert!(refused.message().contains("needs feature level 2"), "{refused}");

    let open = RequestKind::Open(Open { prefix: "/".into(), after_revision, ..Default::default() });
    let requests = tokio_stream::once(v1::SessionRequest { request: Some(open) }).chain(tokio_stream::pending());
    let mut request = tonic::Request::new(requests);
    Release::current().announce(request.metadata_mut());
    let session = client.member(0).session(request).await.unwrap();
    assert_eq!(Release::from_metadata(session.metadata()), Release::current());

    let mut levels = session.into_inner().filter_map(|message| match message.ok()?.response? {
        ResponseKind::FeatureLevel(level) => Some(level),
        _ => None,
    });
    assert_eq!(levels.next().await, Some(1));

    // The suite's client announces nothing, like release 0.1.
    let older = client.session(0, "/", after_revision).await.unwrap();
    let refused = operator.raise_feature_level(v1::RaiseFeatureLevelRequest {}).await.unwrap_err();
    assert!(refused.message().contains("runs kuorum 0.1.0 (feature level 1)"), "{refused}");
    assert_eq!(format(&data), "kuorum-storage 2\n");

    drop(older);
    wait_for_status(operator.clone(), |status| status.front_ends.len() == 1).await;
    for previous_level in [1, 4] {
        let raised = operator
            .raise_feature_level(v1::RaiseFeatureLevelRequest {})
            .await
            .unwrap()
            .into_inner();
        assert_eq!(raised, v1::RaiseFeatureLevelResponse { previous_level, level: 4 });
    }
    assert_eq!((levels.next().await, format(&data).as_str()), (Some(4), "kuorum-storage 5\n"));
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn confined_front_end_does_not_block_a_raise() {
    let root = tempfile::tempdir().unwrap();
    let data = unpack(2, root.path()).join("data");
    let cluster = Cluster::start_with(1, |config| {
        config.name = Config::defaults().name;
        config.data_dir = data.clone();
        config.initial_cluster = String::new();
    })
    .await;
    let url = &cluster.configs["m1"].listen_client_urls[0];
    let tenant = Client::new(vec![cluster.pki.channel(url, "tenant", "kuorum:front-end:/a")]);
    let revision = tenant.commit(vec![], vec![put("/a/x", "")]).await.unwrap();
    let mut session = tenant.session(0, "/a/", revision).await.unwrap();
    session.fence().await.unwrap();

    let mut operator = cluster.operator("m1");
    let listed = operator
        .status(v1::StatusRequest::default())
        .await
        .unwrap()
        .into_inner()
        .front_ends;
    assert_eq!(Vec::from_iter(listed.iter().map(|front_end| front_end.supported_feature_level)), [1]);

    let mut as_leader = tonic::Request::new(v1::StatusRequest::default());
    as_leader
        .metadata_mut()
        .insert("kuorum-unconfined-only", "true".parse().unwrap());
    assert_eq!(operator.status(as_leader).await.unwrap().into_inner().front_ends, []);

    let raised = operator
        .raise_feature_level(v1::RaiseFeatureLevelRequest {})
        .await
        .unwrap()
        .into_inner();
    assert_eq!(raised, v1::RaiseFeatureLevelResponse { previous_level: 1, level: 4 });

    session.fence().await.unwrap();
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn new_cluster_raises_its_level_and_admits_no_older_member() {
    let cluster = Cluster::start(3).await;
    for name in cluster.names() {
        wait_for_status(cluster.operator(&name), |status| status.feature_level == SUPPORTED_LEVEL).await;
        assert_eq!(format(&cluster.configs[&name].data_dir), "kuorum-storage 5\n");
    }

    let config = &cluster.configs["m1"];
    let older = v1::MeetRequest {
        cluster_id: kuorum_raft::cluster_id(&config.initial_cluster_token),
        founder: Some(v1::Founder { name: "m4".into(), directory_id: 4, ..Default::default() }),
        ..Default::default()
    };
    let mut peer = BootstrapClient::new(cluster.pki.channel(&config.listen_peer_urls[0], "m4", "kuorum:peer"));
    let refused = peer.meet(older).await.unwrap_err();
    assert_eq!(refused.message(), "the cluster is at feature level 4: upgrade this member");
    cluster.shutdown().await;
}
