//! No copy of the data reports success while it lacks something, although every checksum holds.

use std::assert_matches;
use std::fs;
use std::path::{Path, PathBuf};

use kuorum_proto::v1;
use kuorum_proto::v1::backup_client::BackupClient;
use kuorum_raft::last_snapshot_entry;
use kuorum_raft::ports::{LogEntry, LogId, Payload, StateMachine};
use kuorum_storage_testing::damage::{lose_row, tear_manifest};
use kuorum_storage_testing::{Client, put};
use tonic::{Status, Streaming};

use super::catch_up::{caught_up, outrun_log, short_log, write};
use super::cluster::Cluster;
use super::damaged_files::assert_data_loss;
use crate::engine::{Error, StateLocation};
use crate::machine::{Machine, STATE_FILES};
use crate::mvcc::key;
use crate::snapshot::{LocalSnapshot, LogUse};

fn database(cluster: &Cluster, name: &str) -> PathBuf {
    cluster.configs[name].data_dir.join("state/1")
}

async fn drain<T>(response: Result<tonic::Response<Streaming<T>>, Status>) -> Result<(), Status> {
    let mut stream = response?.into_inner();
    while stream.message().await?.is_some() {}
    Ok(())
}

async fn save(cluster: &Cluster, local: bool) -> Result<(), Status> {
    drain(cluster.operator("m1").snapshot(v1::SnapshotRequest { local }).await).await
}

async fn assert_stops(cluster: &mut Cluster, name: &str, problem: &str) {
    let line = cluster.wait_for_exit(name).await;
    assert!(line.contains("data directory is corrupt") && line.contains(problem), "{line}");
}

async fn count_keys(cluster: &Cluster, prefix: &str) -> u64 {
    let start = format!("/{prefix}/").into();
    let end = format!("/{prefix}0").into();
    let request = v1::RangeRequest { start, end, linearizable: true, ..Default::default() };
    Client::new(cluster.front_end()).range(0, request).await.unwrap().2
}

#[tokio::test(start_paused = true)]
async fn a_torn_manifest_fails_a_save_and_a_restart_repairs_it_from_the_log() {
    for local in [false, true] {
        let mut cluster = Cluster::start(1).await;
        for prefix in ["first", "second"] {
            write(&Client::new(cluster.front_end()), prefix, 5).await;
            save(&cluster, local).await.unwrap();
        }

        tear_manifest(&database(&cluster, "m1"));
        assert_data_loss(save(&cluster, local).await);
        assert_stops(&mut cluster, "m1", "the MANIFEST does not list the table file").await;

        cluster.launch("m1").await;
        cluster.leader().await;
        assert_eq!(count_keys(&cluster, "second").await, 5);
        save(&cluster, local).await.unwrap();
        cluster.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_torn_manifest_does_not_replace_the_raft_snapshot() {
    let mut cluster = Cluster::start_with(1, short_log).await;
    let client = Client::new(cluster.front_end());
    let data_dir = cluster.configs["m1"].data_dir.clone();
    write(&client, "first", 5).await;
    save(&cluster, false).await.unwrap();
    tear_manifest(&database(&cluster, "m1"));

    let writes = async {
        while client.commit(vec![], vec![put("/other", "")]).await.is_ok() {}
        std::future::pending().await
    };
    tokio::select! {
        () = writes => {}
        () = assert_stops(&mut cluster, "m1", "MANIFEST") => {}
    }
    assert_eq!(last_snapshot_entry(&data_dir.join("snapshots")), None, "the log is purged only behind a snapshot");

    cluster.launch("m1").await;
    cluster.leader().await;
    assert_eq!(count_keys(&cluster, "first").await, 5);
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_incomplete_raft_snapshot_stops_its_sender_and_not_its_receiver() {
    // A spurious election would make the sound member send the data.
    let mut cluster = Cluster::start_with(3, |config| {
        short_log(config);
        config.election_timeout = 2000;
    })
    .await;
    let leader = cluster.leader().await;
    let follower = cluster.names().into_iter().find(|name| *name != leader).unwrap();
    cluster.stop(&follower).await;
    outrun_log(&cluster, &leader, &Client::new(cluster.front_end())).await;

    // The paused clock advances only when the member has finished its last snapshot.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    for snapshot in fs::read_dir(cluster.configs[&leader].data_dir.join("snapshots")).unwrap() {
        tear_manifest(&snapshot.unwrap().path().join(STATE_FILES));
    }
    cluster.launch(&follower).await;
    assert_stops(&mut cluster, &leader, "").await;

    caught_up(&cluster, &follower).await;
    cluster.shutdown().await;
}

#[test]
fn a_snapshot_is_written_beside_apply_and_says_how_far_it_reaches() {
    let root = tempfile::tempdir().unwrap();
    let [state, snapshot] = ["state", "snapshot"].map(|name| root.path().join(name));
    [&state, &snapshot]
        .into_iter()
        .for_each(|directory| fs::create_dir(directory).unwrap());
    let (mut machine, _) = Machine::open(StateLocation::Disk(state)).unwrap();
    let build = machine.snapshot(&snapshot).unwrap();
    assert_eq!(fs::read_dir(&snapshot).unwrap().count(), 0, "apply has not waited for the disk");

    let id = LogId { term: 1, node_id: 1, index: 7 };
    machine.apply(&[LogEntry { id, payload: Payload::Blank }]).unwrap();
    assert_eq!(build.finish().unwrap().log_id, Some(id));
}

#[test]
fn a_snapshot_must_hold_the_entries_that_it_claims() {
    let root = tempfile::tempdir().unwrap();
    let subdirectory = |name| fs::create_dir(root.path().join(name)).map(|()| root.path().join(name)).unwrap();
    let (mut machine, _) = Machine::open(StateLocation::Disk(subdirectory("state"))).unwrap();
    let id = |index| LogId { term: 1, node_id: 1, index };
    machine.apply(&[LogEntry { id: id(7), payload: Payload::Blank }]).unwrap();

    let snapshot = subdirectory("snapshot");
    machine.snapshot(&snapshot).unwrap().finish().unwrap();
    let verifier = machine.snapshot_verifier().unwrap();
    verifier.verify_received(&snapshot, Some(id(7))).unwrap();
    let error = verifier.verify_received(&snapshot, Some(id(8))).unwrap_err();
    assert_eq!(error.to_string(), "a copy of the state machine ends at log entry 7 instead of 8");
    let error = verifier.verify_received(&snapshot, Some(id(6))).unwrap_err();
    assert!(error.to_string().contains("but its metadata says"), "{error}");

    tear_manifest(&snapshot.join(STATE_FILES));
    assert_eq!(machine.install(&snapshot).unwrap_err().kind(), std::io::ErrorKind::InvalidData);
    assert_eq!(machine.applied().unwrap().log_id, Some(id(7)));
}

#[tokio::test(start_paused = true)]
async fn a_stopped_directory_that_is_older_than_its_raft_snapshot_is_not_saved() {
    let mut cluster = Cluster::start_with(1, short_log).await;
    let data_dir = cluster.configs["m1"].data_dir.clone();
    let temporary = tempfile::tempdir().unwrap();
    let client = Client::new(cluster.front_end());
    write(&client, "first", 5).await;

    let earlier = temporary.path().join("earlier");
    cluster.stop("m1").await;
    copy_files(&database(&cluster, "m1"), &earlier);
    cluster.launch("m1").await;
    outrun_log(&cluster, &cluster.leader().await, &Client::new(cluster.front_end())).await;
    cluster.stop("m1").await;
    LocalSnapshot::of_directory(&data_dir, temporary.path(), LogUse::Skip).unwrap();

    fs::remove_dir_all(database(&cluster, "m1")).unwrap();
    copy_files(&earlier, &database(&cluster, "m1"));
    for log_use in [LogUse::Replay, LogUse::Skip] {
        let error = LocalSnapshot::of_directory(&data_dir, temporary.path(), log_use).err().unwrap();
        assert_matches!(&error, Error::Corrupt(problem) if problem.contains("is older than log entry"), "{error}");
    }

    let (_, loss) = LocalSnapshot::salvage(&data_dir, temporary.path(), LogUse::Skip).unwrap();
    assert!(loss.unwrap().may_be_outdated);
}

fn copy_files(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

/// Returns a running single member whose database has lost one of five keys.
async fn member_without_a_key() -> Cluster {
    let mut cluster = Cluster::start(1).await;
    write(&Client::new(cluster.front_end()), "key", 5).await;
    cluster.stop("m1").await;
    lose_row(&database(&cluster, "m1"), &key::current(b"/key/3"));
    cluster.launch("m1").await;
    cluster.leader().await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_missing_key_fails_a_save_a_base_and_a_hash() {
    for copy in ["save", "base", "hash"] {
        let mut cluster = member_without_a_key().await;
        let channel = cluster
            .pki
            .channel(&cluster.configs["m1"].listen_client_urls[0], "backup", "kuorum:backup");
        let outcome = match copy {
            "save" => save(&cluster, false).await,
            "base" => drain(BackupClient::new(channel).base(v1::BaseRequest {}).await).await,
            _ => cluster.operator("m1").hash_kv(v1::HashKvRequest::default()).await.map(drop),
        };
        assert_data_loss(outcome);
        assert_stops(&mut cluster, "m1", "has only 4 of its 5 keys").await;
    }
}
