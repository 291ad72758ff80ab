//! Detects a leader whose log contradicts what this member has committed.
//!
//! That happens only if a majority has lost acknowledged entries, as when it is reverted to VM snapshots. openraft
//! takes every entry up to the local commit index for a match, so the member would skip the leader's entries and keep
//! different data.
//!
//! Such a majority can also repeat an election, and then reuses the ids of entries. Members therefore compare contents
//! wherever Raft relies on equal ids: in entries that are sent again, before the first entry of a stream, and in votes.

use std::{
    io,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use openraft::{EntryPayload, raft::AppendEntriesRequest};
use parking_lot::Mutex;
use tokio::sync::SetOnce;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::saved_vote::SavedVote;
use crate::{
    ports::{LogEntry, LogRead, Payload},
    threads::{blocking, may_block},
    types::{Command, Entry, LogId, TypeConfig},
};

/// Limits the stored entries that are read to compare one request. Only one with a very large entry exceeds it.
const COMPARED_BYTES_MAX: usize = 4 << 20;
/// How far a digest looks back for a command, past the entries of elections and membership changes.
const DIGEST_ENTRIES_MAX: usize = 256;
/// Stands for a digest that a member has not sent or cannot compute. It contradicts no other.
pub(crate) const NO_DIGEST: u64 = 0;

#[derive(Debug, Default)]
pub(crate) struct CommitGuard {
    committed: Mutex<Option<LogId>>,
    /// No stored entry has this index or a higher one, so such entries need no comparison. A truncation leaves it too
    /// high until the next append, which only costs a read.
    log_end: AtomicU64,
    /// Weak, so that an open connection does not keep the database of a stopped member locked.
    log: OnceLock<Weak<dyn LogRead>>,
    /// Set by the first check that fails. The monitor then stops the member.
    diverged: SetOnce<Diverged>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("the member has stopped: {0}")]
    Diverged(Diverged),
    #[error("its log cannot be read: {0}")]
    Unreadable(#[from] io::Error),
}

#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "it has committed entries up to index {index} that the leader lacks, so a majority was rolled back. Its data \
     directory may have the only copy of those writes; see \"All members were rolled back\" in the disaster recovery \
     manual"
)]
pub(crate) struct Diverged {
    index: u64,
}

impl CommitGuard {
    pub(crate) fn set_log(&self, log: &Arc<dyn LogRead>) {
        self.log.get_or_init(|| Arc::downgrade(log));
    }

    /// Records that the entries up to `id` are committed.
    pub(crate) fn record_commit(&self, id: Option<LogId>) {
        let mut committed = self.committed.lock();
        *committed = id.max(*committed);
    }

    /// Records the index after the last entry of the log.
    pub(crate) fn set_log_end(&self, end: u64) {
        self.log_end.store(end, Ordering::Relaxed);
    }

    /// Rejects a current leader's request if it contradicts this member's entries, and then every later request.
    /// `prev_digest` is the sender's [`Self::digest`] of the request's `prev_log_id`.
    pub(crate) fn check(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
        prev_digest: u64,
        saved_vote: &SavedVote,
    ) -> Result<(), Rejection> {
        let committed = self.committed();
        let entries = request.entries.iter().map(|entry| entry.log_id);
        let mut ids = entries.chain(request.prev_log_id).chain(request.leader_commit);
        let conflicts = committed.is_some_and(|committed| ids.any(|id| contradicts(id, committed)))
            || self.differs(request.prev_log_id, prev_digest)
            || self.reuses_an_id(&request.entries)?;

        // A deposed leader may hold entries that were never committed, so a conflict with its log proves nothing. The
        // saved vote shows such a leader, because it is saved before anything is committed under the successor.
        if conflicts && saved_vote.allows_leader(request.vote) {
            self.diverge();
        }

        self.diverged
            .get()
            .map_or(Ok(()), |diverged| Err(Rejection::Diverged(*diverged)))
    }

    /// Rejects a leader's read index if it is below what this member had `committed` before it asked.
    pub(crate) fn check_read_index(&self, index: u64, committed: Option<LogId>) -> Result<(), Diverged> {
        if committed.is_some_and(|committed| index < committed.index) {
            self.diverge();
        }
        self.diverged.get().map_or(Ok(()), |diverged| Err(*diverged))
    }

    pub(crate) fn committed(&self) -> Option<LogId> {
        *self.committed.lock()
    }

    fn diverge(&self) {
        let _ = self.diverged.set(Diverged { index: self.committed().map_or(0, |id| id.index) });
    }

    /// Returns a hash of the last command up to the entry `id`, or [`NO_DIGEST`] if that entry or such a command cannot
    /// be read. One command stands for the whole log up to it: it holds the leader's clock and the clients' sequence
    /// numbers, so logs that have diverged earlier do not have the same one.
    pub(crate) fn digest(&self, id: Option<LogId>) -> u64 {
        let Some(id) = id else { return NO_DIGEST };
        let Some(log) = self.log() else { return NO_DIGEST };
        may_block(|| hash_last_command(&*log, id)).unwrap_or(NO_DIGEST)
    }

    /// Returns whether this member and a peer both have the entry `id`, but their logs up to it differ. `digest` is the
    /// peer's [`Self::digest`] of `id`.
    pub(crate) fn differs(&self, id: Option<LogId>, digest: u64) -> bool {
        if digest == NO_DIGEST {
            return false;
        }
        let own = self.digest(id);
        own != NO_DIGEST && own != digest
    }

    /// Returns whether one of `entries` has the id of a stored entry, but another content.
    fn reuses_an_id(&self, entries: &[Entry]) -> io::Result<bool> {
        // Only probes and retries carry entries that this member has, so steady replication reads nothing.
        let end = self.log_end.load(Ordering::Relaxed);
        let resent = &entries[..entries.partition_point(|entry| entry.log_id.index < end)];
        let (Some(first), Some(last)) = (resent.first(), resent.last()) else {
            return Ok(false);
        };

        let log = self.log().ok_or_else(|| io::Error::other("it is closed"))?;
        let stored = blocking(|| log.read(first.log_id.index, last.log_id.index + 1, COMPARED_BYTES_MAX))?;
        Ok(stored.iter().any(|stored| {
            let found = resent.binary_search_by_key(&LogId::from(stored.id), |entry| entry.log_id);
            found.is_ok_and(|at| !has_same_payload(stored, &resent[at]))
        }))
    }

    fn log(&self) -> Option<Arc<dyn LogRead>> {
        self.log.get().and_then(Weak::upgrade)
    }

    /// Resolves when a check has failed.
    pub(crate) async fn diverged(&self) -> Diverged {
        *self.diverged.wait().await
    }
}

/// Hashes the last command up to the entry `id`, if the log has that entry.
fn hash_last_command(log: &dyn LogRead, id: LogId) -> Option<u64> {
    for index in (0..=id.index).rev().take(DIGEST_ENTRIES_MAX) {
        let entry = log.read(index, index.saturating_add(1), 0).ok()?.pop()?;
        if index == id.index && LogId::from(entry.id) != id {
            return None;
        }
        if let Payload::Command(command) = &entry.payload {
            return Some(xxh3_64_with_seed(command, entry.id.index));
        }
    }
    None
}

/// Returns whether no log can hold both entries. Ids are ordered by term and leader first, and within one log that
/// order agrees with the order of the indexes.
fn contradicts(id: LogId, committed: LogId) -> bool {
    id.cmp(&committed) != id.index.cmp(&committed.index)
}

/// Any two memberships count as the same: each founder writes the first one itself, and an older release drops unknown
/// fields.
fn has_same_payload(stored: &LogEntry, sent: &Entry) -> bool {
    match (&stored.payload, &sent.payload) {
        (Payload::Command(stored), EntryPayload::Normal(Command(sent))) => stored == sent,
        (Payload::Blank, EntryPayload::Blank) | (Payload::Membership(_), EntryPayload::Membership(_)) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::ports;

    fn id(term: u64, index: u64) -> LogId {
        ports::LogId { term, node_id: 1, index }.into()
    }

    fn heartbeat(term: u64, prev: LogId) -> AppendEntriesRequest<TypeConfig> {
        let vote = ports::Vote { term, node_id: 1, committed: true }.into();
        AppendEntriesRequest {
            vote,
            prev_log_id: Some(prev),
            entries: Vec::new(),
            leader_commit: None,
        }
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
        let guard = CommitGuard::default();
        let vote = SavedVote::default();
        let matching = heartbeat(4, id(2, 2));
        vote.set(matching.vote);
        guard.record_commit(Some(id(2, 2)));
        guard.record_commit(None);
        assert!(guard.check(&heartbeat(3, id(3, 2)), 0, &vote).is_ok());
        assert!(guard.check(&matching, 0, &vote).is_ok());
        assert_matches!(
            guard.check(&heartbeat(5, id(3, 2)), 0, &vote),
            Err(Rejection::Diverged(Diverged { index: 2 }))
        );
        assert_matches!(guard.check(&matching, 0, &vote), Err(Rejection::Diverged(Diverged { index: 2 })));
    }
}
