//! Elections after a leader's crash. The election timeout is longer than the tests, so it never causes one.

use std::time::Duration;

use kuorum_test_support::wait::until_true;
use tokio::time::Instant;

use crate::harness::Cluster;

fn term(cluster: &Cluster, index: usize) -> u64 {
    cluster.member(index).node().status().borrow().term
}

async fn kill_leader(cluster: &mut Cluster) -> usize {
    cluster.converge().await;
    let leader = cluster.leader().await.index;
    cluster.kill(leader).await;
    leader
}

#[tokio::test(start_paused = true)]
async fn crashed_leader_is_replaced_without_a_timeout() {
    for size in [3, 5] {
        let mut cluster = Cluster::start_without_timeouts(size).await;
        let mut expected = Vec::new();
        for round in 0..4 {
            let dead = kill_leader(&mut cluster).await;
            expected.extend(cluster.propose_many(&format!("{round}-"), 3).await);
            cluster.restart(dead).await;
        }

        cluster.converge().await;
        cluster
            .running()
            .for_each(|member| assert_eq!(member.machine.commands(), expected, "on {}", member.name));
        cluster.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn survivor_with_the_longer_log_is_elected() {
    for (behind, ahead) in [(1, 2), (2, 1)] {
        let mut cluster = Cluster::start_without_timeouts(3).await;
        cluster.links.refuse(0, behind);
        cluster.propose_many("a", 5).await;
        cluster.kill(0).await;
        assert_eq!(cluster.leader().await.index, ahead);
        cluster.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn leader_is_deposed_only_if_a_quorum_is_refused_at_the_same_time() {
    let cluster = Cluster::start_without_timeouts(3).await;
    cluster.propose_many("first", 1).await;
    let first_term = term(&cluster, 0);

    // Neither follower may keep its evidence once its link has healed.
    for (refused, other) in [(1, 2), (2, 1), (1, 2)] {
        let before = cluster.links.chunks_between(other, refused);
        cluster.links.refuse(0, refused);
        until_true("the follower to ask the other one several times", async || {
            cluster.links.chunks_between(other, refused) >= before + 6
        })
        .await;
        cluster.propose_many("during", 3).await;
        cluster.links.restore_all();
        cluster.converge().await;
        assert_eq!([0, 1, 2].map(|index| term(&cluster, index)), [first_term; 3]);
    }

    cluster.links.refuse(0, 1);
    cluster.links.refuse(0, 2);
    until_true("a follower to lead", async || [1, 2].iter().any(|index| cluster.member(*index).node().is_leader()))
        .await;
    assert!(cluster.leader().await.index != 0);
    cluster.stop().await;
}

/// The old leader's lease outlasts the election, so a read that relied on it would be stale.
#[tokio::test(start_paused = true)]
async fn deposed_leader_serves_no_read_within_its_lease() {
    let cluster = Cluster::start_without_timeouts(3).await;
    cluster.links.refuse(0, 1);
    cluster.links.refuse(0, 2);
    until_true("a follower to lead", async || [1, 2].iter().any(|index| cluster.member(*index).node().is_leader()))
        .await;
    let old = cluster.member(0);
    assert!(old.node().is_leader(), "it has not heard of the election");

    let expected = cluster.propose_many("new", 3).await;
    let read = async {
        let index = loop {
            if let Ok(index) = old.node().read_index().await {
                break index;
            }
        };
        old.node().wait_applied(index).await.unwrap();
        old.machine.commands()
    };

    let heal = async {
        let refusals = cluster.links.refusals();
        until_true("the members to try to connect", async || cluster.links.refusals() >= refusals + 10).await;
        cluster.links.restore_all();
    };
    assert_eq!(tokio::join!(read, heal).0, expected);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leader_does_not_dial_a_dead_follower_in_a_busy_loop() {
    let cluster = Cluster::start_without_timeouts(3).await;
    let started = Instant::now();
    cluster.links.refuse(0, 1);
    while cluster.links.refusals() < 40 {
        cluster.propose_many("a", 1).await;
    }
    assert!(started.elapsed() > Duration::from_millis(500), "40 connections in {:?}", started.elapsed());
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn restarted_leader_does_not_claim_to_lead() {
    let mut cluster = Cluster::start_without_timeouts(3).await;
    for index in [2, 1, 0] {
        cluster.kill(index).await;
    }

    cluster.restart(0).await;
    let node = cluster.member(0).node();
    until_true("its first status", async || node.status().borrow().term > 0).await;
    assert_eq!((node.is_leader(), node.leader(), node.status().borrow().leader), (false, None, None));
    cluster.stop().await;
}
