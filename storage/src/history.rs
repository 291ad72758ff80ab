//! Keeps histories apart (`docs/decisions/histories.md`).
//!
//! A history is one sequence of revisions, named by a random id in the replicated state. A restore begins a new history
//! above all earlier revisions, and so does a store that a front-end finds to have gone back in time. `admit` checks a
//! front-end's position against this member's history, and `assign` is the leader's task that names histories.
//! `leftover` keeps out the members of an earlier restore, and `skip` leaves out the revisions that a store may have
//! used before its disks were put back.

mod admit;
mod assign;
mod leftover;
mod skip;

use std::sync::Arc;

use kuorum_proto::v1::{HistoryIdentity, command};
use kuorum_raft::{Node, ProposeError};
use tokio::sync::Mutex;

pub use self::admit::Refusal;
pub use self::leftover::LeftoverCheck;
use crate::consensus::requirement::HISTORY_RENEWAL;
use crate::consensus::{Fences, propose};
use crate::machine::Store;
use crate::mvcc::HistoryRow;
use crate::timing::wall_clock_us;

/// Revisions stay well below 2^53, so that clients that parse them as floating-point numbers still work.
const FIRST_REVISION_MAX: u64 = (1 << 53) - (1 << 48);
/// How far the revision rises at least if the wall clock is of no use, like etcd's `--bump-revision`.
const REVISION_BUMP: u64 = 1 << 30;

/// This member's history. Cheap to clone.
#[derive(Clone)]
pub struct History {
    node: Arc<Node>,
    store: Arc<Store>,
    fences: Fences,
    cluster_id: u64,
    /// Held from the decision to change the identity until the change is applied, so that it is made once.
    changing: Arc<Mutex<()>>,
}

impl History {
    pub fn new(node: Arc<Node>, store: Arc<Store>, fences: Fences, cluster_id: u64) -> Self {
        Self { node, store, fences, cluster_id, changing: Arc::default() }
    }

    pub fn identity(&self) -> HistoryIdentity {
        self.identity_of(self.row())
    }

    pub fn identity_of(&self, HistoryRow { id, first_revision }: HistoryRow) -> HistoryIdentity {
        HistoryIdentity { cluster_id: self.cluster_id, id, first_revision }
    }

    fn row(&self) -> HistoryRow {
        self.store.counters().history
    }

    fn revision(&self) -> u64 {
        self.store.hub().current_progress().revision
    }

    fn is_level_raised(&self) -> bool {
        HISTORY_RENEWAL.is_met(&self.node)
    }

    /// Returns a revision above `seen` and every other revision that was ever in use, in this or any other store, or
    /// `None` if `seen` leaves no room.
    pub fn revision_above(&self, seen: u64) -> Option<u64> {
        (seen <= FIRST_REVISION_MAX).then(|| first_revision(seen.max(self.revision()), wall_clock_us()))
    }

    /// Skips to `revision` within the current history, which no session notices.
    ///
    /// # Errors
    /// As [`propose`].
    pub async fn raise_revision(&self, revision: u64) -> Result<(), ProposeError> {
        propose(&self.node, command::Body::RaiseRevision(command::RaiseRevision { revision }))
            .await
            .map(drop)
    }

    /// Begins a new history with the current data, above `seen` and every other revision that was ever in use.
    async fn renew(&self, seen: u64) -> Result<(), ProposeError> {
        let first_revision = first_revision(seen.max(self.revision()), wall_clock_us());
        let set = command::SetHistory { id: random_id(), first_revision };
        propose(&self.node, command::Body::SetHistory(set)).await?;
        tracing::info!(revision = self.revision(), "{} has begun", self.identity());
        Ok(())
    }
}

fn random_id() -> u64 {
    rand::random_range(1..=u64::MAX)
}

/// Returns the first revision of a new history: the wall clock in microseconds. No store commits a million revisions a
/// second, so that is above the revisions of all earlier histories, even of those that this state knows nothing about.
fn first_revision(known: u64, now_us: u64) -> u64 {
    if now_us > known && now_us <= FIRST_REVISION_MAX {
        return now_us;
    }

    tracing::warn!("the wall clock is wrong or has been wrong; raising the revision by a random amount instead");
    // With a fixed amount, two starts from the same data would use the same revisions.
    known.saturating_add(rand::random_range(REVISION_BUMP..2 * REVISION_BUMP))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_revision_follows_the_clock_unless_it_is_wrong() {
        const NOW_US: u64 = 1_800_000_000_000_000;
        assert_eq!(first_revision(7, NOW_US), NOW_US);
        assert_eq!(first_revision(NOW_US + 7, NOW_US + 1000), NOW_US + 1000, "a snapshot of a restored cluster");

        for (known, wrong_us) in [(NOW_US, 5), (7, u64::MAX)] {
            let bumps = [(); 3].map(|()| first_revision(known, wrong_us) - known);
            assert!(bumps.iter().all(|bump| (REVISION_BUMP..2 * REVISION_BUMP).contains(bump)), "{bumps:?}");
            assert_ne!(bumps, [bumps[0]; 3], "starts from the same data go on at different revisions");
        }
    }
}
