//! The vote on this member's disk, readable without the Raft core. It is published before the vote is granted or the
//! new leader's entries are acknowledged, so it tells whether an older leader may still serve reads.

use tokio::sync::watch;

use crate::types::Vote;

/// `None` while the log is not open. Another process may then vote with the same data directory.
#[derive(Debug, Default)]
pub(crate) struct SavedVote(watch::Sender<Option<Vote>>);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("its log is closed")]
pub(crate) struct LogClosed;

impl SavedVote {
    pub(crate) fn set(&self, vote: Vote) {
        self.0.send_replace(Some(vote));
    }

    pub(crate) fn close(&self) {
        self.0.send_replace(None);
    }

    /// Returns the saved vote if it is for a later leader or candidate than `leader`.
    pub(crate) fn newer_than(&self, leader: Vote) -> Result<Option<Vote>, LogClosed> {
        let saved = self.0.borrow().ok_or(LogClosed)?;
        Ok(Some(saved).filter(|saved| saved.leader_id > leader.leader_id))
    }

    /// Returns whether the saved vote is for an earlier leader or candidate than `other`.
    pub(crate) fn precedes(&self, other: Vote) -> bool {
        self.0.borrow().is_some_and(|saved| saved.leader_id < other.leader_id)
    }

    /// Returns whether the log is open, and this member has voted for nobody later than `leader`.
    pub(crate) fn allows_leader(&self, leader: Vote) -> bool {
        self.newer_than(leader) == Ok(None)
    }

    /// Resolves when the log is closed.
    pub(crate) fn closed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut vote = self.0.subscribe();
        async move { drop(vote.wait_for(Option::is_none).await) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports;

    fn vote(term: u64, node_id: u64, committed: bool) -> Vote {
        ports::Vote { term, node_id, committed }.into()
    }

    #[test]
    fn any_later_vote_and_a_closed_log_deny_leadership() {
        let saved = SavedVote::default();
        let leader = vote(5, 2, true);
        assert_eq!(saved.newer_than(leader), Err(LogClosed));

        for earlier in [vote(4, 9, true), vote(5, 1, true), vote(5, 2, false), leader] {
            saved.set(earlier);
            assert_eq!(saved.newer_than(leader), Ok(None), "{earlier}");
        }
        for later in [vote(5, 3, false), vote(6, 1, false), vote(6, 2, true)] {
            saved.set(later);
            assert_eq!(saved.newer_than(leader), Ok(Some(later)));
        }

        saved.close();
        assert_eq!(saved.newer_than(leader), Err(LogClosed));
    }
}
