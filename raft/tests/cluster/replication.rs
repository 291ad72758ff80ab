//! Tests of replication in batches to the followers that a commit does not need.

use bytes::Bytes;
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_state_machine_hangs_takes_a_bounded_backlog_and_confirms_reads() {
    let mut cluster = Cluster::start_without_timeouts(3).await;
    let hang = cluster.member(1).machine.hang();
    let log = cluster.member(1).log.clone();
    let applied = cluster.member(0).node().read_index().await.unwrap();
    let backlog_mib = || log.last_index().unwrap_or(0).saturating_sub(applied);

    let command = Bytes::from(vec![0; 1 << 20]);
    for _ in 0..64 {
        cluster.propose(command.clone()).await;
    }
    until_true("the backlog to reach its limit", async || backlog_mib() >= 32).await;

    cluster.kill(2).await;
    assert_eq!(cluster.member(0).node().read_index().await.unwrap(), applied + 64);
    // The appends that were in flight come on top of the limit.
    assert!(backlog_mib() <= 48, "{} MiB", backlog_mib());

    drop(hang);
    cluster.converge().await;
    assert_eq!(cluster.member(1).machine.commands().len(), 64);
    cluster.stop().await;
}
