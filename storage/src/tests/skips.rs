//! A store that starts as a whole skips the revisions that it may have used before its disks were put back.

use kuorum_proto::release::SKIP_LEVEL;
use kuorum_proto::v1::{self, Position, Skips};
use kuorum_storage_testing::{Client, put, put_with_ttl};
use kuorum_test_support::wait::until_true;
use tonic::Code;

use super::cluster::Cluster;
use super::crash::copy;
use super::history::{identity, read_at, wait_for_status};
use super::prefixes::range;
use crate::config::{Config, Retention};

async fn start(members: usize, adjust: impl Fn(&mut Config)) -> Cluster {
    let cluster = Cluster::start_with(members, adjust).await;
    wait_for_status(&cluster, "m1", |status| status.feature_level >= SKIP_LEVEL).await;
    identity(&cluster, "m1").await;
    cluster
}

/// What happens to the members' directories while all of them are stopped.
#[derive(Clone, Copy)]
enum Disks {
    Untouched,
    Copied,
    PutBack,
}

async fn restart(cluster: &mut Cluster, disks: Disks) {
    for name in cluster.names() {
        cluster.stop(&name).await;
    }

    for name in cluster.names() {
        let data = &cluster.configs[&name].data_dir;
        match disks {
            Disks::Untouched => {}
            Disks::Copied => copy(data, &data.with_extension("copy")),
            Disks::PutBack => {
                std::fs::remove_dir_all(data).unwrap();
                copy(&data.with_extension("copy"), data);
            }
        }
        cluster.launch(&name).await;
    }
}

async fn write(cluster: &Cluster) -> u64 {
    Client::new(cluster.front_end())
        .commit(vec![], vec![put("/a", "")])
        .await
        .unwrap()
}

/// Returns the skips, on which all members must agree.
async fn skips(cluster: &Cluster) -> Skips {
    cluster.leader().await;
    let client = Client::new(cluster.front_end());
    let mut all = Vec::new();
    for member in 0..client.members() {
        let request = v1::RangeRequest { linearizable: true, ..range("/a", "") };
        let mut chunks = client.member(member).range(request).await.unwrap().into_inner();
        all.push(chunks.message().await.unwrap().unwrap().skips.unwrap());
    }
    all.dedup();
    assert_eq!(all.len(), 1, "{all:?}");
    all.remove(0)
}

#[tokio::test(start_paused = true)]
async fn no_lost_revision_is_used_again_however_often_the_disks_are_put_back() {
    for members in [1, 3] {
        let mut cluster = start(members, |_| {}).await;
        let kept = write(&cluster).await;
        restart(&mut cluster, Disks::Copied).await;

        let mut lost = Vec::new();
        for _ in 0..2 {
            lost.extend([write(&cluster).await, write(&cluster).await]);
            restart(&mut cluster, Disks::PutBack).await;

            let new = write(&cluster).await;
            let skips = skips(&cluster).await;
            assert!(lost.iter().all(|lost| skips.end_of(*lost) == Some(new - 1)), "{lost:?} {skips:?}");
            assert_eq!([kept, new - 1, new].map(|used| skips.end_of(used)), [None; 3]);
            assert!(new < 1 << 53);
            lost.push(new);
        }
        cluster.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_expiry_takes_no_revision_before_the_skip() {
    let mut cluster = start(1, |_| {}).await;
    let ops = vec![put_with_ttl("/a", "", 1)];
    let kept = Client::new(cluster.front_end()).commit(vec![], ops).await.unwrap();
    restart(&mut cluster, Disks::Untouched).await;

    wait_for_status(&cluster, "m1", |status| status.revision > kept && status.live_keys == 0).await;
    assert_eq!(skips(&cluster).await.skips[0].from, kept);
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn only_a_front_end_that_has_seen_a_skipped_revision_ends_the_history() {
    let mut cluster = start(1, |_| {}).await;
    let history = identity(&cluster, "m1").await;
    let at = |revision| Position { history: Some(history), revision, fingerprints: Vec::new() };
    let kept = write(&cluster).await;
    restart(&mut cluster, Disks::Copied).await;
    let lost = write(&cluster).await;
    restart(&mut cluster, Disks::PutBack).await;
    let new = write(&cluster).await;

    let channel = cluster.front_end().remove(0);
    assert_eq!(read_at(&channel, &at(kept)).await, Code::Ok);
    let mut session = Client::new(cluster.front_end()).session(0, "/", kept).await.unwrap();
    assert_eq!(session.fence().await, Ok(new));
    assert_eq!((session.events.len(), session.skips.end_of(lost)), (1, Some(new - 1)));

    assert_eq!(read_at(&channel, &at(lost)).await, Code::FailedPrecondition, "a new history has begun");
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_skips_nothing() {
    let mut cluster = start(3, |_| {}).await;
    let first = write(&cluster).await;
    for name in cluster.names() {
        cluster.stop(&name).await;
        cluster.launch(&name).await;
        cluster.leader().await;
        assert_eq!(skips(&cluster).await, Skips::default());
        write(&cluster).await;
    }
    assert_eq!(write(&cluster).await, first + 4);
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn compaction_by_count_keeps_as_many_changes_across_a_skip() {
    let mut cluster = start(1, |config| {
        config.auto_compaction_mode = "revision".into();
        config.auto_compaction_retention = Retention::Revisions(3);
    })
    .await;
    let before = [write(&cluster).await, write(&cluster).await, write(&cluster).await];
    restart(&mut cluster, Disks::Untouched).await;
    write(&cluster).await;

    let compacted = async || wait_for_status(&cluster, "m1", |_| true).await.compact_revision;
    until_true("the compaction", async || compacted().await >= before[0]).await;
    assert_eq!(compacted().await, before[0]);
    cluster.shutdown().await;
}
