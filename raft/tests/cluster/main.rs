//! Three members in one process, over gRPC on simulated time: elections, replication, failover, membership, reads.

mod announcements;
mod failover;
mod harness;
mod latency;
mod links;
mod membership;
mod partitions;
mod reads;
mod replication;
mod rollbacks;
mod slow_links;
mod snapshots;
mod storage;
mod transfers;

use std::assert_matches;
use std::{collections::BTreeMap, time::Duration};

use harness::Cluster;
use kuorum_raft::{AdminError, ProposeError, ReadError, Status, ports::Member};
use kuorum_raft_testing::Fault;
use kuorum_test_support::wait::{TIMEOUT, until_true};

#[tokio::test(start_paused = true)]
async fn elects_replicates_and_applies_in_the_same_order_everywhere() {
    let cluster = Cluster::start(3).await;
    let expected = cluster.propose_many("a", 200).await;
    cluster.converge().await;
    for member in cluster.running() {
        assert_eq!(member.machine.commands(), expected, "on {}", member.name);
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn pipelined_proposals_keep_their_order_and_share_fsyncs() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let before = leader.log.syncs();
    let mut proposals = Vec::new();
    for i in 0..1000 {
        proposals.push(leader.node().propose(format!("p{i}").into()).await.unwrap());
    }

    let mut last = 0;
    for proposal in proposals {
        let (index, _) = proposal.await.unwrap();
        assert!(index > last);
        last = index;
    }

    let syncs = leader.log.syncs() - before;
    assert!(syncs < 500, "{syncs} fsyncs for 1000 proposals");
    assert!(leader.machine.batches() < 900, "{} applies", leader.machine.batches());
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn follower_rejects_proposals_with_leader_hint() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.followers().await.remove(0);
    match follower.node().propose("x".into()).await.unwrap().await {
        Err(ProposeError::NotLeader(Some(named))) => {
            assert_eq!((named.id, named.member.name.as_str()), (leader.id, leader.name.as_str()));
        }
        other => panic!("{other:?}"),
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn survives_leader_failure_and_rejoin() {
    let mut cluster = Cluster::start(3).await;
    let mut expected = cluster.propose_many("before", 20).await;
    let dead = cluster.leader().await.index;
    cluster.kill(dead).await;
    expected.extend(cluster.propose_many("without", 20).await);
    cluster.restart(dead).await;
    expected.extend(cluster.propose_many("after", 20).await);
    cluster.converge().await;

    for member in cluster.running() {
        assert_eq!(member.machine.commands(), expected, "on {}", member.name);
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn nothing_acknowledged_is_lost_when_all_lose_power() {
    let mut cluster = Cluster::start(3).await;
    let expected = cluster.propose_many("kept", 50).await;
    for index in 0..3 {
        cluster.cut_power(index).await;
    }
    for index in 0..3 {
        cluster.restart(index).await;
    }

    cluster.propose_many("again", 1).await;
    cluster.converge().await;
    for member in cluster.running() {
        assert_eq!(member.machine.commands()[..50], expected, "on {}", member.name);
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leadership_transfers_to_requested_member() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.followers().await.remove(0);
    assert_matches!(
        follower.node().transfer_leader(None, "a test has asked for it").await,
        Err(AdminError::NotLeader(Some(_)))
    );
    assert_matches!(
        leader.node().transfer_leader(Some(77), "a test has asked for it").await,
        Err(AdminError::Rejected(_))
    );

    leader
        .node()
        .transfer_leader(Some(follower.id), "a test has asked for it")
        .await
        .unwrap();
    until_true("the follower to lead", async || follower.node().is_leader()).await;
    cluster.propose_many("after", 5).await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn graceful_shutdown_transfers_leadership() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let followers = cluster.followers().await;
    let term = leader.node().status().borrow().term;
    leader.node().shutdown().await;

    let transferred = followers
        .iter()
        .any(|f| f.node().is_leader() || f.node().leader().is_some_and(|l| l.id != leader.id));
    assert!(transferred, "another member leads when shutdown returns");

    until_true("the term of a single election", async || {
        followers.iter().any(|f| f.node().status().borrow().term == term + 1)
    })
    .await;
    assert!(matches!(leader.node().propose("x".into()).await, Err(ProposeError::Stopped)));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn learner_is_added_promoted_and_removed() {
    let mut cluster = Cluster::start(3).await;
    cluster.propose_many("a", 10).await;
    let joining = cluster.add_member().await;
    let id = cluster.member(joining).id;
    let member = cluster.member(joining).as_member();
    let leader = cluster.leader().await;
    leader.node().add_learner(id, member.clone()).await.unwrap();
    assert_matches!(leader.node().add_learner(id, member.clone()).await, Err(AdminError::Exists(_)));

    cluster.converge().await;
    assert_eq!(cluster.member(joining).machine.commands().len(), 10);

    leader.node().promote(id).await.unwrap();
    assert_matches!(leader.node().promote(id).await, Err(AdminError::Exists(_)));
    let voters = |status: &Status| status.membership.membership.voters.clone();
    until_true("four voters", async || voters(&leader.node().status().borrow())[0].len() == 4).await;

    let moved = Member { client_urls: vec!["https://elsewhere:1".into()], ..member };
    leader.node().update_member(id, moved.clone()).await.unwrap();
    let known = || leader.node().status().borrow().membership.membership.members.get(&id).cloned();
    until_true("its new address", async || known() == Some(moved.clone())).await;

    leader.node().remove(id).await.unwrap();
    until_true("its removal", async || known().is_none()).await;
    assert_matches!(leader.node().remove(id).await, Err(AdminError::NotAMember(_)));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_read_index_covers_what_was_acknowledged_before() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    for i in 0..20 {
        let (index, _) = leader.node().propose(format!("r{i}").into()).await.unwrap().await.unwrap();
        for member in cluster.running() {
            let read = member.node().read_index().await.unwrap();
            assert!(read >= index, "{} reads at {read}, but {index} was acknowledged", member.name);
            member.node().wait_applied(read).await.unwrap();
            assert!(member.machine.commands().len() > i);
        }
    }

    let reads = (0..1000).map(|_| leader.node().read_index());
    assert!(futures_util::future::join_all(reads).await.iter().all(Result::is_ok));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn without_a_majority_nothing_is_read_or_written() {
    let mut cluster = Cluster::start(3).await;
    cluster.propose_many("a", 5).await;
    let leader = cluster.leader().await.index;
    for follower in (0..3).filter(|index| *index != leader) {
        cluster.kill(follower).await;
    }

    let alone = cluster.member(leader);
    assert_matches!(alone.node().read_index().await, Err(ReadError::NoLeader(_)));

    // The leader may accept proposals until its lease expires, but must not acknowledge any.
    let proposal = alone.node().propose("x".into()).await.unwrap();
    assert!(!matches!(tokio::time::timeout(Duration::from_secs(2), proposal).await, Ok(Ok(_))));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn disk_failure_is_fatal_only_to_that_member() {
    let cluster = Cluster::start(3).await;
    let mut expected = cluster.propose_many("a", 5).await;
    let leader = cluster.leader().await;
    leader.log.fail_writes(true);

    // This member does not acknowledge the proposal, but the followers may have it and commit it.
    let proposal = leader.node().propose("doomed".into()).await.unwrap();
    let mut fatal = leader.node().fatal();
    let reason = fatal.wait_for(Option::is_some).await.unwrap().clone().unwrap();
    assert!(reason.contains("cannot write the raft log"), "{reason}");
    assert_matches!(proposal.await, Err(ProposeError::Stopped | ProposeError::OutcomeUnknown));

    expected.extend(cluster.propose_many("b", 5).await);
    for member in cluster.running().filter(|member| member.node().fatal().borrow().is_none()) {
        let applied = || member.machine.commands().into_iter().filter(|command| command != "doomed");
        until_true("the other members to apply every command", async || applied().eq(expected.iter().cloned())).await;
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn state_machine_failure_is_fatal() {
    for fault in [Fault::Error, Fault::Panic] {
        let cluster = Cluster::start(3).await;
        let leader = cluster.leader().await;
        leader.machine.fail_next_apply(fault);
        let proposal = leader.node().propose("unanswered".into()).await.unwrap();
        assert_matches!(proposal.await, Err(ProposeError::Stopped | ProposeError::OutcomeUnknown), "{fault:?}");

        let mut fatal = leader.node().fatal();
        let reported = tokio::time::timeout(TIMEOUT, fatal.wait_for(Option::is_some));
        reported.await.expect("the member reports a fatal error").unwrap();
        cluster.propose_many("b", 5).await;
        cluster.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn single_member_serves_immediately_after_restart() {
    let mut cluster = Cluster::start(1).await;
    let expected = cluster.propose_many("a", 5).await;
    cluster.cut_power(0).await;
    cluster.restart(0).await;
    cluster.converge().await;

    let member = cluster.member(0);
    let read = member.node().read_index().await.unwrap();
    member.node().wait_applied(read).await.unwrap();
    assert_eq!(member.machine.commands(), expected);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn initialize_is_idempotent() {
    let cluster = Cluster::start(1).await;
    let member = cluster.member(0);
    assert!(member.node().is_initialized().await.unwrap());

    member
        .node()
        .initialize(BTreeMap::from([(member.id, member.as_member())]))
        .await
        .unwrap();
    cluster.propose_many("a", 1).await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn unauthenticated_or_misaddressed_messages_are_rejected() {
    use kuorum_proto::v1::ReadIndexRequest;
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;

    let follower = cluster.followers().await.remove(0);
    let send = |identity: Option<&str>, cluster_id: u64, from: u64, to: u64| {
        let mut request = tonic::Request::new(ReadIndexRequest {});
        let metadata = request.metadata_mut();
        metadata.insert("kuorum-cluster", cluster_id.into());
        metadata.insert("kuorum-from", from.into());
        metadata.insert("kuorum-to", to.into());
        metadata.insert(harness::TEST_IDENTITY, identity.unwrap_or_default().parse().unwrap());
        async move {
            let mut client = leader.client();
            client.read_index(request).await.map_err(|status| status.code())
        }
    };

    let name = Some(follower.name.as_str());
    let id = cluster.id;
    assert!(send(name, id, follower.id, leader.id).await.is_ok());
    use tonic::Code::{PermissionDenied, Unauthenticated};

    assert_eq!(send(None, id, follower.id, leader.id).await.unwrap_err(), Unauthenticated);
    assert_eq!(send(name, id + 1, follower.id, leader.id).await.unwrap_err(), PermissionDenied);
    assert_eq!(send(name, id, follower.id, leader.id + 1).await.unwrap_err(), PermissionDenied);
    assert_eq!(send(name, id, leader.id, leader.id).await.unwrap_err(), PermissionDenied);
    assert_eq!(send(Some("stranger"), id, follower.id, leader.id).await.unwrap_err(), PermissionDenied);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn initialize_returns_only_once_the_membership_is_durable() {
    let mut cluster = Cluster::start(1).await;
    let index = cluster.add_member().await;
    let founder = cluster.member(index);

    {
        let hung_disk = founder.log.hold_writes();
        let mut initialized = std::pin::pin!(founder.node().initialize([(founder.id, founder.as_member())].into()));
        assert!(
            tokio::time::timeout(Duration::from_millis(300), &mut initialized)
                .await
                .is_err()
        );

        drop(hung_disk);
        initialized.await.unwrap();
    }
    assert!(founder.log.after_power_loss().last_index().is_some());
    cluster.stop().await;
}
