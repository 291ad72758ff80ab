//! Members that the log no longer helps: they get a snapshot, whatever breaks on its way, and nothing of the attempts that
//! failed stays behind.

use std::time::Duration;

use bytes::Bytes;
use kuorum_raft::{Direction, Lag, Transfer};

use crate::harness::{Cluster, TestMember, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_member_that_lags_behind_the_log_catches_up_by_snapshot() {
    let mut cluster = Cluster::start(3).await;
    cluster.propose_many("first", 10).await;
    let lagging = cluster.followers().await[0].index;
    cluster.kill(lagging).await;
    let mut total = cluster.propose_many("more", 300).await.len() + 10;
    let leader = cluster.leader().await;
    leader.node().snapshot().await.unwrap();
    eventually("the log is purged", || leader.log.purged_index() > Some(200)).await;
    cluster.restart(lagging).await;
    cluster.converge().await;
    let caught_up = cluster.member(lagging);
    assert_eq!(caught_up.machine.commands(), cluster.leader().await.machine.commands());
    eventually("it purges what the snapshot covers", || caught_up.log.purged_index() > Some(200)).await;

    // It has a snapshot of its own from then on, also after a restart.
    cluster.kill(lagging).await;
    cluster.restart(lagging).await;
    total += cluster.propose_many("last", 10).await.len();
    cluster.converge().await;
    assert_eq!(cluster.member(lagging).machine.commands().len(), total);
    cluster.stop().await;
}

/// Commands so large that a snapshot of them takes a while: 30 MiB in all, and more entries than stay in the log.
const COMMANDS: usize = 60;
const COMMAND_BYTES: usize = 512 << 10;

/// A cluster of three whose member `away` needs a snapshot; not running.
async fn with_a_member_away() -> (Cluster, usize) {
    let mut cluster = Cluster::start(3).await;
    let away = cluster.followers().await[0].index;
    cluster.kill(away).await;
    for i in 0..COMMANDS {
        let leader = cluster.leader().await;
        leader.node().propose(Bytes::from(vec![i as u8; COMMAND_BYTES])).await.unwrap().await.unwrap();
    }
    // Whoever leads later must not have the entries either.
    cluster.converge().await;
    for member in cluster.running() {
        member.node().snapshot().await.unwrap();
        eventually("the log is purged", || member.log.purged_index() > Some(COMMANDS as u64 / 2)).await;
    }
    // However fast the machine is, a transfer lasts long enough to be seen half way.
    cluster.links.lengthen(Duration::from_millis(30));
    (cluster, away)
}

fn cut_off(cluster: &Cluster, member: usize) {
    for other in (0..3).filter(|other| *other != member) {
        cluster.links.cut(other, member);
        cluster.links.cut(member, other);
    }
}

fn receiving(member: &TestMember) -> Option<Transfer> {
    member.node().transfers().into_iter().find(|transfer| transfer.direction == Direction::Receiving)
}

/// Waits until a part of a snapshot has arrived.
async fn half_way(member: &TestMember) {
    let some = || receiving(member).is_some_and(|t| t.bytes_done > 0 && t.bytes_done < t.bytes_total);
    eventually("a part of the snapshot has arrived", some).await;
}

/// The member has everything, and has kept nothing else.
async fn whole(cluster: &Cluster, member: usize) {
    cluster.converge().await;
    let member = cluster.member(member);
    assert_eq!(member.machine.commands(), cluster.leader().await.machine.commands());
    let only_one = || matches!(&member.snapshot_dirs()[..], [one] if one.starts_with("snapshot-"));
    eventually("nothing is left of the transfers", || only_one() && receiving(member).is_none()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_transfer_is_told_on_both_sides_and_writes_go_on() {
    let (mut cluster, away) = with_a_member_away().await;
    cluster.restart(away).await;
    half_way(cluster.member(away)).await;
    let leader = cluster.leader().await;
    let sending = leader.node().transfers();
    if let [transfer] = &sending[..] {
        assert_eq!((transfer.direction, transfer.peer), (Direction::Sending, cluster.member(away).id));
        assert!(transfer.bytes_total > (COMMANDS * COMMAND_BYTES) as u64, "{transfer:?}");
    } else {
        panic!("{sending:?}");
    }
    // More than stays in the log, with snapshots that would take it away: what comes behind the one on its way is kept.
    for _ in 0..3 {
        cluster.propose_many("meanwhile", 30).await;
        leader.node().snapshot().await.unwrap();
    }
    whole(&cluster, away).await;
    let counts = leader.node().transfer_counts();
    assert_eq!(counts[&(Direction::Sending, cluster.member(away).id)].arrived, 1, "one was enough: {counts:?}");
    eventually("nobody is behind", || {
        let Lag { entries, error, followers } = leader.node().lag();
        (entries, error) == (0, None) && followers.iter().all(|f| f.entries == 0 && f.error.is_none())
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_transfer_survives_the_end_of_either_side() {
    let (mut cluster, away) = with_a_member_away().await;
    cluster.restart(away).await;
    half_way(cluster.member(away)).await;
    cluster.kill(away).await;
    cluster.restart(away).await;
    half_way(cluster.member(away)).await;
    let leader = cluster.leader().await.index;
    cluster.kill(leader).await;
    // The other member leads now, and sends one of its own.
    whole(&cluster, away).await;
    cluster.propose_many("after", 5).await;
    cluster.restart(leader).await;
    whole(&cluster, away).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_transfer_survives_a_cut_network() {
    let (mut cluster, away) = with_a_member_away().await;
    cluster.restart(away).await;
    half_way(cluster.member(away)).await;
    cut_off(&cluster, away);
    let leader = cluster.leader().await;
    // The leader notices by itself, long before anybody could.
    eventually("the transfer is given up", || leader.node().transfers().iter().all(|t| t.failures > 0)).await;
    cluster.propose_many("meanwhile", 5).await;
    cluster.links.heal_all();
    whole(&cluster, away).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_full_disk_is_told_everywhere_until_there_is_space() {
    let (mut cluster, away) = with_a_member_away().await;
    cut_off(&cluster, away);
    cluster.restart(away).await;
    let member = cluster.member(away);
    member.node().disk().set(false, 1 << 20, 0);
    cluster.links.heal_all();
    eventually("the member says that it cannot catch up", || {
        member.node().lag().error.is_some_and(|error| error.contains("the disk has no room for it"))
    })
    .await;
    let leader = cluster.leader().await;
    eventually("the leader says so too", || {
        let errors = leader.node().lag().followers.into_iter().filter_map(|follower| follower.error);
        errors.collect::<String>().contains("the disk has no room for it")
    })
    .await;
    member.node().disk().set(false, u64::MAX, 0);
    whole(&cluster, away).await;
    eventually("all is well again", || member.node().lag() == Lag::default()).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn puts_need_room_on_the_leader_and_on_a_majority() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let followers = cluster.followers().await;
    assert!(leader.node().has_room());
    followers[0].node().disk().set(true, 0, 0);
    // Heard with the next answers.
    cluster.propose_many("heard", 3).await;
    assert!(leader.node().has_room(), "one of three may be full");
    followers[1].node().disk().set(true, 0, 0);
    eventually("two are too many", || !leader.node().has_room()).await;
    followers[1].node().disk().set(false, 0, 0);
    eventually("there is room again", || leader.node().has_room()).await;
    leader.node().disk().set(true, 0, 0);
    assert!(!leader.node().has_room());
    cluster.stop().await;
}
