//! What a member knows about itself and the cluster.

use std::{collections::BTreeMap, sync::Arc};

use crate::ports::{LogId, Member, NodeId, StoredMembership};

/// A member's view of itself and the cluster at one point in time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    /// This member.
    pub id: NodeId,
    /// The current term.
    pub term: u64,
    /// The leader of that term, if it is known.
    pub leader: Option<NodeId>,
    /// The last entry in the log, durable or not.
    pub last_log_index: Option<u64>,
    /// The last entry known to be committed.
    pub committed: Option<LogId>,
    /// The last applied entry.
    pub applied: Option<LogId>,
    /// The last entry in the newest snapshot.
    pub snapshot: Option<LogId>,
    /// The last purged entry.
    pub purged: Option<LogId>,
    /// The membership in effect.
    pub membership: Arc<StoredMembership>,
    /// On the leader: the last entry that each member is known to have on its disk.
    pub replication: Arc<BTreeMap<NodeId, Option<LogId>>>,
}

/// The leader, as known to this member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// The leader's id.
    pub id: NodeId,
    /// The leader's name and addresses.
    pub member: Member,
}

pub(crate) fn leader_of(id: Option<NodeId>, member: Option<Member>) -> Option<Leader> {
    Some(Leader { id: id?, member: member? })
}
