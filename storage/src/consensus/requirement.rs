//! The feature level that each command needs before the leader may propose it. See `docs/operations/upgrades.md`.

use std::fmt;

use kuorum_proto::release::BASE_LEVEL;
use kuorum_proto::v1::command::Body;
use kuorum_raft::Node;

/// The committed level from which a member can be added without a name.
pub const NAMELESS_MEMBER_LEVEL: u64 = 2;
/// The committed level from which commands carry the leader's wall clock, and event rows hold it.
pub const WALL_TIME_LEVEL: u64 = 2;

/// Naming a history changes no key or revision, so a cluster gets its id even if its level is never raised.
pub const HISTORY_NAMING: Requirement = Requirement::Announced(2);
/// A new history raises the revision, so no member may skip it.
pub const HISTORY_RENEWAL: Requirement = Requirement::Committed(2);

/// What must hold before the leader proposes a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requirement {
    /// The cluster has committed this level, so that no member can be rolled back below it.
    Committed(u64),
    /// All members announce this level, or the cluster has committed it. A member can still be rolled back, so this
    /// suits only a command that the previous release may skip.
    Announced(u64),
}

impl Requirement {
    /// The table of commands. A new field in an existing command needs a level too.
    pub fn of(body: &Body) -> Self {
        match body {
            Body::Batch(_) | Body::Compact(_) | Body::Expire(_) | Body::Alarm(_) | Body::ForgetClients(_) => {
                Self::Committed(BASE_LEVEL)
            }
            Body::FeatureLevel(raise) => Self::Announced(raise.level),
            Body::SetHistory(set) if set.first_revision == 0 => HISTORY_NAMING,
            Body::SetHistory(_) => HISTORY_RENEWAL,
            Body::RaiseRevision(_) => Self::Committed(2),
        }
    }

    pub fn is_met(self, node: &Node) -> bool {
        match self {
            Self::Committed(level) => node.feature_level() >= level,
            Self::Announced(level) => node.feature_level() >= level || node.announced_level() >= Some(level),
        }
    }
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Committed(level) => write!(f, "the cluster must be at feature level {level}"),
            Self::Announced(level) => write!(f, "all members must announce feature level {level}"),
        }
    }
}
