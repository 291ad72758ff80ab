//! Compares this member's wall clock with the median of all members' clocks, so that only the wrong one reports skew.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_proto::clock::{Skew, wall_clock_ms};
use kuorum_proto::v1::StatusRequest;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_raft::Node;
use parking_lot::Mutex;

use crate::transport::connect::PeerConnector;
use crate::transport::peer_channels::{PeerChannel, PeerChannels};

const PROBE_INTERVAL: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// This member's last measured skew. Clones share state.
#[derive(Clone, Default)]
pub struct ClockSkew(Arc<Mutex<Skew>>);

impl ClockSkew {
    pub(super) fn get(&self) -> Skew {
        *self.0.lock()
    }

    /// Returns the time with which front-ends compare theirs. They are thus not blamed for this member's clock.
    pub(super) fn median_time_ms(&self) -> u64 {
        wall_clock_ms().saturating_add_signed(self.get().ms.saturating_neg())
    }

    /// Keeps measuring the skew.
    pub async fn monitor(self, node: Arc<Node>, connector: Arc<PeerConnector>) {
        self.record(Skew::default());
        let mut peers = PeerChannels::new(connector);
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            let skews = join_all(peers.current(&node).into_iter().map(probe)).await;
            self.record(from_median(skews.into_iter().flatten().collect()));
        }
    }

    fn record(&self, skew: Skew) {
        metrics::gauge!("kuorum_member_clock_skew_seconds").set(skew.seconds());

        let previous = std::mem::replace(&mut *self.0.lock(), skew);
        if skew.is_excessive() && !previous.is_excessive() {
            tracing::warn!(%skew, "this member's clock differs from the other members'; check its time synchronization");
        } else if previous.is_excessive() && !skew.is_excessive() {
            tracing::info!("this member's clock no longer differs from those of the members that respond");
        }
    }
}

/// Measures the skew from one member, if it responds with its time.
async fn probe(peer: PeerChannel) -> Option<Skew> {
    let mut client = ClusterClient::new(peer.channel);
    let sent_ms = wall_clock_ms();
    let response = tokio::time::timeout(PROBE_TIMEOUT, client.status(StatusRequest::default()))
        .await
        .ok()?
        .ok()?;
    Skew::measure(sent_ms, response.get_ref().wall_time_ms, wall_clock_ms())
}

/// Returns the skew from the median clock, given that from each other member. In a tie, both sides report skew.
fn from_median(mut skews: Vec<Skew>) -> Skew {
    // This member's own clock counts too.
    skews.push(Skew::default());
    skews.sort_unstable();

    let lower = skews[(skews.len() - 1) / 2];
    let upper = skews[skews.len() / 2];
    std::cmp::max_by_key(lower, upper, |skew| skew.ms.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_outside_the_majority_has_skew() {
        let skew = |others: &[i64]| from_median(others.iter().map(|&ms| Skew { ms }).collect()).ms;
        assert_eq!(skew(&[]), 0);
        assert_eq!(skew(&[0, -9000]), 0);
        assert_eq!(skew(&[9000, 9001]), 9000);
        assert_eq!(skew(&[-9000, 9000]), 0);
        assert_eq!([skew(&[-9000]), skew(&[9000])], [-9000, 9000]);
    }

    #[test]
    fn front_ends_get_the_time_without_the_skew() {
        let clock = ClockSkew::default();
        clock.record(Skew { ms: 7_200_000 });

        let before_ms = wall_clock_ms();
        let own_ms = clock.median_time_ms() + 7_200_000;
        assert!((before_ms..=wall_clock_ms()).contains(&own_ms));
    }
}
