//! The cluster's feature level, and those that its members announce.

use kuorum_proto::release::Release;

use super::Node;
use crate::ports::{NO_DIRECTORY, NodeId};

impl Node {
    /// Returns the cluster's feature level, as far as this member has applied the log.
    pub fn feature_level(&self) -> u64 {
        self.observed().announcements.cluster_level()
    }

    /// Returns the release that a member currently announces. Only the leader knows those of the other members.
    pub fn announced_release(&self, id: NodeId) -> Option<Release> {
        if id == self.id() {
            Some(self.config().release.clone())
        } else {
            self.observed().announcements.release(id)
        }
    }

    /// Returns the lowest feature level that the voters and learners announce, or `None` if this member is not the
    /// leader or one of them does not respond. Members that have never started hold no data, and do not count.
    pub fn announced_level(&self) -> Option<u64> {
        let stored = self.status().borrow().membership.clone();
        let started = stored
            .membership
            .members
            .iter()
            .filter(|(_, member)| member.directory_id != NO_DIRECTORY);
        let levels = started.map(|(id, _)| self.announced_release(*id).map(|release| release.level));

        // `None` is less than every level, so one member without an announcement makes the minimum unknown.
        let lowest = levels.min().flatten()?;
        if self.is_leader() { Some(lowest) } else { None }
    }
}
