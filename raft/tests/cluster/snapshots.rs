//! Snapshot transfer to members that are behind the purged log, including interrupted transfers and their cleanup.

use std::time::Duration;

use bytes::Bytes;
use kuorum_proto::v1::{self, raft_snapshot_chunk};
use kuorum_raft::{Direction, Lag, Transfer};
use kuorum_test_support::wait::until_true;

use crate::harness::{Cluster, TestMember};

#[tokio::test(start_paused = true)]
async fn a_member_that_lags_behind_the_log_catches_up_by_snapshot() {
    let mut cluster = Cluster::start(3).await;
    cluster.propose_many("first", 10).await;
    let lagging = cluster.followers().await[0].index;
    cluster.kill(lagging).await;

    let mut total = cluster.propose_many("more", 300).await.len() + 10;
    let leader = cluster.leader().await;
    leader.node().snapshot().await.unwrap();
    until_true("the log to be purged", async || leader.log.purged_index() > Some(200)).await;
    cluster.restart(lagging).await;
    cluster.converge().await;

    let caught_up = cluster.member(lagging);
    assert_eq!(caught_up.machine.commands(), cluster.leader().await.machine.commands());
    until_true("the purge of what the snapshot covers", async || caught_up.log.purged_index() > Some(200)).await;

    // The member now has its own snapshot, which survives a restart.
    cluster.kill(lagging).await;
    cluster.restart(lagging).await;
    total += cluster.propose_many("last", 10).await.len();
    cluster.converge().await;
    assert_eq!(cluster.member(lagging).machine.commands().len(), total);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_is_not_needed_is_acknowledged_only_when_its_entries_are_durable() {
    let cluster = Cluster::start_without_timeouts(3).await;
    let leader = cluster.member(0);
    let follower = cluster.member(1);
    let hung_disk = follower.log.hold_writes();
    let (index, _) = leader.node().propose("a".into()).await.unwrap().await.unwrap();
    let status = follower.node().status();
    until_true("the entry to be applied", async || status.borrow().applied.is_some_and(|id| id.index == index)).await;
    let last = status.borrow().applied.unwrap();

    let vote = Some(v1::VoteState { term: last.term, node_id: leader.id, committed: true });
    let membership = Some((*status.borrow().membership).clone().into());
    let meta = Some(v1::SnapshotMeta { last: Some(last.into()), membership, files: Vec::new() });
    let chunk = Some(raft_snapshot_chunk::Chunk::Start(raft_snapshot_chunk::Start { vote, meta }));
    let request = cluster.message(leader, follower, futures_util::stream::iter([v1::RaftSnapshotChunk { chunk }]));

    let mut client = follower.client();
    let mut acknowledged = std::pin::pin!(client.install_snapshot(request));
    assert!(
        tokio::time::timeout(Duration::from_millis(300), &mut acknowledged)
            .await
            .is_err()
    );

    drop(hung_disk);
    acknowledged.await.unwrap();
    assert_eq!(follower.log.after_power_loss().last_index(), Some(index));
    cluster.stop().await;
}

/// Enough large commands (30 MiB in total) for a slow snapshot transfer, and more entries than the log retains.
const COMMANDS: usize = 60;
const COMMAND_BYTES: usize = 512 << 10;

/// Returns a three-member cluster and the index of a stopped member that needs a snapshot.
async fn cluster_with_lagging_member() -> (Cluster, usize) {
    let mut cluster = Cluster::start(3).await;
    let lagging = cluster.followers().await[0].index;
    cluster.kill(lagging).await;
    for i in 0..COMMANDS {
        cluster.propose(Bytes::from(vec![i as u8; COMMAND_BYTES])).await;
    }

    // Purge on every member, so that a later leader does not have the entries either.
    cluster.converge().await;
    for member in cluster.running() {
        member.node().snapshot().await.unwrap();
        until_true("the log to be purged", async || member.log.purged_index() > Some(COMMANDS as u64 / 2)).await;
    }

    // Latency makes the transfer last long enough to be observed in progress.
    cluster.links.set_latency(Duration::from_millis(30));
    (cluster, lagging)
}

fn isolate(cluster: &Cluster, member: usize) {
    for other in (0..3).filter(|other| *other != member) {
        cluster.links.cut(other, member);
        cluster.links.cut(member, other);
    }
}

fn receiving(member: &TestMember) -> Option<Transfer> {
    member
        .node()
        .transfers()
        .into_iter()
        .find(|transfer| transfer.direction == Direction::Receiving)
}

/// Waits until a part of a snapshot has arrived.
async fn wait_for_partial_transfer(member: &TestMember) {
    let is_partial = || receiving(member).is_some_and(|t| t.bytes_done > 0 && t.bytes_done < t.bytes_total);
    until_true("a part of the snapshot", async || is_partial()).await;
}

/// Asserts that the member has caught up and has no leftover transfer state.
async fn assert_caught_up(cluster: &Cluster, member: usize) {
    cluster.converge().await;
    let member = cluster.member(member);
    assert_eq!(member.machine.commands(), cluster.leader().await.machine.commands());
    let only_one = || matches!(&member.snapshot_dirs()[..], [one] if one.starts_with("snapshot-"));
    until_true("the cleanup of the transfers", async || only_one() && receiving(member).is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn transfer_is_reported_and_writes_continue() {
    let (mut cluster, lagging) = cluster_with_lagging_member().await;
    cluster.restart(lagging).await;
    wait_for_partial_transfer(cluster.member(lagging)).await;

    let leader = cluster.leader().await;
    let sending = leader.node().transfers();
    if let [transfer] = &sending[..] {
        assert_eq!((transfer.direction, transfer.peer), (Direction::Sending, cluster.member(lagging).id));
        assert!(transfer.bytes_total > (COMMANDS * COMMAND_BYTES) as u64, "{transfer:?}");
    } else {
        panic!("{sending:?}");
    }

    // Write more than the log retains and take snapshots. Entries after the snapshot in transit must not be purged.
    for _ in 0..3 {
        cluster.propose_many("meanwhile", 30).await;
        leader.node().snapshot().await.unwrap();
    }
    assert_caught_up(&cluster, lagging).await;

    let counts = leader.node().transfer_counts();
    assert_eq!(
        counts[&(Direction::Sending, cluster.member(lagging).id)].succeeded,
        1,
        "expected a single transfer: {counts:?}"
    );

    until_true("every member to catch up", async || {
        let Lag { entries, error, followers } = leader.node().lag();
        (entries, error) == (0, None) && followers.iter().all(|f| f.entries == 0 && f.error.is_none())
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn transfer_survives_crash_of_either_side() {
    let (mut cluster, lagging) = cluster_with_lagging_member().await;
    cluster.restart(lagging).await;
    wait_for_partial_transfer(cluster.member(lagging)).await;
    cluster.kill(lagging).await;
    cluster.restart(lagging).await;
    wait_for_partial_transfer(cluster.member(lagging)).await;
    let leader = cluster.leader().await.index;
    cluster.kill(leader).await;

    // The other member is now the leader and sends its own snapshot.
    assert_caught_up(&cluster, lagging).await;

    cluster.propose_many("after", 5).await;
    cluster.restart(leader).await;
    assert_caught_up(&cluster, lagging).await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn transfer_survives_partition() {
    let (mut cluster, lagging) = cluster_with_lagging_member().await;
    cluster.restart(lagging).await;
    wait_for_partial_transfer(cluster.member(lagging)).await;
    isolate(&cluster, lagging);

    let leader = cluster.leader().await;
    // The leader detects the failure by itself.
    until_true("the transfer to fail", async || leader.node().transfers().iter().all(|t| t.failures > 0)).await;
    cluster.propose_many("meanwhile", 5).await;
    cluster.links.restore_all();
    assert_caught_up(&cluster, lagging).await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn full_disk_is_reported_by_follower_and_leader() {
    let (mut cluster, lagging) = cluster_with_lagging_member().await;
    isolate(&cluster, lagging);
    cluster.restart(lagging).await;

    let member = cluster.member(lagging);
    member.node().disk().set(false, 1 << 20, 0);
    cluster.links.restore_all();
    until_true("the member to report that it cannot catch up", async || {
        member
            .node()
            .lag()
            .error
            .is_some_and(|error| error.contains("not enough disk space"))
    })
    .await;

    let leader = cluster.leader().await;
    until_true("the leader to report the same error", async || {
        let errors = leader.node().lag().followers.into_iter().filter_map(|follower| follower.error);
        errors.collect::<String>().contains("not enough disk space")
    })
    .await;
    member.node().disk().set(false, u64::MAX, 0);
    assert_caught_up(&cluster, lagging).await;

    until_true("the lag and its error to be cleared", async || member.node().lag() == Lag::default()).await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn puts_need_disk_space_on_leader_and_majority() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let followers = cluster.followers().await;
    assert!(leader.node().has_disk_space());

    followers[0].node().disk().set(true, 0, 0);
    // The leader learns of the low disk from the next append responses.
    cluster.propose_many("heard", 3).await;
    assert!(leader.node().has_disk_space(), "one of three may be full");

    followers[1].node().disk().set(true, 0, 0);
    until_true("two members low on disk to block puts", async || !leader.node().has_disk_space()).await;
    followers[1].node().disk().set(false, 0, 0);
    until_true("puts to be accepted again", async || leader.node().has_disk_space()).await;
    leader.node().disk().set(true, 0, 0);
    assert!(!leader.node().has_disk_space());
    cluster.stop().await;
}
