//! Tests of replication in batches to the followers that a commit does not need.

use crate::harness::{Cluster, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn every_follower_applies_the_last_write_without_a_read() {
    let cluster = Cluster::start_without_timeouts(5).await;
    let commands = cluster.propose_many("a", 50).await;
    for member in cluster.running() {
        eventually("it has applied everything", || member.machine.commands() == commands).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[expect(clippy::await_holding_lock, reason = "the lock is the hung disk")]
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
