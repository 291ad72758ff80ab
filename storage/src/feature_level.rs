//! The rules of feature levels: which level each command needs, and what this member refuses to apply. See
//! `docs/operations/upgrades.md`.

use std::fmt;

use bytes::Bytes;
use kuorum_proto::codec::is_complete;
use kuorum_proto::release::{BASE_LEVEL, Release, SUPPORTED_LEVEL};
use kuorum_proto::v1::{Command, command::Body};
use kuorum_raft::Node;
use prost::Message;

use crate::engine::{Error, Result};
use crate::history;
use crate::machine::Machine;

/// The committed level from which a member can be added without a name. A member of release 0.1 that lacks the entry
/// with the name would reject it as a leader.
pub const NAMELESS_MEMBER_LEVEL: u64 = 2;

/// The committed level from which commands carry the leader's wall clock, and event rows hold it.
pub const WALL_TIME_LEVEL: u64 = 2;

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
            Body::SetHistory(set) if set.first_revision == 0 => history::NAMING,
            Body::SetHistory(_) => history::RENEWAL,
            Body::RaiseRevision(_) => Self::Committed(2),
        }
    }

    pub fn is_met(self, node: &Node<Machine>) -> bool {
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

/// Decodes the command of the log entry at `index`. Leaders encode every command themselves, so nothing that a client
/// sends can cause an error here.
///
/// # Errors
/// [`Error::Unsupported`] unless this member understands all of it.
pub fn decode_command(index: u64, encoded: &Bytes) -> Result<Command> {
    let unsupported = |problem: &str| unsupported(&format!("log entry {index} {problem}"));
    let command = Command::decode(encoded.clone()).map_err(|_| unsupported("has an unknown encoding"))?;
    match &command.body {
        None => Err(unsupported("holds an unknown command")),
        Some(_) if !is_complete(&command, encoded) => Err(unsupported("holds an unknown field")),
        Some(Body::FeatureLevel(raise)) if raise.level > SUPPORTED_LEVEL => {
            Err(unsupported(&format!("raises the feature level to {}", raise.level)))
        }
        Some(_) => Ok(command),
    }
}

/// Checks the feature level of a whole state, which `source` names.
///
/// # Errors
/// [`Error::Unsupported`] if it is above this member's.
pub fn check_state(source: &str, level: u64) -> Result<()> {
    match level > SUPPORTED_LEVEL {
        true => Err(unsupported(&format!("{source} is at feature level {level}"))),
        false => Ok(()),
    }
}

fn unsupported(what: &str) -> Error {
    Error::Unsupported(format!("{what}, which {} does not support", Release::current()))
}
