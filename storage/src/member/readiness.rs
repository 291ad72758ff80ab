//! Decides when a starting member reports readiness to its service manager.
//!
//! A rolling restart stops the next member on this signal, so it must mean that this member counts toward the quorum
//! again. When members are started one at a time there is no quorum to wait for, so the signal is also sent when a
//! majority is known to be stopped.

use std::io::ErrorKind;
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_raft::Status;
use tokio::sync::watch;

use crate::config::{Address, Config};
use crate::consensus::Fences;
use crate::transport::platform::Platform;

/// The delay before each probe of the peers, which gives members that start together time to open their ports.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const READ_RETRY: Duration = Duration::from_millis(50);

/// Why a member's start is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// Too few members are running for a quorum. [`Readiness::CaughtUp`] follows once there is one.
    AwaitingPeers,
    /// A quorum has confirmed the leader, and this member has applied all that the leader had committed.
    CaughtUp,
}

/// The receiver of a member's readiness.
pub type ReadinessCallback = Box<dyn Fn(Readiness) + Send + Sync>;

/// Reports readiness for a member that has no data yet. Never resolves.
pub(crate) async fn report_without_data<T>(platform: &dyn Platform, config: &Config, report: &ReadinessCallback) -> T {
    let members = config.initial_members().unwrap_or_default();
    let peers: Vec<_> = members
        .iter()
        .filter(|(name, _)| **name != config.name)
        .map(|(_, urls)| urls)
        .collect();

    // The other machines of a new cluster may not exist yet.
    let is_new_cluster = config.initial_cluster_state != "existing";
    let unreachable = if is_new_cluster {
        Unreachable::IsStopped
    } else {
        Unreachable::MayBeRunning
    };

    // Unless a majority suffices, a new cluster waits for every member, as a pair of voters does.
    let voters = if is_new_cluster && !config.bootstrap_with_majority {
        members.len().min(2)
    } else {
        members.len()
    };

    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        if lacks_quorum(platform, voters, &peers, unreachable).await {
            report(Readiness::AwaitingPeers);
            return std::future::pending().await;
        }
    }
}

/// Reports readiness for a member that takes part in consensus. Never resolves.
pub(crate) async fn report<T>(
    platform: &dyn Platform,
    status: watch::Receiver<Status>,
    fences: &Fences,
    report: &ReadinessCallback,
) -> T {
    let caught_up = async {
        while fences.read().await.is_err() {
            tokio::time::sleep(READ_RETRY).await;
        }
    };

    let awaiting_peers = async {
        majority_is_stopped(platform, status).await;
        report(Readiness::AwaitingPeers);
        std::future::pending().await
    };
    tokio::select! {
        () = caught_up => report(Readiness::CaughtUp),
        () = awaiting_peers => {}
    }
    std::future::pending().await
}

async fn majority_is_stopped(platform: &dyn Platform, status: watch::Receiver<Status>) {
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        let Status { id, membership, .. } = status.borrow().clone();
        let membership = &membership.membership;
        for voters in &membership.voters {
            let peers: Vec<_> = voters
                .iter()
                .filter(|voter| **voter != id)
                .filter_map(|voter| Some(&membership.members.get(voter)?.peer_urls))
                .collect();
            if lacks_quorum(platform, voters.len(), &peers, Unreachable::MayBeRunning).await {
                return;
            }
        }
    }
}

/// What to assume of a peer that neither accepts nor refuses a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unreachable {
    IsStopped,
    MayBeRunning,
}

/// Returns whether so many `peers` are stopped that the remaining `voters` cannot form a majority.
async fn lacks_quorum(
    platform: &dyn Platform,
    voters: usize,
    peers: &[&Vec<String>],
    unreachable: Unreachable,
) -> bool {
    let probes = join_all(peers.iter().map(|urls| is_stopped(platform, urls, unreachable)));
    let stopped = probes.await;
    2 * stopped.into_iter().filter(|stopped| *stopped).count() >= voters.max(1)
}

/// Only a refused connection proves that a peer is stopped: one that is unreachable may be serving beyond a partition.
async fn is_stopped(platform: &dyn Platform, urls: &[String], unreachable: Unreachable) -> bool {
    for url in urls {
        let Ok(Address { host, port, .. }) = Address::parse("peer URL", url) else {
            return false;
        };

        match tokio::time::timeout(PROBE_TIMEOUT, platform.connect(&host, port)).await {
            Ok(Ok(_)) => return false,
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {}
            _ if unreachable == Unreachable::IsStopped => {}
            _ => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;
    use crate::transport::platform::Os;

    /// A socket that is bound and does not listen refuses connections.
    fn bound() -> (TcpSocket, Vec<String>) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let urls = vec![format!("https://{}", socket.local_addr().unwrap())];
        (socket, urls)
    }

    #[tokio::test]
    async fn a_quorum_is_ruled_out_only_by_stopped_peers() {
        let (_closed, stopped) = bound();
        let (open, running) = bound();
        let _listener = open.listen(16).unwrap();
        let lacks =
            async |peers: &[&Vec<String>]| lacks_quorum(&Os, peers.len() + 1, peers, Unreachable::MayBeRunning).await;
        assert!(!lacks(&[]).await);
        assert!(lacks(&[&stopped]).await);
        assert!(lacks(&[&stopped, &stopped]).await);
        assert!(!lacks(&[&stopped, &running]).await);
        assert!(lacks(&[&stopped, &stopped, &stopped, &running]).await);
        assert!(!lacks(&[&stopped, &stopped, &running, &running]).await);
        assert!(!lacks(&[&[stopped, running].concat()]).await, "one of its addresses accepts");
    }
}
