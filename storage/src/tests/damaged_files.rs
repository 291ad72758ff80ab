//! A member that meets a damaged file at run time stops, whatever reads the file, and the damage does not spread.

use std::fs;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use kuorum_proto::v1::{self, txn_result::Outcome};
use kuorum_storage_testing::{Client, compare, put};

use super::catch_up::{caught_up, outrun_log, short_log};
use super::cluster::Cluster;
use crate::config::Config;

const KEYS: usize = 8;
/// Each value fills a block of its own, and all of them fit into one table file.
const VALUE_BYTES: usize = 100_000;

/// Writes incompressible values, so that they can be found in the files.
async fn write_values(client: &Client) -> Vec<Vec<u8>> {
    let values: Vec<Vec<u8>> = (0..KEYS).map(|_| (0..VALUE_BYTES).map(|_| rand::random()).collect()).collect();
    for (index, value) in values.iter().enumerate() {
        client
            .commit(vec![], vec![put(&format!("/value/{index}"), value.clone())])
            .await
            .unwrap();
    }
    values
}

/// Replaces `from` with `to` in the files below `path`, in place.
fn replace(path: &Path, from: &[u8], to: &[u8]) {
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        replace(&entry.path(), from, to);
    }

    // A running member may have deleted the file since.
    let Ok(mut file) = fs::OpenOptions::new().read(true).write(true).open(path) else {
        return;
    };

    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).unwrap();
    for offset in memchr::memmem::find_iter(&bytes, from) {
        file.write_all_at(to, offset as u64).unwrap();
    }
}

/// Returns a part of `value`, and the same with one bit flipped.
fn sound_and_damaged(value: &[u8]) -> (&[u8], Vec<u8>) {
    let sound = &value[1000..1100];
    (sound, [&[sound[0] ^ 1], &sound[1..]].concat())
}

fn damage(path: &Path, value: &[u8]) {
    let (sound, damaged) = sound_and_damaged(value);
    replace(path, sound, &damaged);
}

fn repair(path: &Path, value: &[u8]) {
    let (sound, damaged) = sound_and_damaged(value);
    replace(path, &damaged, sound);
}

fn database(cluster: &Cluster, name: &str) -> PathBuf {
    cluster.configs[name].data_dir.join("state/1")
}

/// Returns a running single member whose table file has a damaged value: the current one of `/value/4`, or a former
/// one.
async fn damaged_member(is_overwritten: bool) -> (Cluster, Vec<u8>) {
    let mut cluster = Cluster::start(1).await;
    let client = Client::new(cluster.front_end());
    let value = write_values(&client).await.swap_remove(4);
    if is_overwritten {
        for index in 0..KEYS {
            client.commit(vec![], vec![put(&format!("/value/{index}"), "")]).await.unwrap();
        }
    }

    cluster.stop("m1").await;
    damage(&database(&cluster, "m1"), &value);
    cluster.launch("m1").await;
    cluster.leader().await;
    (cluster, value)
}

async fn assert_stops(cluster: &mut Cluster, name: &str) {
    let line = cluster.wait_for_exit(name).await;
    assert!(line.contains("data directory is corrupt") && line.contains("checksum mismatch"), "{line}");
    assert!(line.contains("Do not delete the data directory") && line.contains("--skip-damaged"), "{line}");
}

/// A member that finds damage responds with DATA_LOSS, unless it has closed the connection first.
#[track_caller]
pub(super) fn assert_data_loss<T: std::fmt::Debug>(outcome: Result<T, tonic::Status>) {
    let status = outcome.unwrap_err();
    // Only transport errors have a source.
    let is_disconnected = std::error::Error::source(&status).is_some();
    assert!(status.code() == tonic::Code::DataLoss || is_disconnected, "{status:?}");
}

fn everything() -> v1::RangeRequest {
    v1::RangeRequest { start: "/".into(), end: "0".into(), ..Default::default() }
}

#[tokio::test(start_paused = true)]
async fn a_read_stops_the_member_until_the_files_are_sound() {
    let (mut cluster, value) = damaged_member(false).await;
    assert_data_loss(Client::new(cluster.front_end()).range(0, everything()).await);
    let line = cluster.wait_for_exit("m1").await;
    assert!(line.contains(".sst") && line.contains("run `kuorum ctl member replace m1`"), "{line}");

    cluster.launch("m1").await;
    assert_stops(&mut cluster, "m1").await;

    repair(&database(&cluster, "m1"), &value);
    cluster.launch("m1").await;
    cluster.leader().await;
    assert_eq!(Client::new(cluster.front_end()).range(0, everything()).await.unwrap().1.len(), KEYS);
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_hash_stops_the_member() {
    let (mut cluster, _) = damaged_member(false).await;
    assert_data_loss(cluster.operator("m1").hash_kv(v1::HashKvRequest::default()).await);
    assert_stops(&mut cluster, "m1").await;
}

#[tokio::test(start_paused = true)]
async fn a_write_stops_the_member() {
    let (mut cluster, _) = damaged_member(false).await;
    let client = Client::new(cluster.front_end());
    // A conflict returns the value, whereas a put would replace a blob without reading it.
    let conflict = client.write(vec![compare("/value/4", 0)], vec![put("/value/4", "")]);
    tokio::select! {
        Ok(Outcome::Failed(_) | Outcome::Committed(_)) = conflict => panic!("the transaction was applied"),
        () = assert_stops(&mut cluster, "m1") => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_of_the_change_log_stops_the_member() {
    let (mut cluster, _) = damaged_member(true).await;
    let request = v1::HistoryRequest {
        after_revision: 1,
        up_to_revision: 1 + KEYS as u64,
        ..Default::default()
    };
    assert_data_loss(Client::new(cluster.front_end()).history(0, request).await);
    assert_stops(&mut cluster, "m1").await;
}

#[tokio::test(start_paused = true)]
async fn a_background_compaction_stops_the_member() {
    let (mut cluster, _) = damaged_member(true).await;
    let client = Client::new(cluster.front_end());
    // None of these writes reads the damaged block, but RocksDB merges their files with the damaged one.
    let writes = async {
        while client.commit(vec![], vec![put("/other", vec![1; 1 << 20])]).await.is_ok() {}
        std::future::pending().await
    };
    tokio::select! {
        () = writes => {}
        () = assert_stops(&mut cluster, "m1") => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_change_log_is_not_saved_in_a_backup() {
    let (mut cluster, _) = damaged_member(true).await;
    let mut chunks = cluster
        .operator("m1")
        .snapshot(v1::SnapshotRequest::default())
        .await
        .unwrap()
        .into_inner();
    assert_data_loss(chunks.message().await);
    assert_stops(&mut cluster, "m1").await;
}

/// Stops a follower of three members, writes values, and returns the cluster, its leader, the follower and a value.
async fn with_a_follower_behind(adjust: fn(&mut Config)) -> (Cluster, String, String, Vec<u8>) {
    // A spurious election would make the sound member send the data.
    let mut cluster = Cluster::start_with(3, |config| {
        adjust(config);
        config.election_timeout = 2000;
    })
    .await;
    let leader = cluster.leader().await;
    let follower = cluster.names().into_iter().find(|name| *name != leader).unwrap();
    cluster.stop(&follower).await;
    let value = write_values(&Client::new(cluster.front_end())).await.swap_remove(4);
    (cluster, leader, follower, value)
}

#[tokio::test(start_paused = true)]
async fn a_damaged_snapshot_stops_its_sender_and_not_its_receiver() {
    let (mut cluster, leader, follower, value) = with_a_follower_behind(short_log).await;
    outrun_log(&cluster, &leader, &Client::new(cluster.front_end())).await;
    for directory in ["state", "snapshots"] {
        damage(&cluster.configs[&leader].data_dir.join(directory), &value);
    }
    cluster.launch(&follower).await;
    assert_stops(&mut cluster, &leader).await;

    caught_up(&cluster, &follower).await;
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_log_entry_stops_the_leader_and_another_one_repairs_the_follower() {
    let (mut cluster, leader, follower, value) = with_a_follower_behind(|_| {}).await;
    // Push the values out of the entries that are held in memory, and their segment out of use.
    let client = Client::new(cluster.front_end());
    for _ in 0..5 {
        client.commit(vec![], vec![put("/other", vec![1; 1 << 20])]).await.unwrap();
    }

    damage(&cluster.configs[&leader].data_dir.join("raft-log"), &value);
    cluster.launch(&follower).await;
    assert_stops(&mut cluster, &leader).await;

    caught_up(&cluster, &follower).await;
    cluster.shutdown().await;
}
