//! Runs the contract suite in memory, on RocksDB and on three members, and openraft's suite on the log and state
//! machine.

use std::time::Duration;

use kuorum_proto::v1;
use kuorum_raft_testing::MemoryLog;
use kuorum_storage_testing::{Client, contract, in_memory, put};
use kuorum_test_support::wait::until_true;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

use super::cluster::Cluster;
use super::embedded;
use crate::config::{Config, Retention};
use crate::engine::{LogTuning, RaftLog, StateLocation};
use crate::machine::Machine;
use crate::member::Member;
use crate::member::embedded::Embedded;
use crate::transport::listen::Connection;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_memory() {
    let directory = tempfile::tempdir().unwrap();
    let config = Config {
        data_dir: directory.path().join("data"),
        ..Config::defaults()
    };

    let open_storage = |_: &crate::engine::data_dir::DataDir| Ok((MemoryLog::default(), in_memory()));
    let member = Member::open_on(&config, None, open_storage).await.unwrap();
    let (connections, waiting) = tokio::sync::mpsc::channel(16);
    let incoming = ReceiverStream::new(waiting).map(|io| Ok::<_, std::io::Error>(Connection::pipe(io)));
    let server = tokio::spawn(member.client_router().serve_with_incoming(incoming));
    let connector = crate::member::embedded::Connector::from_queue(connections);
    contract::run(vec![connector.channel()]).await.unwrap();
    member.shutdown().await;
    server.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_rocksdb_before_and_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let store = Embedded::start(directory.path()).await.unwrap();
    contract::run(vec![store.channel()]).await.unwrap();
    let client = Client::new(vec![store.channel()]);
    let last = client.commit(vec![], vec![put("/restart", "kept")]).await.unwrap();
    store.shutdown().await;

    let store = Embedded::start(directory.path()).await.unwrap();
    let client = Client::new(vec![store.channel()]);
    let request = v1::RangeRequest {
        start: "/restart".into(),
        linearizable: true,
        ..Default::default()
    };
    let (_, kvs, ..) = client.range(0, request).await.unwrap();
    assert_eq!(Vec::from_iter(kvs.iter().map(|kv| kv.mod_revision)), [last]);
    assert!(client.commit(vec![], vec![put("/restart", "")]).await.unwrap() > last);
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn on_three_members() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    contract::run(cluster.front_end()).await.unwrap();
    cluster.assert_same_hash().await;

    // Request the compaction from a follower, which must forward it.
    let follower = cluster.names().into_iter().find(|n| *n != leader).unwrap();
    let client = Client::new(cluster.front_end());
    let revision = client.commit(vec![], vec![put("/compact", "")]).await.unwrap();
    let response = cluster
        .operator(&follower)
        .compact(v1::CompactRequest { revision })
        .await
        .unwrap()
        .into_inner();
    assert_eq!(response.compact_revision, revision);

    for member in 0..3 {
        client.session(member, "/", revision).await.unwrap().fence().await.unwrap();
    }

    contract::compacted(&client, revision).await.unwrap();
    let beyond = cluster
        .operator(&follower)
        .compact(v1::CompactRequest { revision: revision + 1000 })
        .await;
    assert_eq!(beyond.unwrap_err().code(), tonic::Code::OutOfRange);

    cluster.assert_same_hash().await;
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn change_log_is_compacted_by_time() {
    let directory = tempfile::tempdir().unwrap();
    let config = Config {
        data_dir: directory.path().into(),
        auto_compaction_retention: Retention::Period(Duration::from_secs(1)),
        ..Config::defaults()
    };

    let store = embedded::with_config(config).await.unwrap();
    let client = Client::new(vec![store.channel()]);
    let revision = client.commit(vec![], vec![put("/a", "1")]).await.unwrap();
    let mut session = client.session(0, "/", revision - 1).await.unwrap();
    until_true("the first revision is compacted", async || {
        client.commit(vec![], vec![put("/a", "2")]).await.unwrap();
        let request = v1::RangeRequest { start: "/a".into(), revision, ..Default::default() };
        client
            .range(0, request)
            .await
            .is_err_and(|s| s.code() == tonic::Code::OutOfRange)
    })
    .await;
    session.fence().await.expect("a session that follows is not disturbed");
    store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn change_log_is_compacted_by_revision() {
    let directory = tempfile::tempdir().unwrap();
    let config = Config {
        data_dir: directory.path().into(),
        auto_compaction_retention: Retention::Revisions(2),
        auto_compaction_mode: "revision".into(),
        ..Config::defaults()
    };
    let store = embedded::with_config(config).await.unwrap();
    let client = Client::new(vec![store.channel()]);
    let mut last = 0;
    for _ in 0..5 {
        last = client.commit(vec![], vec![put("/a", "1")]).await.unwrap();
    }

    let read = |revision| client.range(0, v1::RangeRequest { start: "/a".into(), revision, ..Default::default() });
    let is_compacted = async || read(last - 3).await.is_err_and(|s| s.code() == tonic::Code::OutOfRange);
    until_true("the older revisions are compacted", is_compacted).await;
    read(last - 2).await.expect("the retained revisions stay readable");
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openraft_storage_suite_passes() {
    let suite = kuorum_raft_testing::suite::run(|directory| {
        let path = |name: &str| {
            let path = directory.join(name);
            std::fs::create_dir(&path).unwrap();
            path
        };
        let disk = RaftLog::open(&path("log"), LogTuning::default()).unwrap();
        let (machine, _) = Machine::open(StateLocation::Disk(path("state"))).unwrap();
        (Box::new(disk), Box::new(machine))
    });
    suite.await.unwrap();
}
