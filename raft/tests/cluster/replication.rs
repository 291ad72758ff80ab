//! Tests of replication in batches to the followers that a commit does not need.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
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

/// Proposes a command every 10 ms, each of which is committed before the last member has synced it.
async fn write_for_a_second(cluster: &Cluster) {
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    for _ in 0..100 {
        ticks.tick().await;
        let _hang = cluster.member(2).log.hold_writes();
        cluster.member(0).node().propose("a".into()).await.unwrap().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_slower_follower_syncs_in_batches_unless_it_has_subscribers() {
    let cluster = Cluster::start_without_timeouts(3).await;
    let slower = cluster.member(2);
    let count_syncs = async || {
        let before = slower.log.syncs();
        write_for_a_second(&cluster).await;
        slower.log.syncs() - before
    };

    let syncs = count_syncs().await;
    assert!((9..=13).contains(&syncs), "{syncs} syncs without subscribers");

    let _subscription = slower.node().subscribe_to_commits();
    let syncs = count_syncs().await;
    assert!((88..=101).contains(&syncs), "{syncs} syncs with a subscriber");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_learns_of_a_commit_at_once() {
    let cluster = Cluster::start_without_timeouts(3).await;
    let followers = [cluster.member(1).node(), cluster.member(2).node()];
    let _subscriptions = followers.map(|follower| follower.subscribe_to_commits());
    write_for_a_second(&cluster).await;

    for pause_ms in [0, 7, 30, 70, 400] {
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        let (index, _) = cluster.member(0).node().propose("a".into()).await.unwrap().await.unwrap();
        let applied = try_join_all(followers.map(|follower| follower.wait_applied(index)));
        tokio::time::timeout(Duration::from_millis(5), applied).await.unwrap().unwrap();
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn appends_replace_heartbeats_and_keep_the_leader() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let term = leader.node().status().borrow().term;

    // Some of these pauses are just long enough for a heartbeat, and some just too short.
    for pause_ms in (5..250).step_by(5) {
        for _ in 0..10 {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            let proposal = leader.node().propose("a".into()).await.unwrap();
            proposal.await.expect("it has its lease");
        }
    }

    for member in cluster.running() {
        assert_eq!(member.node().status().borrow().term, term, "on {}", member.name);
    }
    cluster.stop().await;
}
