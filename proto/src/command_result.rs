//! What applying a [`v1::Command`] tells its proposer. It stays within a member, and has no encoding.

use crate::v1;

/// The result of a command.
#[derive(Debug, Clone, PartialEq)]
pub enum CommandResult {
    /// One result per transaction of a batch, in order.
    Txns(Vec<v1::TxnResult>),
    /// The compact revision after the command.
    Compacted(u64),
    /// The revision to compact has not been reached yet.
    FutureRevision { current: u64 },
    /// Alarms after the command.
    Alarms(Vec<v1::ActiveAlarm>),
    /// The command has no result value.
    Done,
}
