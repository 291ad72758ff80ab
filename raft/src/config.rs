//! A member's Raft configuration, with defaults and validation.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use kuorum_proto::release::Release;

use crate::ports::{NodeId, RequestMetadata};

/// Configuration of one member, fixed at start. All members should use the same timeouts.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// This member's id; see [`crate::member_id`]. Never 0.
    pub id: NodeId,
    /// This member's name, as it appears in its certificate and in the membership.
    pub name: String,
    /// The cluster id; see [`crate::cluster_id`]. Messages with a different id are rejected.
    pub cluster_id: u64,
    /// Id of this member's data directory (see [`crate::ports::Member::directory_id`]), or 0 if it has none.
    pub directory_id: u64,
    /// The release that this member announces to the others.
    pub release: Release,
    /// Further metadata for the requests to other members.
    pub metadata: Option<Arc<dyn RequestMetadata>>,
    /// Peer URLs by member name, tried after the recorded ones. Members that have all moved find each other through
    /// them, because recording a new URL needs a quorum.
    pub fallback_peer_urls: BTreeMap<String, Vec<String>>,
    /// Directory for building and receiving snapshots. Must be private to this member and on the state machine's file
    /// system, so that files can be hard-linked.
    pub snapshot_dir: PathBuf,
    /// Interval between heartbeats of an idle leader.
    pub heartbeat_interval: Duration,
    /// Lower bound of the randomized election timeout. Many times the heartbeat interval, because heartbeats are
    /// occasionally late on a loaded machine.
    pub election_timeout_min: Duration,
    /// Upper bound of the randomized election timeout. A leader without quorum contact for half of this rejects
    /// proposals and pauses heartbeats so that another leader can be elected. `election_timeout_min` must exceed half
    /// of this plus one heartbeat interval.
    pub election_timeout_max: Duration,
    /// Build a snapshot when this many entries were applied since the last one.
    pub snapshot_entries: u64,
    /// Build a snapshot when this many bytes were appended since the last one.
    pub snapshot_bytes: u64,
    /// Entries retained in the log after a snapshot, for slightly lagging followers (etcd's snapshot catch-up entries).
    pub keep_entries: u64,
    /// Bytes of recent entries that are kept in memory, so that replication and apply need not read the disk.
    pub tail_bytes: usize,
}

/// An inconsistent configuration.
#[derive(Debug, Clone, thiserror::Error)]
#[error("raft settings: {0}")]
pub struct ConfigError(String);

/// Maximum entries per append message. `log_store` also limits the bytes, but small entries reach this limit first.
const MESSAGE_ENTRIES_MAX: u64 = 1024;

impl NodeConfig {
    /// Returns the defaults, which are tuned for members that share a small machine.
    pub fn new(id: NodeId, name: impl Into<String>, cluster_id: u64, snapshot_dir: impl Into<PathBuf>) -> Self {
        Self {
            id,
            name: name.into(),
            cluster_id,
            directory_id: 0,
            release: Release::current(),
            metadata: None,
            fallback_peer_urls: BTreeMap::new(),
            snapshot_dir: snapshot_dir.into(),
            heartbeat_interval: Duration::from_millis(100),
            election_timeout_min: Duration::from_millis(1000),
            election_timeout_max: Duration::from_millis(1500),
            snapshot_entries: 100_000,
            snapshot_bytes: 256 << 20,
            keep_entries: 10_000,
            tail_bytes: 64 << 20,
        }
    }

    /// Returns for how long after a quorum's acknowledgement a leader accepts proposals.
    pub(crate) fn lease(&self) -> Duration {
        self.election_timeout_max / 2
    }

    /// Converts to openraft's configuration.
    pub(crate) fn to_raft(&self) -> Result<openraft::Config, ConfigError> {
        if self.id == 0 || self.cluster_id == 0 {
            return Err(ConfigError("member id and cluster id must not be 0".into()));
        }

        let millis = |time: Duration| time.as_millis().try_into().unwrap_or(u64::MAX);
        // In openraft a follower waits for the leader lease (`election_timeout_max`) and then for its election timeout,
        // so the effective timeout lies between min + max and 2 * max.
        let lease = millis(self.lease());
        let wait = millis(self.election_timeout_min)
            .checked_sub(lease)
            .ok_or_else(|| ConfigError("election_timeout_min is less than half of election_timeout_max".into()))?;
        let heartbeat_interval = millis(self.heartbeat_interval);
        // An append that a follower has acknowledged within this time takes the place of a heartbeat. openraft requires
        // that the gap before the next one stays below `wait`.
        let heartbeat_min_interval = wait
            .saturating_sub(heartbeat_interval.saturating_add(1))
            .min(heartbeat_interval);
        let config = openraft::Config {
            cluster_name: format!("{:016x}", self.cluster_id),
            heartbeat_interval,
            heartbeat_min_interval: Some(heartbeat_min_interval),
            election_timeout_min: wait,
            election_timeout_max: lease,
            max_payload_entries: MESSAGE_ENTRIES_MAX,
            snapshot_policy: openraft::SnapshotPolicy::Never, // the monitor triggers snapshots by entries and by bytes
            // The monitor also triggers purges, because it tracks which followers still need the log.
            max_in_snapshot_log_to_keep: u64::MAX,
            // Replicate while the local fsync still runs.
            broadcast_submitted_on_append: Some(true),
            enable_pre_vote: Some(true),
            // A leader connected only to a minority would otherwise keep those members from electing a new leader.
            quorum_loss_probe_interval: Some(2 * lease),
            // A restarted leader would campaign without a pre-vote, and could depose its successor.
            enable_leader_restore: Some(false),
            backoff: Some("50ms 100ms 200ms ...1s".into()),
            ..openraft::Config::default()
        };
        config.validate().map_err(|e| ConfigError(e.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid_and_inconsistent_configs_are_rejected() {
        let config = NodeConfig::new(1, "a", 1, "/nowhere");
        let raft = config.to_raft().unwrap();
        assert_eq!(raft.election_timeout_min + raft.election_timeout_max, 1000);
        assert_eq!(2 * raft.election_timeout_max, 1500);

        let millis = Duration::from_millis;
        for (invalid, expected) in [
            (NodeConfig { id: 0, ..config.clone() }, "must not be 0"),
            (NodeConfig { cluster_id: 0, ..config.clone() }, "must not be 0"),
            (NodeConfig { election_timeout_min: millis(100), ..config.clone() }, "less than half"),
            (NodeConfig { election_timeout_max: millis(900), ..config.clone() }, "max(450)"),
            (NodeConfig { heartbeat_interval: millis(500), ..config.clone() }, "heartbeat_interval(500)"),
        ] {
            let error = invalid.to_raft().unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
