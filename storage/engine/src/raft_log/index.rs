//! The log's state and the position of each entry, in memory. Writes and recovery apply the same operations to it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use kuorum_raft::invariant::check_contiguous;
use kuorum_raft::ports::{LogDiskState, LogId, LogOp};

use super::record;
use super::segment::LogFile;
use crate::{Error, Result};

/// The in-memory index of the log.
///
/// Invariant: `entries` is contiguous and ends at `state.last`.
#[derive(Default)]
pub struct LogIndex {
    pub state: LogDiskState,
    pub entries: VecDeque<EntryLocation>,
    /// The segments, by number.
    pub files: BTreeMap<u32, Arc<LogFile>>,
}

/// The position of an entry's record.
#[derive(Debug, Clone, Copy)]
pub struct EntryLocation {
    pub file: u32,
    pub offset: u32,
    pub length: u32,
}

impl LogIndex {
    pub fn first_index(&self) -> u64 {
        self.state.last.map_or(0, |last| last.index + 1) - self.entries.len() as u64
    }

    fn append(&mut self, id: LogId, location: EntryLocation) -> Result<()> {
        let expected = self.state.last.map_or(id.index, |last| last.index + 1);
        if id.index != expected {
            return Err(Error::Corrupt(format!("raft log entry {expected} is missing, entry {} follows", id.index)));
        }

        self.state.last = Some(id);
        self.entries.push_back(location);
        Ok(())
    }

    /// Checks that `ops` keep the log contiguous. Once a gap is on the disk, the log can never be opened again.
    pub fn check_ops(&self, ops: &[LogOp]) -> Result<()> {
        let mut last = self.state.last.map(|id| id.index);
        let mut purged = self.state.purged.map(|id| id.index);

        for op in ops {
            match op {
                LogOp::Append(entries) => {
                    for entry in entries {
                        check_contiguous(last, entry.id.index)?;
                        last = Some(entry.id.index);
                    }
                }
                LogOp::TruncateAfter(id) => last = id.map(|id| id.index).or(purged),
                LogOp::Purge(id) => {
                    purged = Some(id.index);
                    last = last.max(purged);
                }
                LogOp::SaveVote(_) | LogOp::SaveCommitted(_) => {}
            }
        }
        Ok(())
    }

    /// Applies an operation to the index. The records of its entries start at `location`.
    pub fn apply_op(&mut self, op: &LogOp, mut location: EntryLocation, records: &[u8]) -> Result<()> {
        match op {
            LogOp::Append(entries) => {
                let mut records = records;
                for entry in entries {
                    let length = record::length(records);
                    location.length = length as u32;
                    self.append(entry.id, location)?;
                    location.offset += location.length;
                    records = &records[length..];
                }
            }
            LogOp::TruncateAfter(id) => {
                let end = id.map_or(0, |id| id.index + 1);
                self.entries.truncate(end.saturating_sub(self.first_index()) as usize);
                self.state.last = id.or(self.state.purged);
            }
            LogOp::Purge(id) => {
                let purged = (id.index + 1).saturating_sub(self.first_index()).min(self.entries.len() as u64);
                self.entries.drain(..purged as usize);
                self.state.purged = Some(*id);
                if self.entries.is_empty() {
                    self.state.last = self.state.last.filter(|last| last.index > id.index).or(Some(*id));
                }
            }
            LogOp::SaveVote(vote) => self.state.vote = Some(*vote),
            LogOp::SaveCommitted(id) => self.state.committed = *id,
        }
        Ok(())
    }
}
