//! Names what slows this member down: its CPU, its disk, its state machine, or its link to a follower.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_platform::cpu_shortage;
use kuorum_platform::problems::{self, Kind, Problem, ProblemLog, Severity};
use kuorum_proto::v1::MemberListRequest;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_raft::ports::DiskSpace;
use kuorum_raft::{Latency, Node};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::transport::connect::PeerConnector;
use crate::transport::peer_channels::{PeerChannel, PeerChannels};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A single operation is slow from here on, as etcd's fsync is.
const SINGLE_MAX: Duration = Duration::from_secs(1);
/// Operations are slow if at least [`MEAN_COUNT_MIN`] take this long on average.
const MEAN_MAX: Duration = Duration::from_millis(100);
const MEAN_COUNT_MIN: u32 = 3;
/// A link is slow only if this many round trips in a row are, since one may wait for a handshake or a busy thread.
const PROBES: usize = 4;
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The current warnings. Clones share state.
#[derive(Clone, Default)]
pub struct Slowness(Arc<Mutex<ProblemLog>>);

impl Slowness {
    pub(super) fn warnings(&self) -> Vec<String> {
        let (shortage, log) = (cpu_shortage::current(), self.0.lock());
        let lasting = log.problems().filter(|problem| problem.severity > Severity::Note);
        shortage.iter().chain(lasting).map(Problem::to_string).collect()
    }

    /// Keeps checking. A round trip is slow if it takes longer than `heartbeat_interval`.
    pub async fn monitor(self, node: Arc<Node>, connector: Arc<PeerConnector>, heartbeat_interval: Duration) {
        let mut links = Links {
            followers: PeerChannels::new(connector),
            round_trip_max: heartbeat_interval,
        };
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let mut problems = local_problems(&node);
            problems.extend(link_problems(links.probe(&node).await));
            if cpu_shortage::distorts_latencies() {
                problems.clear();
            }
            self.0.lock().update(problems.into_iter().chain(problems::of_background()));
        }
    }
}

fn local_problems(node: &Node) -> Vec<Problem> {
    let syncs = slow("its disk is slow", "synced writes of the raft log", node.take_sync_latency());
    let applies = slow("it applies entries slowly", "batches", node.take_apply_latency());
    // Writes wait for space on a full disk, which has an alarm of its own.
    if node.disk().get() == DiskSpace::Full {
        return Vec::new();
    }
    syncs.into_iter().chain(applies).collect()
}

fn slow(subject: &str, operations: &str, latency: Latency) -> Option<Problem> {
    let Latency { count, max, .. } = latency;
    let mean = latency.mean();
    let is_slow = max >= SINGLE_MAX || (count >= MEAN_COUNT_MIN && mean >= MEAN_MAX);
    let detail = || format!("{count} {operations} took {mean:.0?} on average, and up to {max:.0?}");
    is_slow.then(|| Problem::new(Kind::Slowness, subject).detail(detail()))
}

#[derive(Debug, PartialEq, Eq)]
enum RoundTrip {
    Fast,
    Slow(Duration),
    /// A follower that does not respond is reported as stalled.
    Unknown,
}

/// Takes the round trip to each follower. If all of several are slow, the leader's own link is the likely cause.
fn link_problems(followers: Vec<(String, RoundTrip)>) -> Vec<Problem> {
    let detail =
        |time: Duration| format!("a round trip takes at least {time:.0?}, and longer than --heartbeat-interval");
    let slow: Vec<_> = followers
        .iter()
        .filter_map(|(name, round_trip)| match round_trip {
            RoundTrip::Slow(time) => Some((*time, name)),
            RoundTrip::Fast | RoundTrip::Unknown => None,
        })
        .collect();

    match slow.iter().min() {
        Some((time, _)) if slow.len() > 1 && slow.len() == followers.len() => {
            vec![Problem::new(Kind::Slowness, "its link to all other members is slow").detail(detail(*time))]
        }
        _ => slow
            .into_iter()
            .map(|(time, name)| {
                Problem::new(Kind::Slowness, format!("its link to {name} is slow")).detail(detail(time))
            })
            .collect(),
    }
}

/// The leader's connections for probes. Heartbeats would not do, because their responses can wait for a disk, and a
/// busy leader sends none.
struct Links {
    followers: PeerChannels,
    round_trip_max: Duration,
}

impl Links {
    async fn probe(&mut self, node: &Node) -> Vec<(String, RoundTrip)> {
        if !node.is_leader() {
            self.followers.close();
            return Vec::new();
        }

        let followers = self.followers.current(node);
        let probes = followers.iter().map(async |follower| {
            let round_trip = tokio::time::timeout(PROBE_TIMEOUT, self.round_trip(follower)).await;
            (follower.member.name.clone(), round_trip.unwrap_or(RoundTrip::Unknown))
        });
        join_all(probes).await
    }

    async fn round_trip(&self, follower: &PeerChannel) -> RoundTrip {
        let mut client = ClusterClient::new(follower.channel.clone());
        let mut shortest = Duration::MAX;
        for _ in 0..PROBES {
            let sent_at = Instant::now();
            if client.member_list(MemberListRequest {}).await.is_err() {
                return RoundTrip::Unknown;
            }

            shortest = shortest.min(sent_at.elapsed());
            if shortest <= self.round_trip_max {
                break;
            }
        }

        let to = format!("{:x}", follower.id);
        metrics::histogram!("etcd_network_peer_round_trip_time_seconds", "To" => to).record(shortest);
        if shortest <= self.round_trip_max {
            RoundTrip::Fast
        } else {
            RoundTrip::Slow(shortest)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_very_slow_operation_or_several_slow_ones_are_a_problem() {
        let is_slow = |count, total, max| {
            let [total, max] = [total, max].map(Duration::from_millis);
            slow("", "", Latency { count, total, max }).is_some()
        };
        assert!(is_slow(500, 2000, 1000));
        assert!(is_slow(3, 330, 120));
        assert!(!is_slow(1, 300, 300));
        assert!(!is_slow(500, 2000, 900));
        assert!(!is_slow(0, 0, 0));
    }

    #[test]
    fn followers_are_not_blamed_for_the_link_of_their_leader() {
        let slow = || RoundTrip::Slow(Duration::from_millis(300));
        let subjects = |a, b| -> Vec<_> {
            let problems = link_problems(vec![("a".to_owned(), a), ("b".to_owned(), b)]);
            problems.into_iter().map(|problem| problem.subject).collect()
        };
        assert_eq!(subjects(RoundTrip::Fast, slow()), ["its link to b is slow"]);
        assert_eq!(subjects(slow(), slow()), ["its link to all other members is slow"]);
        assert_eq!(subjects(RoundTrip::Fast, RoundTrip::Unknown), [""; 0]);
    }
}
