//! A majority that was reverted to old copies of its logs, beside a member that was not.

use std::assert_matches;

use bytes::Bytes;
use kuorum_raft::ReadError;
use kuorum_test_support::wait::{until_some, until_true};

use crate::harness::Cluster;

const NEWER: usize = 2;

#[tokio::test(start_paused = true)]
async fn a_member_stops_if_the_leader_lacks_its_committed_entries() {
    // The new leader's log ends below, at and above the member's commit index.
    for later in [1, 9, 30] {
        let mut cluster = Cluster::start(3).await;
        let mut kept = cluster.propose_many("kept", 5).await;
        cluster.converge().await;

        let copies = [0, 1].map(|index| cluster.member(index).log.after_power_loss());
        kept.extend(cluster.propose_many("forgotten", 10).await);
        cluster.converge().await;
        cluster.kill(NEWER).await;
        for (index, copy) in copies.into_iter().enumerate() {
            cluster.replace_log(index, copy).await;
        }

        cluster.restart(0).await;
        cluster.restart(1).await;
        cluster.propose_many("later", later).await;
        assert_newer_member_stops(cluster, &kept).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_stops_if_a_repeated_election_reuses_the_ids_of_its_entries() {
    // The term begins at the same index as the first time, or at a lower one.
    for before_election in [0, 3] {
        let (cluster, kept) = repeat_an_election(before_election, 30).await;
        assert_newer_member_stops(cluster, &kept).await;
    }
}

/// After another election, the first probe starts in the middle of the log. For some length, it resends nothing.
#[tokio::test(start_paused = true)]
async fn a_member_stops_if_the_leader_continues_exactly_where_its_other_log_ends() {
    for later in 10..45 {
        let (cluster, kept) = repeat_an_election(0, later).await;
        move_leader(&cluster, 0).await;
        assert_newer_member_stops(cluster, &kept).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_with_more_entries_under_the_same_ids_is_not_elected() {
    let (mut cluster, kept) = repeat_an_election(0, 3).await;
    cluster.kill(1).await;
    cluster.restart(NEWER).await;
    let before = cluster.links.chunks_between(NEWER, 0);
    until_true("several campaigns", async || cluster.links.chunks_between(NEWER, 0) > before + 40).await;
    assert!(!cluster.member(NEWER).node().is_leader() && cluster.member(0).node().fatal().borrow().is_none());

    cluster.kill(NEWER).await;
    cluster.restart(1).await;
    cluster.converge().await;
    assert_newer_member_stops(cluster, &kept).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_ahead_of_a_repeated_leader_serves_no_read() {
    let (mut cluster, _) = repeat_an_election(0, 0).await;
    cluster.restart(NEWER).await;
    let newer = cluster.member(NEWER).node();
    let read = newer.read_index().await;
    assert_matches!(read, Err(ReadError::Stopped));
    until_true("a fatal error", async || newer.fatal().borrow().is_some()).await;
    cluster.stop().await;
}

/// Reverts two members, which elect the same leader in the same term again and commit `later` commands. Returns the
/// commands of the third, which is stopped.
async fn repeat_an_election(before_election: usize, later: usize) -> (Cluster, Vec<Bytes>) {
    let mut cluster = Cluster::start(3).await;
    move_leader(&cluster, NEWER).await;

    // Of the two copies, only the longer one can win an election.
    let shorter = cluster.member(0).log.after_power_loss();
    let mut kept = cluster.propose_many("kept", 5).await;
    cluster.converge().await;

    let longer = cluster.member(1).log.after_power_loss();
    kept.extend(cluster.propose_many("early", before_election).await);
    move_leader(&cluster, 1).await;
    kept.extend(cluster.propose_many("forgotten", 10).await);
    cluster.converge().await;
    let election = last_election(&cluster).await;

    cluster.kill(NEWER).await;
    cluster.replace_log(0, shorter).await;
    cluster.replace_log(1, longer).await;
    cluster.restart(0).await;
    cluster.restart(1).await;
    cluster.propose_many("later", later).await;
    assert_eq!(last_election(&cluster).await, election);
    (cluster, kept)
}

async fn move_leader(cluster: &Cluster, to: usize) {
    let leader = cluster.leader().await;
    let to = cluster.member(to).id;
    if leader.id != to {
        leader
            .node()
            .transfer_leader(Some(to), "a test has asked for it")
            .await
            .unwrap();
    }
    cluster.converge().await;
}

async fn last_election(cluster: &Cluster) -> (u64, u64) {
    let leader = cluster.leader().await;
    (leader.node().status().borrow().term, leader.id)
}

async fn assert_newer_member_stops(mut cluster: Cluster, kept: &[Bytes]) {
    // A service manager starts it again.
    for _ in 0..2 {
        cluster.restart(NEWER).await;
        let fatal = cluster.member(NEWER).node().fatal();
        let reason = until_some("a fatal error", async || fatal.borrow().clone()).await;
        assert!(reason.contains("a majority was rolled back"), "{reason}");
        assert_eq!(cluster.member(NEWER).machine.commands(), kept);
        cluster.kill(NEWER).await;
    }

    cluster.propose_many("afterwards", 1).await;
    cluster.stop().await;
}
