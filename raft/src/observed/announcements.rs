//! The releases that the other members announce, and the feature level that they must support to take part.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use kuorum_proto::release::{BASE_LEVEL, Release};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::ports::NodeId;

/// How long an announcement is valid. Every response to a heartbeat renews it.
const VALIDITY: Duration = Duration::from_secs(2);

/// Announcements are never stored or replicated, because a member can be rolled back at any restart.
#[derive(Debug, Default)]
pub(crate) struct Announcements {
    /// The feature level that the local state machine has applied.
    cluster_level: AtomicU64,
    releases: Mutex<HashMap<NodeId, (Release, Instant)>>,
}

/// Why a member may not exchange Raft messages with this one.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LevelError {
    #[error("the cluster is at feature level {level}, but the member runs {release}: upgrade it")]
    TooLow { level: u64, release: Release },
    #[error("the member has not announced a sufficient feature level")]
    NotAnnounced,
}

impl Announcements {
    /// Records a response on a stream whose other end announced `release`.
    pub(crate) fn record(&self, id: NodeId, release: &Release) {
        self.releases.lock().insert(id, (release.clone(), Instant::now()));
    }

    /// Withdraws the announcement of a member whose stream has failed.
    pub(crate) fn withdraw(&self, id: NodeId) {
        self.releases.lock().remove(&id);
    }

    pub(crate) fn release(&self, id: NodeId) -> Option<Release> {
        let releases = self.releases.lock();
        releases
            .get(&id)
            .filter(|(_, renewed)| renewed.elapsed() < VALIDITY)
            .map(|(release, _)| release.clone())
    }

    pub(crate) fn cluster_level(&self) -> u64 {
        self.cluster_level.load(Ordering::Relaxed)
    }

    pub(crate) fn set_cluster_level(&self, level: u64) {
        self.cluster_level.store(level, Ordering::Relaxed);
    }

    /// Checks that a member with this release may exchange Raft messages with this one. Below the cluster's level, it
    /// could not apply the entries that it would acknowledge.
    pub(crate) fn admit(&self, release: &Release) -> Result<(), LevelError> {
        let level = self.cluster_level();
        if release.level < level {
            return Err(LevelError::TooLow { level, release: release.clone() });
        }
        Ok(())
    }

    /// Like [`Self::admit`], by the member's current announcement. Without one, it may run any release.
    pub(crate) fn admit_by_id(&self, id: NodeId) -> Result<(), LevelError> {
        match self.release(id) {
            Some(release) => self.admit(&release),
            None if self.cluster_level() <= BASE_LEVEL => Ok(()),
            None => Err(LevelError::NotAnnounced),
        }
    }
}
