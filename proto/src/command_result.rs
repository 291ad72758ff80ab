//! What applying a [`v1::Command`] tells its proposer. It stays within a member, and has no encoding.

use crate::v1;

/// The result of a command.
#[derive(Debug, Clone, PartialEq)]
pub enum CommandResult {
    /// One result per transaction of a batch, in order.
    Txns(Vec<v1::TxnResult>),
    /// The compact revision after the command. `Err` holds the current revision if the requested one is in the future.
    Compacted(Result<u64, u64>),
    /// Alarms after the command.
    Alarms(Vec<v1::ActiveAlarm>),
    /// The command has no result value.
    Done,
}
