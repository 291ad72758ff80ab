//! Membership changes that must be rejected, delayed or completed.

use std::sync::atomic::Ordering;

use kuorum_proto::v1::{AppendRequest, VoteRequest, VoteState};
use kuorum_raft::{
    AdminError,
    ports::{LogDisk, LogEntry, LogId, LogOp, Member, Payload},
};
use kuorum_test_support::wait::{until_some, until_true};
use tonic::Code;

use crate::harness::{Cluster, TestMember};

fn rejection(result: Result<(), AdminError>) -> String {
    match result {
        Err(AdminError::Rejected(reason)) => reason,
        other => panic!("not rejected: {other:?}"),
    }
}

fn voter_counts(member: &TestMember) -> Vec<usize> {
    member
        .node()
        .status()
        .borrow()
        .membership
        .membership
        .voters
        .iter()
        .map(|voters| voters.len())
        .collect()
}

fn membership_entries(member: &TestMember) -> usize {
    let entries = member.log.reader().read(0, u64::MAX, usize::MAX).unwrap();
    entries
        .iter()
        .filter(|entry| matches!(entry.payload, Payload::Membership(_)))
        .count()
}

fn set_disk_full(member: &TestMember, full: bool) {
    member.log.blocked_flag().store(full, Ordering::Relaxed);
}

/// Returns the indexes of the leader and the two followers.
async fn roles(cluster: &Cluster) -> [usize; 3] {
    let leader = cluster.leader().await.index;
    [leader, (leader + 1) % 3, (leader + 2) % 3]
}

#[tokio::test(start_paused = true)]
async fn changes_that_need_a_member_that_just_died_are_rejected() {
    let mut cluster = Cluster::start(3).await;
    let [leader, live, dead] = roles(&cluster).await;
    cluster.kill(dead).await;

    let leader = cluster.member(leader);
    let live = cluster.member(live);
    let dead = cluster.member(dead);
    let nowhere = Member { peer_urls: vec![dead.url.clone()], ..live.as_member() };

    for result in [
        leader.node().remove(live.id).await,
        leader.node().remove(leader.id).await,
        leader.node().replace(live.id, 77, live.as_member()).await,
        leader.node().update_member(live.id, nowhere).await,
    ] {
        let reason = rejection(result);
        assert!(
            reason.contains("no quorum") && reason.contains(&format!("{} does not respond", dead.name)),
            "{reason}"
        );
    }
    assert_eq!(membership_entries(leader), 1);

    leader.node().remove(dead.id).await.unwrap();
    assert_eq!(voter_counts(leader), [2]);
    cluster.propose_many("a", 1).await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn member_that_responds_but_stores_nothing_does_not_count() {
    let cluster = Cluster::start(3).await;
    let [leader, live, full] = roles(&cluster).await.map(|index| cluster.member(index));
    set_disk_full(full, true);
    let reason = rejection(leader.node().remove(live.id).await);
    assert!(reason.contains(&format!("{} has not caught up", full.name)), "{reason}");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn learner_that_died_after_catching_up_is_not_promoted() {
    let mut cluster = Cluster::start(1).await;
    let learner = cluster.add_member().await;
    let id = cluster.member(learner).id;
    let member = cluster.member(learner).as_member();
    cluster.member(0).node().add_learner(id, member).await.unwrap();

    let has_replicated = || {
        cluster
            .member(0)
            .node()
            .status()
            .borrow()
            .replication
            .get(&id)
            .is_some_and(Option::is_some)
    };

    until_true("the learner to have entries", async || has_replicated()).await;
    cluster.kill(learner).await;
    let reason = rejection(cluster.member(0).node().promote(id).await);
    assert!(reason.contains("member-1 does not respond"), "{reason}");

    cluster.propose_many("a", 1).await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leader_replicates_to_the_updated_address() {
    let mut cluster = Cluster::start(3).await;
    let [leader, moved, _] = roles(&cluster).await;
    cluster.kill(moved).await;
    cluster.restart_elsewhere(moved).await;

    let leader = cluster.member(leader);
    let moved = cluster.member(moved);
    leader.node().update_member(moved.id, moved.as_member()).await.unwrap();
    let expected = cluster.propose_many("a", 3).await;
    until_true("the moved member to have the commands", async || moved.machine.commands() == expected).await;
    cluster.stop().await;
}

/// Three members hold a committed joint configuration whose leader is gone. Their next leader is elected, but cannot
/// commit, because the disks take no entries. If it left the joint configuration now, another leader could leave it in
/// the other direction.
#[tokio::test(start_paused = true)]
async fn next_leader_leaves_a_joint_configuration_only_after_committing_in_its_term() {
    let mut cluster = Cluster::start(3).await;
    let mut joint = cluster.member(0).node().status().borrow().membership.membership.clone();
    joint.voters.push([cluster.member(0).id, cluster.member(1).id].into());
    for index in 0..3 {
        cluster.kill(index).await;
    }

    let last = cluster.member(0).log.clone().load().unwrap().last.unwrap();
    let id = LogId { index: last.index + 1, ..last };
    let entry = LogEntry { id, payload: Payload::Membership(joint) };
    for index in 0..3 {
        let ops = [LogOp::Append(vec![entry.clone()]), LogOp::SaveCommitted(Some(id))];
        cluster.member(index).log.clone().write(&ops, true).unwrap();
        set_disk_full(cluster.member(index), true);
        cluster.restart(index).await;
    }

    let newcomer = Member {
        name: "newcomer".into(),
        peer_urls: vec!["http://newcomer:2380".into()],
        ..Member::default()
    };
    while !matches!(cluster.leader().await.node().add_learner(77, newcomer.clone()).await, Err(AdminError::Rejected(_)))
    {
        assert!(cluster.running().all(|member| membership_entries(member) == 2));
    }
    assert!(cluster.running().all(|member| membership_entries(member) == 2), "nothing is proposed before the barrier");

    cluster.running().for_each(|member| set_disk_full(member, false));
    let is_complete = || [0, 1].iter().all(|index| voter_counts(cluster.member(*index)) == [2]);
    until_true("the change to complete without a request", async || is_complete()).await;
    assert_eq!(cluster.member(0).node().status().borrow().membership.membership.members.len(), 2);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn concurrent_changes_take_turns_and_none_is_overwritten() {
    let cluster = Cluster::start(3).await;
    let [leader, one, other] = roles(&cluster).await.map(|index| cluster.member(index));
    let update = |member: &TestMember, url: &str| {
        leader
            .node()
            .update_member(member.id, Member { client_urls: vec![url.into()], ..member.as_member() })
    };
    let (first, second, conflicting) = tokio::join!(update(one, "a"), update(other, "b"), update(one, "c"));
    assert!(first.is_ok() && second.is_ok(), "{first:?}, {second:?}");
    assert!(rejection(conflicting).contains("changed meanwhile"));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn removed_members_that_return_with_old_logs_stop_and_disturb_nobody() {
    let mut cluster = Cluster::start(3).await;
    let [leader, one, other] = roles(&cluster).await;
    for index in [one, other] {
        let copy = cluster.member(index).log.after_power_loss();
        cluster.member(leader).node().remove(cluster.member(index).id).await.unwrap();
        cluster.replace_log(index, copy).await;
    }

    cluster.propose_many("a", 5).await;
    for index in [one, other] {
        cluster.restart(index).await;
    }

    for index in [one, other] {
        let fatal = cluster.member(index).node().fatal();
        let reason = until_some("a fatal error", async || fatal.borrow().clone()).await;
        assert!(reason.contains("removed from the cluster"), "{reason}");
    }
    cluster.member(leader).node().propose("b".into()).await.unwrap().await.unwrap();
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_leader_without_a_successor_is_rejected_in_a_later_term() {
    let cluster = Cluster::start_without_timeouts(3).await;
    let [leader, one, other] = roles(&cluster).await.map(|index| cluster.member(index));
    let term_of = |member: &TestMember| member.node().status().borrow().term;
    let term = term_of(leader);

    // The member that the leader hands over to cannot win, so the other one goes on following the removed leader.
    cluster.links.cut(one.index, other.index);
    cluster.links.cut(other.index, one.index);
    leader.node().remove(leader.id).await.unwrap();
    until_true("the handover", async || term_of(one) > term || term_of(other) > term).await;
    let follower = if term_of(one) == term { one } else { other };

    let vote = |committed| Some(VoteState { term: term + 1, node_id: leader.id, committed });
    until_true("the rejection of a pre-vote", async || {
        let pre_vote = VoteRequest { vote: vote(false), pre: true, ..VoteRequest::default() };
        let response = follower.client().vote(cluster.message(leader, follower, pre_vote)).await;
        response.is_err_and(|status| status.code() == Code::PermissionDenied)
    })
    .await;

    let appends = futures_util::stream::iter([AppendRequest { vote: vote(true), ..AppendRequest::default() }]);
    let responses = follower.client().append(cluster.message(leader, follower, appends)).await;
    let rejection = responses.unwrap().into_inner().message().await.unwrap_err();
    assert_eq!(rejection.code(), Code::PermissionDenied);
    assert_eq!(term_of(follower), term);
    cluster.stop().await;
}
