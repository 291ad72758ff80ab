//! A majority that was reverted to old copies of its logs, beside a member that was not.

use kuorum_test_support::wait::until_some;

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
}
