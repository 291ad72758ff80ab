//! The feature levels that members announce, and the exclusion of members below the cluster's level.

use kuorum_proto::release::{Release, SUPPORTED_LEVEL};
use kuorum_test_support::wait::until_true;

use crate::harness::Cluster;

async fn wait_for_announced_level(cluster: &Cluster, level: Option<u64>) {
    let leader = cluster.leader().await.node();
    until_true(format!("the announced level {level:?}"), async || leader.announced_level() == level).await;
}

#[tokio::test(start_paused = true)]
async fn announcement_does_not_outlive_a_rollback() {
    let mut cluster = Cluster::start(3).await;
    wait_for_announced_level(&cluster, Some(SUPPORTED_LEVEL)).await;
    let follower = cluster.followers().await[0].index;
    assert_eq!(cluster.member(follower).node().announced_level(), None);

    for release in [Release::new(1, "older"), Release::current()] {
        cluster.kill(follower).await;
        wait_for_announced_level(&cluster, None).await;
        cluster.set_release(follower, release.clone());
        cluster.restart(follower).await;
        wait_for_announced_level(&cluster, Some(release.level)).await;
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn member_below_the_level_gets_no_entries_until_it_is_upgraded() {
    let mut cluster = Cluster::start(3).await;
    let older = cluster.followers().await[0].index;
    cluster.kill(older).await;
    cluster
        .running()
        .for_each(|member| member.machine.set_feature_level(SUPPORTED_LEVEL));
    let mut expected = cluster.propose_many("raised", 1).await;
    cluster.converge().await;

    cluster.set_release(older, Release::new(1, "older"));
    cluster.restart(older).await;
    expected.extend(cluster.propose_many("later", 5).await);

    let is_refusal = |error: &str| error.contains("but the member runs kuorum older (feature level 1)");
    let followers = || cluster.running().flat_map(|member| member.node().lag().followers);
    until_true("the leader to report the member", async || {
        followers().any(|f| f.error.as_deref().is_some_and(is_refusal))
    })
    .await;
    assert!(cluster.member(older).machine.commands().is_empty());

    cluster.kill(older).await;
    cluster.set_release(older, Release::current());
    cluster.restart(older).await;
    cluster.converge().await;
    assert_eq!(cluster.member(older).machine.commands(), expected);
    cluster.stop().await;
}
