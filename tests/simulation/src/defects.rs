//! Defects that are planted from outside the product, in its disk and its connections, to show that the checks work.

mod proxy;

use std::fmt::{self, Display, Formatter};

use clap::ValueEnum;
use kuorum_raft::ports::{LogOp, Payload};
use kuorum_storage::engine::{self, Batch, Read};
use kuorum_storage::mvcc::key;

pub use self::proxy::intercept;
use crate::observations::REGISTERS;
use crate::scenario::Plan;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Defect {
    /// Disks acknowledge commands without syncing them
    LyingFsync,
    /// Members lose their vote when they restart
    ForgottenVote,
    /// One member has an object that the others lack
    DivergedMember,
    /// Sessions lose some events
    LostEvent,
    /// Fences are acknowledged before the events that they cover
    StaleFence,
    /// The store does not recognize a transaction that is sent again
    RepeatedWrite,
    /// Sessions stop delivering events, and still acknowledge fences
    SilentSession,
    /// Followers do not forward writes
    NoForwarding,
    /// A member keeps data that the majority has lost, and its log does not show that
    UnnoticedDivergence,
}

impl Defect {
    /// Returns the faults under which the defect shows.
    pub fn plan(self) -> Plan {
        match self {
            Self::SilentSession => Plan::IsolatedZone,
            Self::NoForwarding => Plan::FollowersOnly,
            Self::UnnoticedDivergence => Plan::RepeatedElection,
            _ => Plan::Crashes,
        }
    }
}

impl Display for Defect {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}

/// Returns whether a lying disk may lose `op`. It keeps votes and memberships, whose loss a member notices at start.
pub fn is_command_or_commit(op: &LogOp) -> bool {
    match op {
        LogOp::Append(entries) => entries.iter().all(|entry| matches!(entry.payload, Payload::Command(_))),
        op => matches!(op, LogOp::SaveCommitted(_)),
    }
}

/// Copies a register to a key that no client reads.
pub fn add_stray_object(state: &dyn Read, batch: &mut Batch) -> engine::Result<()> {
    if let Some(row) = state.get(&key::current([REGISTERS, "a"].concat().as_bytes()))? {
        batch.put(&key::current(b"/stray"), &row);
    }
    Ok(())
}
