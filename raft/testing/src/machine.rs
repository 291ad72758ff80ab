//! A state machine in memory that records every command, and can be made to fail.

use std::{io, path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use kuorum_proto::{
    CommandResult,
    v1::{TxnResult, txn_result::Outcome},
};
use kuorum_raft::ports::{Applied, LogEntry, LogId, Payload, SnapshotBuild, StateMachine};
use parking_lot::Mutex;

/// A state machine that records every command and responds with the command count. Clones share state.
#[derive(Debug, Clone, Default)]
pub struct MemoryMachine(Arc<Mutex<MachineState>>);

#[derive(Debug, Clone, Default)]
struct MachineState {
    applied: Applied,
    commands: Vec<Bytes>,
    batches: u64,
    feature_level: u64,
    fault: Option<Fault>,
}

/// A fault to inject into a [`MemoryMachine`].
#[derive(Debug, Clone, Copy)]
pub enum Fault {
    /// `apply` returns an error.
    Error,
    /// `apply` panics.
    Panic,
    /// `apply` blocks its thread; see [`MemoryMachine::hang`].
    Hang,
}

/// Ends a [`Fault::Hang`] when it is dropped.
struct Hang(MemoryMachine);

impl Drop for Hang {
    fn drop(&mut self) {
        self.0.0.lock().fault = None;
    }
}

impl MemoryMachine {
    /// Every command applied so far, in order.
    pub fn commands(&self) -> Vec<Bytes> {
        self.0.lock().commands.clone()
    }

    /// Makes the next call of `apply` fail.
    pub fn fail_next_apply(&self, fault: Fault) {
        self.0.lock().fault = Some(fault);
    }

    /// Blocks `apply` until the result is dropped. This needs a runtime with several threads.
    pub fn hang(&self) -> impl Send + use<> {
        self.fail_next_apply(Fault::Hang);
        Hang(self.clone())
    }

    /// Sets the feature level, which takes effect with the next entry.
    pub fn set_feature_level(&self, level: u64) {
        self.0.lock().feature_level = level;
    }

    /// How many calls of `apply` there were.
    pub fn batches(&self) -> u64 {
        self.0.lock().batches
    }
}

/// Responds as to one transaction, whose revision is the number of commands so far.
fn response(count: usize) -> CommandResult {
    CommandResult::Txns(vec![TxnResult { seq: 0, outcome: Some(Outcome::Committed(count as u64)) }])
}

/// Returns the command count in a response of a [`MemoryMachine`].
pub fn command_count(response: &CommandResult) -> Option<usize> {
    let CommandResult::Txns(results) = response else { return None };
    let Some(Outcome::Committed(count)) = results.first()?.outcome else {
        return None;
    };
    count.try_into().ok()
}

/// The snapshot file, which holds the applied position, the membership and the commands. It is in a subdirectory, like
/// a database's files.
const SNAPSHOT_FILE: &str = "state/commands";

impl StateMachine for MemoryMachine {
    fn applied(&mut self) -> io::Result<Applied> {
        Ok(self.0.lock().applied.clone())
    }

    fn feature_level(&self) -> u64 {
        self.0.lock().feature_level
    }

    fn apply(&mut self, entries: &[LogEntry]) -> io::Result<Vec<CommandResult>> {
        while matches!(self.0.lock().fault, Some(Fault::Hang)) {
            kuorum_raft::may_block(|| std::thread::sleep(Duration::from_millis(10)));
        }

        let mut state = self.0.lock();
        match state.fault.take_if(|fault| !matches!(fault, Fault::Hang)) {
            None | Some(Fault::Hang) => {}
            Some(Fault::Error) => return Err(io::Error::other("injected state machine failure")),
            Some(Fault::Panic) => panic!("injected state machine panic"),
        }

        let mut responses = Vec::new();
        state.batches += 1;
        for entry in entries {
            if state.applied.log_id.is_some_and(|applied| entry.id.index <= applied.index) {
                return Err(io::Error::other(format!("{} is applied again", entry.id)));
            }

            state.applied.log_id = Some(entry.id);
            match &entry.payload {
                Payload::Blank => {}
                Payload::Command(command) => {
                    state.commands.push(command.clone());
                    responses.push(response(state.commands.len()));
                }
                Payload::Membership(membership) => state.applied.set_membership(entry.id, membership.clone()),
            }
        }
        Ok(responses)
    }

    fn snapshot(&mut self, dir: &Path) -> io::Result<Box<dyn SnapshotBuild>> {
        let state = self.0.lock().clone();
        let path = dir.join(SNAPSHOT_FILE);
        Ok(Box::new(MemorySnapshotBuild { state, path }))
    }

    fn install(&mut self, dir: &Path) -> io::Result<()> {
        let bytes = std::fs::read(dir.join(SNAPSHOT_FILE))?;
        let state = encoding::decode(&bytes).ok_or_else(|| io::Error::other("not a snapshot"))?;
        *self.0.lock() = state;
        Ok(())
    }
}

struct MemorySnapshotBuild {
    state: MachineState,
    path: std::path::PathBuf,
}

impl SnapshotBuild for MemorySnapshotBuild {
    fn finish(self: Box<Self>) -> io::Result<Applied> {
        self.path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        std::fs::write(&self.path, encoding::encode(&self.state))?;
        Ok(self.state.applied)
    }
}

mod encoding {
    //! Encodes a snapshot as protobuf: a `SnapshotMeta` with the last applied log id and the membership, then the
    //! commands.

    use bytes::Bytes;
    use kuorum_proto::v1;
    use prost::Message;

    use super::{Applied, LogId, MachineState};

    pub(super) fn encode(state: &MachineState) -> Vec<u8> {
        let head = v1::SnapshotMeta {
            last: state.applied.log_id.map(Into::into),
            membership: Some(state.applied.membership.clone().into()),
            files: Vec::new(),
        };
        let mut bytes = head.encode_length_delimited_to_vec();
        for command in &state.commands {
            bytes.extend(command.encode_length_delimited_to_vec());
        }
        bytes
    }

    pub(super) fn decode(mut bytes: &[u8]) -> Option<MachineState> {
        let head = v1::SnapshotMeta::decode_length_delimited(&mut bytes).ok()?;
        let mut commands = Vec::new();
        while !bytes.is_empty() {
            commands.push(Bytes::decode_length_delimited(&mut bytes).ok()?);
        }

        let applied = Applied {
            log_id: head.last.map(LogId::from),
            membership: head.membership.unwrap_or_default().into(),
            removed: Vec::new(),
        };
        Some(MachineState { applied, commands, ..MachineState::default() })
    }
}
