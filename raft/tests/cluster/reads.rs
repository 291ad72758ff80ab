//! Tests of the confirmation of leadership for reads. The election timeout is out of reach in all of them, so that no
//! lease expires and only the voters' answers keep a read from being stale.

use std::assert_matches;
use std::time::Duration;

use kuorum_raft::ReadError;
use kuorum_test_support::wait::{until_some, until_true};

use crate::harness::Cluster;

/// Retries until a member gets a read index.
async fn read(cluster: &Cluster, member: usize) -> u64 {
    until_some("a read index", async || cluster.member(member).node().read_index().await.ok()).await
}

fn isolate(cluster: &Cluster, one: usize, others: &[usize]) {
    for other in others {
        cluster.links.cut(one, *other);
        cluster.links.cut(*other, one);
    }
}

#[tokio::test(start_paused = true)]
async fn either_follower_confirms_a_read_alone() {
    let cluster = Cluster::start_without_timeouts(3).await;
    for silent in [1, 2, 1] {
        cluster.links.restore_all();
        isolate(&cluster, 0, &[silent]);
        let (index, _) = cluster.member(0).node().propose("a".into()).await.unwrap().await.unwrap();
        assert!(read(&cluster, 0).await >= index);
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn five_members_need_two_followers() {
    let cluster = Cluster::start_without_timeouts(5).await;
    isolate(&cluster, 0, &[1, 2]);
    read(&cluster, 0).await;
    isolate(&cluster, 0, &[3]);
    assert_matches!(cluster.member(0).node().read_index().await, Err(ReadError::NoLeader(_)));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_learner_confirms_nothing() {
    let mut cluster = Cluster::start_without_timeouts(3).await;
    let learner = cluster.add_member().await;
    let id = cluster.member(learner).id;
    let member = cluster.member(learner).as_member();
    cluster.member(0).node().add_learner(id, member).await.unwrap();
    cluster.converge().await;
    isolate(&cluster, 0, &[1, 2]);
    assert_matches!(cluster.member(0).node().read_index().await, Err(ReadError::NoLeader(_)));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_late_answer_does_not_confirm_a_later_read() {
    let cluster = Cluster::start_without_timeouts(3).await;
    let leader = cluster.member(0).node();

    // Member 1 answers a read, but its answer is held up.
    isolate(&cluster, 0, &[2]);
    read(&cluster, 0).await;
    cluster.links.cut(1, 0);

    let hedged = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        cluster.links.restore(0, 2);
        cluster.links.restore(2, 0);
    };
    tokio::join!(read(&cluster, 0), hedged);

    // That answer arrives during the next read, which reaches nobody.
    isolate(&cluster, 0, &[1, 2]);
    cluster.links.restore(1, 0);
    assert_matches!(leader.read_index().await, Err(ReadError::NoLeader(_)));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn voters_deny_a_deposed_leader() {
    use futures_util::{StreamExt, stream};
    use kuorum_proto::v1::{AppendRequest, VoteState, append_response::Result};
    use kuorum_raft::network::header;

    let cluster = Cluster::start_without_timeouts(3).await;
    let old = cluster.member(0);
    let new = cluster.member(1);
    let voter = cluster.member(2);
    let status = old.node().status();
    until_true("the status to name the leader", async || status.borrow().leader == Some(old.id)).await;

    let vote = Some(VoteState { term: status.borrow().term, node_id: old.id, committed: true });
    let ask = async || {
        let appends = stream::iter([AppendRequest { vote, ..AppendRequest::default() }]);
        let mut request = cluster.message(old, voter, appends);
        request.metadata_mut().insert(header::READS, 1_u64.into());

        let mut client = voter.client();
        client
            .append(request)
            .await
            .unwrap()
            .into_inner()
            .next()
            .await
            .unwrap()
            .unwrap()
            .result
    };
    assert_matches!(ask().await, Some(Result::Matched(_)));

    old.node()
        .transfer_leader(Some(new.id), "a test has asked for it")
        .await
        .unwrap();
    cluster.propose_many("a", 1).await;
    cluster.converge().await;
    assert_matches!(ask().await, Some(Result::HigherVote(vote)) if vote.node_id == new.id);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_stopped_member_confirms_nothing_on_its_open_stream() {
    let cluster = Cluster::start_without_timeouts(3).await;
    isolate(&cluster, 0, &[2]);
    read(&cluster, 0).await;
    cluster.member(1).node().halt().await;
    assert_matches!(cluster.member(0).node().read_index().await, Err(ReadError::NoLeader(_)));
    cluster.stop().await;
}
