//! Links on which one message takes longer than any timeout, and the bytes that cross them.

use bytes::Bytes;
use kuorum_test_support::wait::until_true;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::harness::Cluster;

const BYTES_PER_SECOND: u64 = 125_000;
/// Takes 24 s, which is longer than the timeouts of an append and of a ping.
const LARGE_BYTES: u64 = 3_000_000;

fn incompressible() -> Bytes {
    StdRng::seed_from_u64(1).random_iter().take(LARGE_BYTES as usize).collect()
}

#[tokio::test(start_paused = true)]
async fn a_large_entry_crosses_a_slow_link_once() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    cluster.links.set_bandwidth(BYTES_PER_SECOND);

    let proposal = leader.node().propose(incompressible()).await.unwrap();
    until_true("progress reports", async || leader.node().is_transmitting(std::time::Duration::from_secs(2))).await;
    cluster.propose_many("small", 1).await;
    proposal.await.unwrap();
    cluster.converge().await;
    for follower in cluster.followers().await {
        assert!(cluster.links.bytes_between(leader.index, follower.index) < LARGE_BYTES * 11 / 10);
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_crosses_a_slow_link_once() {
    let mut cluster = Cluster::start(3).await;
    let lagging = cluster.followers().await[0].index;
    cluster.kill(lagging).await;
    cluster.propose(incompressible()).await;
    cluster.propose_many("more", 50).await;
    let leader = cluster.leader().await;
    leader.node().snapshot().await.unwrap();
    until_true("the log to be purged", async || leader.log.purged_index() > Some(20)).await;

    let leader = leader.index;
    let before = cluster.links.bytes_between(leader, lagging);
    cluster.links.set_bandwidth(BYTES_PER_SECOND);
    cluster.restart(lagging).await;
    cluster.converge().await;
    let sent = cluster.links.bytes_between(leader, lagging) - before;
    assert!(sent < LARGE_BYTES * 11 / 10, "{sent} bytes");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn entries_are_compressed() {
    let cluster = Cluster::start(2).await;
    let command = Bytes::from("repeated ".repeat(50_000));
    cluster.propose(command.clone()).await;
    cluster.converge().await;

    let leader = cluster.leader().await;
    let follower = cluster.followers().await[0];
    assert_eq!(follower.machine.commands(), [command]);
    assert!(cluster.links.bytes_between(leader.index, follower.index) < 20_000);
    cluster.stop().await;
}
