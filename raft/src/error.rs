//! Why a member does not start, or fails a proposal, a read or an administrative request.

use std::io;

use crate::{config::ConfigError, ports::NodeId, status::Leader};

/// Why a member could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration is inconsistent.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The log or the snapshots cannot be read.
    #[error("cannot open the raft storage: {0}")]
    Storage(#[from] io::Error),
    /// The persisted state is inconsistent or cannot be applied.
    #[error("cannot recover: {0}")]
    Recovery(String),
    /// A part of the persisted state is lost or damaged.
    #[error("cannot recover: {0}")]
    Damaged(String),
}

impl StartError {
    /// Returns whether the cause is damaged data.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Damaged(_) => true,
            Self::Storage(error) => error.kind() == io::ErrorKind::InvalidData,
            Self::Config(_) | Self::Recovery(_) => false,
        }
    }
}

/// Why a proposal was not applied, or is not known to have been.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// This member is not the leader or cannot confirm its leadership. Nothing was proposed. Retry at the given leader;
    /// `None` means that there is currently no leader.
    #[error("not the leader")]
    NotLeader(Option<Leader>),
    /// The command is larger than [`crate::PROPOSAL_BYTES_MAX`]; nothing was proposed.
    #[error("a command of {0} bytes is too large")]
    TooLarge(usize),
    /// The command needs a feature level that the cluster has not reached; nothing was proposed.
    #[error("{0}")]
    FeatureLevel(String),
    /// Leadership was lost after the proposal was accepted. The proposal may or may not be applied.
    #[error("leadership was lost; the outcome of the proposal is unknown")]
    OutcomeUnknown,
    /// The member has stopped. Other members may still apply an accepted proposal.
    #[error("this member is shutting down")]
    Stopped,
}

/// Why a linearizable read could not be served.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// No leader is known, or it could not confirm its leadership in time.
    #[error("no leader confirmed the read: {0}")]
    NoLeader(String),
    /// The member has stopped.
    #[error("this member is shutting down")]
    Stopped,
}

/// Why a change of membership or leadership was not made.
#[derive(Debug, Clone, thiserror::Error)]
pub enum AdminError {
    /// This member is not the leader.
    #[error("not the leader")]
    NotLeader(Option<Leader>),
    /// No member has this id.
    #[error("{0:016x} is not a member")]
    NotAMember(NodeId),
    /// The id, name, peer URL or vote that the change would add exists already.
    #[error("{0}")]
    Exists(String),
    /// The change is invalid in the current state, for the given reason.
    #[error("{0}")]
    Rejected(String),
    /// The member has stopped.
    #[error("this member is shutting down")]
    Stopped,
}
