//! Leadership transfers that cannot succeed or that a stall causes, and followers whose log has gone back.

use std::assert_matches;

use kuorum_raft::AdminError;
use kuorum_test_support::wait::until_true;

use crate::harness::Cluster;

/// Restarts a follower from a copy of its log that lacks entries which it has acknowledged.
async fn roll_back(cluster: &mut Cluster, follower: usize) {
    let copy = cluster.member(follower).log.after_power_loss();
    cluster.propose_many("forgotten", 10).await;
    let leader = cluster.leader().await;
    let id = cluster.member(follower).id;
    let status = leader.node().status();
    let acknowledged = || status.borrow().replication.get(&id).copied().flatten().map(|entry| entry.index);
    until_true("the follower to have every entry", async || acknowledged() == leader.log.last_index()).await;
    cluster.replace_log(follower, copy).await;
    cluster.restart(follower).await;
}

#[tokio::test(start_paused = true)]
async fn a_transfer_to_a_dead_member_is_rejected_without_an_election() {
    let mut cluster = Cluster::start_without_timeouts(3).await;
    cluster.kill(1).await;
    let result = cluster
        .member(0)
        .node()
        .transfer_leader(Some(cluster.member(1).id), "a test has asked for it")
        .await;
    assert_matches!(&result, Err(AdminError::Rejected(why)) if why.contains("member-1 does not respond"));

    cluster
        .member(0)
        .node()
        .propose("still the leader".into())
        .await
        .unwrap()
        .await
        .unwrap();
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_transfer_ends_in_an_election_that_the_old_leader_can_win() {
    let mut cluster = Cluster::start(3).await;
    let followers: Vec<usize> = cluster.followers().await.iter().map(|member| member.index).collect();
    roll_back(&mut cluster, followers[0]).await;
    cluster.kill(followers[1]).await;

    // An election may have repaired the follower already, so the outcome is open.
    let _ = cluster
        .leader()
        .await
        .node()
        .transfer_leader(None, "a test has asked for it")
        .await;
    cluster.propose_many("afterwards", 1).await;
    cluster.converge().await;
    assert_eq!(cluster.member(followers[0]).machine.commands().len(), 11);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_names_a_follower_whose_log_has_gone_back() {
    let mut cluster = Cluster::start_without_timeouts(3).await;
    roll_back(&mut cluster, 1).await;
    cluster.propose_many("later", 1).await;

    let errors = || {
        cluster
            .member(0)
            .node()
            .lag()
            .followers
            .into_iter()
            .filter_map(|follower| follower.error)
    };
    until_true("the report", async || errors().any(|error| error.contains("was rolled back"))).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_whose_state_machine_hangs_hands_over() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let hang = leader.machine.hang();
    let _unanswered = leader.node().propose("a".into()).await.unwrap();
    until_true("another leader", async || cluster.leader().await.id != leader.id).await;
    cluster.propose("b".into()).await;
    assert!(leader.machine.commands().is_empty());

    drop(hang);
    cluster.converge().await;
    cluster.stop().await;
}
