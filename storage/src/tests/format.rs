//! Checks that data directories written by earlier versions still open intact. Each archive in `formats/` contains
//! `data/` (a directory after a crash), `restored/` (a member restored from a snapshot of it) and the `hash` of their
//! contents.
//!
//! To create a format's archive, run `cargo test --release -p kuorum-storage --lib -- --ignored --nocapture
//! write_an_archive` in the last version that writes that format.

use std::path::{Path, PathBuf};
use std::process::Command;

use bytes::Bytes;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::txn_result::Outcome;
use kuorum_proto::v1::{self, WriteRequest};
use kuorum_storage_testing::{Client, delete, put, put_with_ttl};
use tonic::transport::Channel;

use crate::config::Config;
use crate::member::embedded::Embedded;
use crate::snapshot::{self, RestoreOptions};

const KEYS: usize = 120;
/// Revisions: one is the empty store, then one for each write.
const COMPACTED: u64 = 1 + KEYS as u64;
const LAST: u64 = COMPACTED + 2 * (KEYS as u64 / 3) + 2;
/// A TTL that outlasts the archives.
const CENTURY_SECONDS: u64 = 100 * 365 * 86_400;
const CLIENT_ID: &[u8; 16] = b"a known client's";

fn key(i: usize) -> String {
    format!("/format/{i:03}")
}

fn value(i: usize, version: u64) -> Vec<u8> {
    format!("value {version} of {i} ").repeat(8).into_bytes()
}

/// Returns a transaction whose outcome is recorded in the client table.
fn recorded_txn() -> WriteRequest {
    let txn = v1::Txn {
        seq: 7,
        compares: vec![],
        ops: vec![put("/remembered", "once")],
    };
    WriteRequest {
        client_id: Bytes::from_static(CLIENT_ID),
        acked_below: 0,
        txns: vec![txn],
        position: None,
    }
}

async fn send_recorded_txn(client: &Client) -> Option<Outcome> {
    let mut responses = client
        .member(0)
        .write(tokio_stream::once(recorded_txn()))
        .await
        .unwrap()
        .into_inner();
    responses.message().await.unwrap().unwrap().results.pop()?.outcome
}

/// Every key is written, then a third each is changed and deleted.
async fn fill(client: &Client, cluster: &mut ClusterClient<Channel>) {
    let commit = async |op| client.commit(vec![], vec![op]).await.unwrap();
    for i in 0..KEYS {
        commit(put(&key(i), value(i, 1))).await;
    }

    cluster.compact(v1::CompactRequest { revision: COMPACTED }).await.unwrap();
    for i in (0..KEYS).step_by(3) {
        commit(put(&key(i), value(i, 2))).await;
        commit(delete(&key(i + 1))).await;
    }
    assert_eq!(commit(put_with_ttl("/leased", "for a century", CENTURY_SECONDS)).await, LAST - 1);
    assert_eq!(send_recorded_txn(client).await, Some(Outcome::Committed(LAST)));
}

fn run(command: &str, arguments: &[&Path]) {
    let mut words = command.split(' ');
    let status = Command::new(words.next().unwrap())
        .args(words)
        .args(arguments)
        .status()
        .unwrap();
    assert!(status.success(), "{command}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run in the last version that writes a format"]
async fn write_an_archive() {
    let root = tempfile::tempdir().unwrap();
    let live = root.path().join("live");
    let kept = root.path().join("kept");
    std::fs::create_dir(&kept).unwrap();
    let (store, client, mut cluster) = open(live.clone()).await;
    fill(&client, &mut cluster).await;

    let hash = cluster
        .hash_kv(v1::HashKvRequest { revision: LAST })
        .await
        .unwrap()
        .into_inner()
        .hash;

    let mut chunks = cluster.snapshot(v1::SnapshotRequest::default()).await.unwrap().into_inner();
    let file = root.path().join("snapshot");
    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.message().await.unwrap() {
        bytes.extend_from_slice(&chunk.data);
    }

    std::fs::write(&file, bytes).unwrap();
    // The files of a running store are what a crash leaves.
    run("cp -a", &[&live, &kept.join("data")]);
    store.shutdown().await;

    let restored = root.path().join("restored");
    let config = Config::defaults();
    let options = RestoreOptions {
        data_dir: restored.clone(),
        name: config.name.clone(),
        initial_cluster: [(config.name, config.listen_peer_urls)].into(),
        initial_cluster_token: config.initial_cluster_token,
    };
    snapshot::restore(&file, &options).unwrap();

    let (store, client, _) = open(restored.clone()).await;
    check_keys(&client, 0).await;
    run("cp -a", &[&restored, &kept.join("restored")]);
    store.shutdown().await;
    let archive = std::env::temp_dir().join("format.tar.gz");
    std::fs::write(kept.join("hash"), hash.to_string()).unwrap();
    run("tar --owner=0 --group=0 -C", &[&kept, Path::new("-czf"), &archive, Path::new(".")]);
    println!("written: {}", archive.display());
}

/// Unpacks an archive of `formats/`.
pub(super) fn unpack(format: u32, into: &Path) -> PathBuf {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("src/tests/formats/{format}.tar.gz"));
    run("tar -xzf", &[&archive, Path::new("-C"), into]);
    into.to_path_buf()
}

async fn open(directory: PathBuf) -> (Embedded, Client, ClusterClient<Channel>) {
    // Snapshot often enough that the directory contains one.
    let config = Config {
        data_dir: directory,
        snapshot_count: 100,
        ..Config::defaults()
    };
    let store = Embedded::with_config(config).await.unwrap();
    let client = Client::new(vec![store.channel()]);
    let cluster = ClusterClient::new(store.channel());
    (store, client, cluster)
}

/// Checks every key's value at `revision` (0 for the current one).
async fn check_keys(client: &Client, revision: u64) {
    let request = v1::RangeRequest {
        start: "/format/".into(),
        end: "/format0".into(),
        revision,
        linearizable: true,
        ..v1::RangeRequest::default()
    };
    let (_, actual, ..) = client.range(0, request).await.unwrap();
    let changed = revision == 0 || revision >= LAST;
    let expected = (0..KEYS).filter(|i| !changed || i % 3 != 1);
    let expected: Vec<_> = expected
        .map(|i| (key(i), value(i, if changed && i % 3 == 0 { 2 } else { 1 })))
        .collect();

    let actual: Vec<_> = actual
        .into_iter()
        .map(|kv| (String::from_utf8(kv.key.to_vec()).unwrap(), kv.value.to_vec()))
        .collect();
    assert_eq!(actual, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn format_2_directory_opens_intact() {
    let root = tempfile::tempdir().unwrap();
    let data = unpack(2, root.path()).join("data");

    // The hash that the writing version reported.
    let original_hash: u64 = std::fs::read_to_string(root.path().join("hash")).unwrap().parse().unwrap();
    // The first start may migrate the format, and the second reads the result.
    for start in 0..2 {
        let (store, client, mut cluster) = open(data.clone()).await;
        check_keys(&client, 0).await;
        check_keys(&client, COMPACTED).await;

        let hash = cluster
            .hash_kv(v1::HashKvRequest { revision: LAST })
            .await
            .unwrap()
            .into_inner();
        assert_eq!((hash.hash, hash.compact_revision), (original_hash, COMPACTED));

        let request = v1::HistoryRequest {
            prefix: "/".into(),
            after_revision: COMPACTED,
            up_to_revision: LAST,
            ..Default::default()
        };
        let events = client.history(0, request).await.unwrap();
        let revisions: Vec<u64> = events.iter().map(|event| event.revision).collect();
        assert_eq!(revisions, (COMPACTED + 1..=LAST).collect::<Vec<_>>());

        let leased = v1::RangeRequest { start: "/leased".into(), ..v1::RangeRequest::default() };
        assert_eq!(client.range(0, leased).await.unwrap().1.len(), 1);

        // Idle clients are evicted, which may have happened by the second start.
        if start == 0 {
            assert_eq!(send_recorded_txn(&client).await, Some(Outcome::Committed(LAST)), "it is not applied again");
        }
        assert_eq!(client.commit(vec![], vec![put("/new", "")]).await.unwrap(), LAST + 1 + start);
        store.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_format_2_directory_opens_intact() {
    let root = tempfile::tempdir().unwrap();
    let (store, client, _) = open(unpack(2, root.path()).join("restored")).await;
    check_keys(&client, 0).await;
    assert_eq!(client.commit(vec![], vec![put("/new", "")]).await.unwrap(), LAST + (1 << 30) + 1);
    store.shutdown().await;
}
