//! Tests with high link latency, and with a leader that reaches only a minority.

use std::time::Duration;

use kuorum_test_support::wait::until_true;

use crate::harness::Cluster;

/// One-way latency. A heartbeat's round trip takes three times the heartbeat interval.
const LATENCY: Duration = Duration::from_millis(80);
/// Chunks that an idle cluster exchanges over several maximum election timeouts.
const IDLE_CHUNKS: u64 = 100;

#[tokio::test(start_paused = true)]
async fn idle_high_latency_cluster_keeps_its_leader() {
    let cluster = Cluster::start(3).await;
    cluster.links.set_latency(LATENCY);
    cluster.propose_many("a", 5).await;
    let leader = cluster.leader().await;
    let term = leader.node().status().borrow().term;
    let before = cluster.links.chunks();
    until_true("a long idle period", async || cluster.links.chunks() >= before + IDLE_CHUNKS).await;

    // The proposal must succeed immediately, without an election or another heartbeat.
    leader.node().propose("b".into()).await.unwrap().await.expect("it still leads");
    for member in cluster.running() {
        member.node().read_index().await.expect("a read");
        assert_eq!(member.node().status().borrow().term, term, "on {}", member.name);
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn high_latency_cluster_elects_a_leader() {
    let mut cluster = Cluster::start(3).await;
    cluster.links.set_latency(2 * LATENCY);
    let dead = cluster.leader().await.index;
    cluster.kill(dead).await;
    cluster.propose_many("without", 2).await;
    cluster.stop().await;
}

/// Five members, one of them down. The leader reaches only one follower. While that follower receives heartbeats it
/// withholds its vote, which the others need for a majority.
#[tokio::test(start_paused = true)]
async fn leader_without_quorum_is_replaced() {
    let mut cluster = Cluster::start(5).await;
    cluster.propose_many("a", 5).await;
    let old = cluster.leader().await.index;
    let others: Vec<usize> = (0..5).filter(|index| *index != old).collect();
    cluster.kill(others[0]).await;
    for unreached in &others[2..] {
        cluster.links.cut(old, *unreached);
        cluster.links.cut(*unreached, old);
    }

    let leads = |index: &&usize| cluster.member(**index).node().is_leader();
    until_true("another member to lead", async || others[1..].iter().any(|index| leads(&index))).await;
    cluster.propose_many("b", 1).await;
    let status = cluster.member(old).node().status();
    until_true("the old leader to step down", async || status.borrow().leader != Some(cluster.member(old).id)).await;
    cluster.links.restore_all();
    cluster.converge().await;
    cluster.stop().await;
}
