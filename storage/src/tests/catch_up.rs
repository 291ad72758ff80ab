//! Members that are behind the purged log catch up by snapshot, on real directories and under concurrent writes.

use std::path::Path;

use kuorum_proto::v1;
use kuorum_proto::v1::txn_result::Outcome;
use kuorum_proto::v1::txn_result::rejected::Code;
use kuorum_raft::ports::DiskSpace;
use kuorum_storage_testing::{Client, delete, put};
use kuorum_test_support::wait::until_true;

use super::cluster::Cluster;
use super::embedded;
use crate::config::Config;
use crate::snapshot::{self, RestoreOptions};

/// Retains so few log entries that a member that misses a few writes needs a snapshot.
pub(super) fn short_log(config: &mut Config) {
    config.snapshot_count = 20;
    config.snapshot_catchup_entries = 5;
}

pub(super) async fn write(client: &Client, prefix: &str, keys: usize) -> u64 {
    let mut last = 0;
    for i in 0..keys {
        last = client
            .commit(vec![], vec![put(&format!("/{prefix}/{i}"), vec![i as u8; 500])])
            .await
            .unwrap();
    }
    last
}

async fn status(cluster: &Cluster, name: &str) -> Option<v1::StatusResponse> {
    cluster
        .operator(name)
        .status(v1::StatusRequest::default())
        .await
        .ok()
        .map(tonic::Response::into_inner)
}

/// Waits until a member has applied the leader's entries and no errors are reported.
pub(super) async fn caught_up(cluster: &Cluster, name: &str) {
    until_true(&format!("{name} has caught up"), async || {
        let leader = status(cluster, &cluster.leader().await).await;
        let (Some(leader), Some(member)) = (leader, status(cluster, name).await) else {
            return false;
        };

        let follower = leader.followers.iter().find(|follower| follower.name == name);
        member.applied_index >= leader.applied_index
            && member.errors.is_empty()
            && follower.is_none_or(|follower| follower.error.is_empty())
    })
    .await;
    cluster.assert_same_hash().await;
}

/// The number of the member's database. It is 1 until a snapshot is installed.
fn state_number(data_dir: &Path) -> u64 {
    std::fs::read_to_string(data_dir.join("state/CURRENT-STATE"))
        .unwrap()
        .trim()
        .parse()
        .unwrap()
}

/// Lists the files other than the current database and the newest snapshot.
fn leftovers(data_dir: &Path) -> Vec<String> {
    let current = state_number(data_dir).to_string();
    let names = |part: &str| {
        let entries = std::fs::read_dir(data_dir.join(part)).unwrap();
        entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect::<Vec<_>>()
    };
    let states = names("state")
        .into_iter()
        .filter(|name| *name != current && name != "CURRENT-STATE");

    let mut snapshots = names("snapshots");
    snapshots.sort();
    if let Some(newest) = snapshots.iter().position(|name| name.starts_with("snapshot-")) {
        snapshots.remove(newest);
    }
    states.chain(snapshots).collect()
}

/// Writes until the leader has purged its current entries. The log is purged after each snapshot, before the next is
/// built.
pub(super) async fn outrun_log(cluster: &Cluster, leader: &str, client: &Client) {
    let directory = cluster.configs[leader].data_dir.join("snapshots");
    let mut built = std::collections::BTreeSet::new();
    until_true("the leader has made three snapshots", async || {
        write(client, "without", 30).await;
        let names = std::fs::read_dir(&directory)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap());
        built.extend(names.filter(|name| name.starts_with("snapshot-")));
        built.len() > 3
    })
    .await;
}

async fn wait_for_cleanup(cluster: &Cluster, name: &str) {
    let data_dir = &cluster.configs[name].data_dir;
    until_true("the old files are gone", async || leftovers(data_dir).is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn long_absent_member_catches_up_by_snapshot() {
    let mut cluster = Cluster::start_with(3, short_log).await;
    let leader = cluster.leader().await;
    let lagging = cluster.names().into_iter().find(|name| *name != leader).unwrap();
    let client = Client::new(cluster.front_end());
    write(&client, "before", 20).await;
    cluster.stop(&lagging).await;
    outrun_log(&cluster, &leader, &client).await;

    // The member rejoins during concurrent writes.
    let writer = tokio::spawn(async move {
        let last = write(&client, "meanwhile", 60).await;
        (client, last)
    });
    cluster.launch(&lagging).await;

    let (client, last) = writer.await.unwrap();
    caught_up(&cluster, &lagging).await;
    assert_eq!(state_number(&cluster.configs[&lagging].data_dir), 2, "the member installed a snapshot");
    wait_for_cleanup(&cluster, &lagging).await;

    // The member is a voter, so another member can stop.
    let other = cluster
        .names()
        .into_iter()
        .find(|name| *name != leader && *name != lagging)
        .unwrap();
    cluster.stop(&other).await;
    assert!(write(&client, "after", 10).await > last);

    // The member also recovers after a restart.
    cluster.launch(&other).await;
    cluster.stop(&lagging).await;
    cluster.launch(&lagging).await;
    caught_up(&cluster, &lagging).await;
    cluster.shutdown().await;
}

/// Adds a member to a running cluster and waits until it has a vote.
pub(super) async fn join(cluster: &mut Cluster, name: &str, adjust: impl Fn(&mut Config)) {
    let existing = cluster.names()[0].clone();
    let mut initial = cluster.configs[&existing].initial_cluster.clone();
    cluster.configure(name);
    let config = cluster.configs.get_mut(name).unwrap();
    adjust(config);

    let peer_urls = config.listen_peer_urls.clone();
    initial.push_str(&format!(",{name}={}", peer_urls[0]));
    config.initial_cluster = initial;
    config.initial_cluster_state = "existing".into();

    let add = v1::MemberAddRequest {
        name: name.into(),
        peer_urls,
        client_urls: vec![],
        learner: false,
    };
    let members = cluster.operator(&existing).member_add(add).await.unwrap().into_inner().members;
    assert_eq!(members.len(), cluster.configs.len(), "the response lists the new member");

    cluster.launch(name).await;
    until_true("the new member has a vote", async || {
        let list = cluster.operator(&existing).member_list(v1::MemberListRequest {}).await;
        let members = list.map(|list| list.into_inner().members).unwrap_or_default();
        members.iter().any(|member| member.name == name && !member.learner)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn new_member_joins_after_log_purge() {
    let mut cluster = Cluster::start_with(3, short_log).await;
    let leader = cluster.leader().await;
    outrun_log(&cluster, &leader, &Client::new(cluster.front_end())).await;
    join(&mut cluster, "m4", short_log).await;
    caught_up(&cluster, "m4").await;
    assert_eq!(state_number(&cluster.configs["m4"].data_dir), 2, "the member installed a snapshot");

    wait_for_cleanup(&cluster, "m4").await;
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn new_member_joins_restored_cluster() {
    let cluster = Cluster::start(1).await;
    let client = Client::new(cluster.front_end());
    write(&client, "saved", 20).await;

    let kept = tempfile::tempdir().unwrap();
    let file = kept.path().join("snapshot");
    let mut chunks = cluster
        .operator("m1")
        .snapshot(v1::SnapshotRequest::default())
        .await
        .unwrap()
        .into_inner();

    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.message().await.unwrap() {
        bytes.extend_from_slice(&chunk.data);
    }

    std::fs::write(&file, bytes).unwrap();
    cluster.shutdown().await;

    let mut restored = Cluster::start(0).await;
    restored.configure("m1");
    let config = restored.configs.get_mut("m1").unwrap();
    config.initial_cluster = format!("m1={}", config.listen_peer_urls[0]);

    let options = RestoreOptions {
        data_dir: config.data_dir.clone(),
        name: config.name.clone(),
        initial_cluster: [(config.name.clone(), config.listen_peer_urls.clone())].into(),
        initial_cluster_token: config.initial_cluster_token.clone(),
    };
    snapshot::restore(&file, &options).unwrap();
    restored.launch("m1").await;
    restored.leader().await;

    // Nothing was written since the restore, so the log is empty.
    join(&mut restored, "m2", |_| {}).await;
    caught_up(&restored, "m2").await;
    let client = Client::new(restored.front_end());
    write(&client, "new", 5).await;
    caught_up(&restored, "m2").await;
    restored.shutdown().await;
}

fn is_no_space(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Rejected(rejected) if rejected.code() == Code::NoSpace)
}

#[tokio::test(start_paused = true)]
async fn full_disk_rejects_only_puts_until_space_is_freed() {
    let directory = tempfile::tempdir().unwrap();
    // Disable the disk monitor, so that only this test sets the disk status.
    let config = Config {
        data_dir: directory.path().into(),
        disk_reserve_bytes: Some(0),
        ..Config::defaults()
    };
    let store = embedded::with_config(config).await.unwrap();
    let client = Client::new(vec![store.channel()]);
    write(&client, "kept", 5).await;

    store.disk().set(true, 1000, 2000);
    assert_eq!(store.disk().get(), DiskSpace::Low);
    let rejected = client.write(vec![], vec![put("/refused", "")]).await.unwrap();
    assert!(is_no_space(&rejected), "{rejected:?}");

    let last = client
        .commit(vec![], vec![delete("/kept/0")])
        .await
        .expect("deletes make space");

    let request = v1::RangeRequest {
        start: "/".into(),
        end: "0".into(),
        linearizable: true,
        ..v1::RangeRequest::default()
    };
    let (revision, kvs, ..) = client.range(0, request).await.unwrap();
    assert_eq!((revision, kvs.len()), (last, 4));

    let mut operator = v1::cluster_client::ClusterClient::new(store.channel());
    operator
        .compact(v1::CompactRequest { revision: last })
        .await
        .expect("compaction makes space");

    let status = operator.status(v1::StatusRequest::default()).await.unwrap().into_inner();
    let id = status.member.unwrap().id;
    assert_eq!(status.alarms, [format!("{id}:NOSPACE")]);
    assert!(status.errors[0].contains("the disk is full"), "{:?}", status.errors);

    store.disk().set(false, 3000, 2000);
    client
        .commit(vec![], vec![put("/taken", "")])
        .await
        .expect("no restart, no disarming");
    let status = operator.status(v1::StatusRequest::default()).await.unwrap().into_inner();
    assert_eq!((status.alarms.len(), status.errors.len()), (0, 0));
    store.shutdown().await;
}
