//! Tests of replication in batches to the followers that a commit does not need.

use kuorum_test_support::wait::until_true;

use crate::harness::Cluster;

#[tokio::test(start_paused = true)]
async fn every_follower_applies_the_last_write_without_a_read() {
    let cluster = Cluster::start_without_timeouts(5).await;
    let commands = cluster.propose_many("a", 50).await;
    for member in cluster.running() {
        until_true("the member to apply everything", async || member.machine.commands() == commands).await;
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn either_follower_takes_over_when_the_disk_of_the_other_hangs() {
    let cluster = Cluster::start_without_timeouts(3).await;
    for (hanging, working) in [(1, 2), (2, 1), (1, 2)] {
        let _hang = cluster.member(hanging).log.hold_writes();
        for _ in 0..10 {
            let (index, _) = cluster.member(0).node().propose("a".into()).await.unwrap().await.unwrap();
            assert!(cluster.member(working).log.last_index() >= Some(index), "a majority has the entry");
        }
    }

    cluster.converge().await;
    cluster.stop().await;
}
