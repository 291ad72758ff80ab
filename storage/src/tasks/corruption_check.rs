//! The periodic corruption check. The leader compares all members' hashes at one revision and raises the CORRUPT alarm
//! for those that differ. An alarmed member stops serving and gives up leadership, while the others continue.

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::{self, command};
use kuorum_raft::ports::{Connector, DiskSpace, Member, NodeId};

use super::Housekeeping;
use crate::consensus::propose;
use crate::mvcc::Alarm;
use crate::timing::ticks;

/// How long a member may take to hash its state.
const HASH_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between checks of whether this member should give up leadership.
const STEP_DOWN_INTERVAL: Duration = Duration::from_millis(500);

impl Housekeeping {
    /// Periodically compares all members' hashes while this member is the leader.
    pub(super) async fn run_corruption_checks(self) {
        if self.corrupt_check.is_zero() {
            return;
        }

        let mut ticks = ticks(self.corrupt_check);
        ticks.tick().await;
        loop {
            ticks.tick().await;
            if self.is_leader() {
                self.check_corruption().await;
            }
        }
    }

    async fn check_corruption(&self) {
        let hashed = self.read("the data for the corruption check", |store| store.hash(0)).await;
        let Some(v1::HashKvResponse { hash: local_hash, revision, .. }) = hashed else {
            return;
        };

        let members = self.node.status().borrow().membership.membership.members.clone();
        let mut hashes = BTreeMap::from([(self.identity.member_id, local_hash)]);
        for (id, member) in members.iter().filter(|(id, _)| **id != self.identity.member_id) {
            match self.fetch_hash(*id, member, revision).await {
                Some(hash) => drop(hashes.insert(*id, hash)),
                None => tracing::info!(member = member.name, revision, "member was not compared"),
            }
        }

        metrics::counter!("kuorum_corrupt_checks_total").increment(1);
        for id in diverged_members(&hashes, members.len()) {
            if Alarm::is_corrupt(&self.store.alarms().borrow(), id) {
                continue;
            }

            let name = members.get(&id).map_or("", |member| member.name.as_str());
            tracing::error!(
                member = name,
                revision,
                hash = hashes.get(&id),
                "state hashes of members differ; raising alarm CORRUPT"
            );

            let alarm = command::SetAlarm { member_id: id, kind: Alarm::CORRUPT.into(), active: true };
            if let Err(error) = propose(&self.node, command::Body::Alarm(alarm)).await {
                tracing::warn!(%error, "could not raise the CORRUPT alarm; the next comparison will");
            }
        }
    }

    /// Returns `None` if the member is unreachable or responds for another revision.
    async fn fetch_hash(&self, id: NodeId, member: &Member, revision: u64) -> Option<u64> {
        let mut client = ClusterClient::new(self.connector.channel(id, member).ok()?);
        let request = client.hash_kv(v1::HashKvRequest { revision });
        let response = tokio::time::timeout(HASH_TIMEOUT, request).await.ok()?.ok()?.into_inner();
        (response.revision == revision).then_some(response.hash)
    }

    /// Transfers leadership while this member has a CORRUPT alarm, or is low on disk space and another voter can still
    /// accept puts.
    pub(super) async fn step_down_if_unhealthy(self) {
        let mut ticks = ticks(STEP_DOWN_INTERVAL);
        let id = self.identity.member_id;
        loop {
            ticks.tick().await;
            let corrupt = Alarm::is_corrupt(&self.store.alarms().borrow(), id);
            let full = self.node.disk().get() != DiskSpace::Sufficient;
            if !self.is_leader() || !(corrupt || full) {
                continue;
            }

            let to = self.node.voter_with_disk_space();
            if corrupt || to.is_some() {
                let reason = if corrupt { "its data is corrupt" } else { "its disk is full" };
                match self.node.transfer_leader(to, reason).await {
                    Ok(()) => tracing::warn!("this member transferred leadership: {reason}"),
                    Err(error) => tracing::warn!(%error, "this member failed to transfer leadership although {reason}"),
                }
            }
        }
    }
}

/// Returns the members whose hash differs from that of a majority of all `members`. If the hashes differ and none has a
/// majority, returns all compared members.
fn diverged_members(hashes: &BTreeMap<NodeId, u64>, members: usize) -> Vec<NodeId> {
    let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
    for hash in hashes.values() {
        *counts.entry(*hash).or_default() += 1;
    }
    if counts.len() <= 1 {
        return Vec::new();
    }

    let majority_hash = counts.iter().find(|(_, count)| **count * 2 > members).map(|(hash, _)| *hash);
    hashes
        .iter()
        .filter(|(_, hash)| Some(**hash) != majority_hash)
        .map(|(id, _)| *id)
        .collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn majority_hash_decides_regardless_of_leader() {
        let cases: [(&[u64], usize, &[u64], &str); 9] = [
            (&[7, 7, 7], 3, &[], "all agree"),
            (&[7], 3, &[], "no other member responded"),
            (&[7, 7], 3, &[], "one is unreachable, the others agree"),
            (&[7, 7, 8], 3, &[3], "a follower"),
            (&[8, 7, 7], 3, &[1], "the leader itself"),
            (&[7, 8], 3, &[1, 2], "one is unreachable: no majority"),
            (&[7, 8, 9], 3, &[1, 2, 3], "no majority"),
            (&[7, 8, 7, 7, 9], 5, &[2, 5], "two of five"),
            (&[7, 7, 8, 8], 4, &[1, 2, 3, 4], "a tie"),
        ];

        for (hashes, members, expected, case) in cases {
            let hashes = hashes
                .iter()
                .enumerate()
                .map(|(index, hash)| (index as u64 + 1, *hash))
                .collect();
            assert_eq!(super::diverged_members(&hashes, members), expected, "{case}");
        }
    }
}
