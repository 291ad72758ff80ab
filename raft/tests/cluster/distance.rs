//! Members that are far apart, or that a leader does not reach.

use std::time::Duration;

use crate::harness::{Cluster, eventually};

/// One way. The answer to a heartbeat takes three times as long as the pause between two.
const FAR: Duration = Duration::from_millis(80);
/// What an idle leader and its followers send each other in several times the longest silence before an election.
const IDLE_PIECES: u64 = 100;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_far_cluster_keeps_its_leader_when_nothing_is_written() {
    let cluster = Cluster::start(3).await;
    cluster.links.lengthen(FAR);
    cluster.propose_many("a", 5).await;
    let leader = cluster.leader().await;
    let term = leader.node().status().borrow().term;
    let before = cluster.links.pieces();
    eventually("the leader has been idle for long", || cluster.links.pieces() >= before + IDLE_PIECES).await;
    // At once, not after an election or another heartbeat.
    leader.node().propose("b".into()).await.unwrap().await.expect("it still leads");
    for member in cluster.running() {
        member.node().read_index().await.expect("a read");
        assert_eq!(member.node().status().borrow().term, term, "on {}", member.name);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_far_cluster_elects_a_leader() {
    let mut cluster = Cluster::start(3).await;
    cluster.links.lengthen(2 * FAR);
    let dead = cluster.leader().await.index;
    cluster.kill(dead).await;
    cluster.propose_many("without", 2).await;
    cluster.stop().await;
}

/// Five members, one of them dead. The leader reaches one of the others, which is no majority; but as long as that one
/// hears it, it gives nobody else its vote, which the others need.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_leader_that_reaches_a_minority_gives_way() {
    let mut cluster = Cluster::start(5).await;
    cluster.propose_many("a", 5).await;
    let old = cluster.leader().await.index;
    let others: Vec<usize> = (0..5).filter(|index| *index != old).collect();
    cluster.kill(others[0]).await;
    for unreached in &others[2..] {
        cluster.links.cut(old, *unreached);
        cluster.links.cut(*unreached, old);
    }
    let leads = |index: &&usize| cluster.member(**index).node().leads();
    eventually("another member leads", || others[1..].iter().any(|index| leads(&index))).await;
    cluster.propose_many("b", 1).await;
    let status = cluster.member(old).node().status();
    eventually("the old one no longer leads", || status.borrow().leader != Some(cluster.member(old).id)).await;
    cluster.links.heal_all();
    cluster.converge().await;
    cluster.stop().await;
}
