//! The state of the log in memory, and the invariants that each change must keep before it is queued for the disk.

use super::tail::Tail;
use crate::{
    invariant::{Violation, check_contiguous, check_growth},
    types::{Entry, LogId, Vote},
};

/// The log as the Raft core sees it, including the appends that are not yet durable.
pub(super) struct CachedLogState {
    /// Invariant: its term only grows.
    pub(super) vote: Option<Vote>,
    /// Invariant: it only grows, never passes `last`, and no entry up to it is truncated. It is saved late, and not at
    /// all for an installed snapshot, so it may be behind both `purged` and the state machine.
    pub(super) committed: Option<LogId>,
    /// Invariant: it only grows, and never passes `last`, which a purge beyond the end moves along.
    pub(super) purged: Option<LogId>,
    /// Invariant: each appended entry has the next index.
    pub(super) last: Option<LogId>,
    /// Invariant: it ends at `last`, or is empty.
    pub(super) tail: Tail,
}

impl CachedLogState {
    pub(super) fn check_vote(&self, vote: &Vote) -> Result<(), Violation> {
        let saved_term = self.vote.map_or(0, |saved| saved.leader_id.term);
        check_growth("the term", saved_term, vote.leader_id.term)
    }

    /// Appends all of the entries, or none.
    pub(super) fn append(&mut self, entries: &[Entry]) -> Result<(), Violation> {
        self.check_append(entries)?;
        for entry in entries {
            self.last = Some(entry.log_id);
            self.tail.push(entry.clone());
        }
        Ok(())
    }

    /// The disk checks its own index too, but only after readers could have taken the entries from `tail`.
    fn check_append(&self, entries: &[Entry]) -> Result<(), Violation> {
        let mut last = index(self.last);
        for entry in entries {
            check_contiguous(last, entry.log_id.index)?;
            last = Some(entry.log_id.index);
        }
        Ok(())
    }

    pub(super) fn check_commit(&self, committed: Option<LogId>) -> Result<(), Violation> {
        let committed = index(committed);
        let last = index(self.last);
        if committed > last {
            let values = format!("the commit index would be {committed:?}, and the log ends at {last:?}");
            return Err(Violation::new("the log has every committed entry", values));
        }
        check_growth("the commit index", index(self.committed).unwrap_or(0), committed.unwrap_or(0))
    }

    pub(super) fn check_truncation(&self, last: Option<LogId>) -> Result<(), Violation> {
        let committed = index(self.committed);
        let last = index(last);
        if last < committed {
            let values = format!("the commit index is {committed:?}, and the log would end at {last:?}");
            return Err(Violation::new("committed entries are never truncated", values));
        }
        Ok(())
    }
}

fn index(id: Option<LogId>) -> Option<u64> {
    id.map(|id| id.index)
}
