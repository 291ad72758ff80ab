//! Detects a leader whose log contradicts what this member has committed.
//!
//! That happens only if a majority has lost acknowledged entries, as when it is reverted to VM snapshots. openraft
//! takes every entry up to the local commit index for a match, so the member would skip the leader's entries and keep
//! different data.

use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::sync::SetOnce;

use super::saved_vote::SavedVote;
use crate::types::{LogId, TypeConfig};

#[derive(Debug, Default)]
pub(crate) struct CommitGuard {
    committed: Mutex<Option<LogId>>,
    diverged: SetOnce<Diverged>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "it has committed entries up to index {index} that the leader lacks, so a majority was rolled back. Its data \
     directory may have the only copy of those writes; see \"All members were rolled back\" in the disaster recovery \
     manual"
)]
pub(crate) struct Diverged {
    index: u64,
}

impl CommitGuard {
    pub(crate) fn record(&self, id: Option<LogId>) {
        let mut committed = self.committed.lock();
        *committed = id.max(*committed);
    }

    /// Rejects a request that contradicts the committed entries, and every request after it.
    pub(crate) fn check(&self, request: &AppendEntriesRequest<TypeConfig>, vote: &SavedVote) -> Result<(), Diverged> {
        let Some(committed) = *self.committed.lock() else { return Ok(()) };
        let entries = request.entries.iter().map(|entry| entry.log_id);
        let mut ids = entries.chain(request.prev_log_id).chain(request.leader_commit);
        // A deposed leader may have any entries. Its successor's vote is saved before anything is committed under it.
        if ids.any(|id| contradicts(id, committed)) && vote.newer_than(request.vote) == Ok(None) {
            let _ = self.diverged.set(Diverged { index: committed.index });
        }
        self.diverged.get().copied().map_or(Ok(()), Err)
    }

    /// Resolves when [`Self::check`] has failed.
    pub(crate) async fn diverged(&self) -> Diverged {
        *self.diverged.wait().await
    }
}

/// Returns whether no log can hold both entries. Within one log, ids ascend with the index.
fn contradicts(id: LogId, committed: LogId) -> bool {
    id.cmp(&committed) != id.index.cmp(&committed.index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports;

    fn id(term: u64, index: u64) -> LogId {
        ports::LogId { term, node_id: 1, index }.into()
    }

    fn heartbeat(term: u64, prev: LogId) -> AppendEntriesRequest<TypeConfig> {
        let vote = ports::Vote { term, node_id: 1, committed: true }.into();
        AppendEntriesRequest { vote, prev_log_id: Some(prev), entries: Vec::new(), leader_commit: None }
    }

    #[test]
    fn ids_must_ascend_with_the_index() {
        for (term, index) in [(4, 9), (5, 9), (5, 10), (5, 11), (6, 11)] {
            assert!(!contradicts(id(term, index), id(5, 10)), "term {term}, index {index}");
        }
        for (term, index) in [(6, 9), (6, 10), (4, 10), (4, 11)] {
            assert!(contradicts(id(term, index), id(5, 10)), "term {term}, index {index}");
        }
    }

    /// In figure 8 of the Raft paper, the leader of term 4 commits an entry of term 2 over one of term 3.
    #[test]
    fn only_a_current_leader_proves_divergence_and_it_is_permanent() {
        let (guard, vote) = (CommitGuard::default(), SavedVote::default());
        let matching = heartbeat(4, id(2, 2));
        vote.set(matching.vote);
        guard.record(Some(id(2, 2)));
        guard.record(None);
        assert_eq!(guard.check(&heartbeat(3, id(3, 2)), &vote), Ok(()));
        assert_eq!(guard.check(&matching, &vote), Ok(()));
        assert_eq!(guard.check(&heartbeat(5, id(3, 2)), &vote), Err(Diverged { index: 2 }));
        assert_eq!(guard.check(&matching, &vote), Err(Diverged { index: 2 }));
    }
}
