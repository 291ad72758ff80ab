//! The replicated identity of the history, and the commands that change it or skip its revisions.

use kuorum_proto::release::SKIP_LEVEL;
use kuorum_proto::v1::command::SetHistory;
use prost::Message;

use super::key;
use super::state::MvccState;
use crate::engine::{Batch, Error, Read, Result};

/// The stored part of a `HistoryIdentity`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HistoryRow {
    /// Random, and 0 until a leader has assigned it.
    pub id: u64,
    /// 0, unless this history continues the data of an earlier one.
    pub first_revision: u64,
}

impl HistoryRow {
    /// Returns the row of a state that was restored at `revision`.
    pub fn restored(revision: u64) -> Self {
        Self { id: 0, first_revision: revision }
    }

    /// Returns whether the state was restored, and no leader has begun its new history yet.
    pub fn is_unstarted_restore(&self) -> bool {
        self.id == 0 && self.first_revision != 0
    }

    pub fn load(engine: &dyn Read) -> Result<Self> {
        let Some(row) = engine.get(key::HISTORY)? else {
            return Ok(Self::default());
        };

        match row.as_chunks().0 {
            [id, first, ..] => Ok(Self {
                id: u64::from_le_bytes(*id),
                first_revision: u64::from_le_bytes(*first),
            }),
            _ => Err(Error::bad_row("history", key::HISTORY)),
        }
    }

    pub fn save(&self, batch: &mut Batch) {
        batch.put(key::HISTORY, &[self.id.to_le_bytes(), self.first_revision.to_le_bytes()].concat());
    }
}

impl MvccState {
    /// Applies the command. The outcome must not depend on the current id, which a member's state lacks if it ran
    /// release 0.1 when the id was assigned.
    pub(super) fn set_history(&mut self, SetHistory { id, first_revision }: SetHistory, batch: &mut Batch) {
        if first_revision > self.revision {
            self.revision = first_revision;
            self.compact_revision = first_revision;
            self.change_log_floor = self.change_log_bytes;
        } else if first_revision != 0 || self.history.first_revision != 0 {
            // The command was overtaken by another new history.
            return;
        }

        self.history = HistoryRow { id, first_revision };
        self.history.save(batch);
    }

    pub(super) fn raise_revision(&mut self, revision: u64, batch: &mut Batch) {
        if revision <= self.revision {
            return;
        }

        if self.feature_level >= SKIP_LEVEL {
            self.skips.record(self.revision, revision);
            batch.put(key::SKIPS, &self.skips.encode_to_vec());
        }
        self.revision = revision;
    }
}

#[cfg(test)]
mod tests {
    use kuorum_storage_testing::MemoryEngine;

    use super::*;
    use crate::engine::Engine;

    #[test]
    fn naming_keeps_the_revision_and_a_new_history_raises_it() {
        let engine = MemoryEngine::new();
        let mut state = MvccState { revision: 10, ..MvccState::default() };
        let mut apply = |id, first_revision| {
            let mut batch = Batch::default();
            state.set_history(SetHistory { id, first_revision }, &mut batch);
            engine.write(batch).unwrap();
            assert_eq!(HistoryRow::load(&engine).unwrap(), state.history);
            (state.history.id, state.revision, state.compact_revision)
        };
        assert_eq!(apply(1, 0), (1, 10, 0));
        assert_eq!(apply(2, 0), (2, 10, 0));
        assert_eq!(apply(3, 100), (3, 100, 100));
        assert_eq!(apply(4, 100), (3, 100, 100), "a revision is never reused");
        assert_eq!(apply(2, 0), (3, 100, 100), "the earlier name does not return");
    }
}
