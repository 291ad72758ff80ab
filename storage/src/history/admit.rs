//! Decides whether what a front-end has seen is a prefix of this member's history.
//!
//! A member that lags looks like one with another past, so every refusal is confirmed after a fence. Requests that
//! pass, as nearly all do, need no fence.

use std::time::Duration;

use kuorum_proto::Prefix;
use kuorum_proto::v1::{Fingerprint, HistoryIdentity, Position};
use prost::Message;
use tonic::{Code, Status};

use super::{FIRST_REVISION_MAX, History};
use crate::machine::Store;
use crate::mvcc::{self, EventQuery};
use crate::tenant::PrefixRestriction;

/// Maximum fingerprints checked per request. Each costs a few reads.
const FINGERPRINTS_MAX: usize = 64;
/// How long a request waits for the first leader of a restored cluster to begin the new history.
const RESTORE_WAIT: Duration = Duration::from_secs(3);

/// Why a member does not serve a front-end.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error("this member has {0}")]
    OtherHistory(HistoryIdentity),
    #[error("the store has gone back in time: it lacks changes up to revision {0} that this front-end has seen")]
    RolledBack(u64),
    /// Only the leader decides that the store has gone back in time, because this member's own data may be at fault.
    #[error("this member lacks changes that the front-end has seen, and is not the leader")]
    NotLeader,
    #[error("this member was restored, and is waiting for a majority of members restored from the same snapshot file")]
    UnstartedRestore,
    #[error("cannot compare the front-end's history with this member's: {0}")]
    Undecided(String),
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        let message = refusal.to_string();
        match refusal {
            Refusal::OtherHistory(own) => {
                Status::with_details(Code::FailedPrecondition, message, own.encode_to_vec().into())
            }
            Refusal::RolledBack(_) => Status::aborted(message),
            Refusal::NotLeader | Refusal::UnstartedRestore | Refusal::Undecided(_) => Status::unavailable(message),
        }
    }
}

fn undecided(error: impl ToString) -> Refusal {
    Refusal::Undecided(error.to_string())
}

impl History {
    /// Returns this member's history if it may serve a caller at `position`, which an operator does not have. If the
    /// store has gone back in time, the leader begins a new history. A confined caller cannot cause that, and its
    /// fingerprints match only the events under its prefix.
    ///
    /// # Errors
    /// If the caller has seen another history, or that cannot be ruled out now.
    pub async fn admit(
        &self,
        position: Option<&Position>,
        restriction: &PrefixRestriction,
    ) -> Result<HistoryIdentity, Refusal> {
        self.wait_for_restore().await?;
        let Some(position) = position else { return Ok(self.identity()) };
        if let Ok(own) = self.compare(position, restriction).await {
            return Ok(own);
        }

        self.fences.read().await.map_err(undecided)?;
        match self.compare(position, restriction).await {
            Err(Refusal::RolledBack(_)) => Err(self.leave_rolled_back_history(position, restriction).await),
            outcome => outcome,
        }
    }

    /// Like [`History::admit`] after a fence, for a caller that may only read. It never begins a new history.
    ///
    /// # Errors
    /// If the caller has seen another history, or that cannot be ruled out now.
    pub async fn admit_reader(&self, position: Option<&Position>) -> Result<HistoryIdentity, Refusal> {
        self.wait_for_restore().await?;
        self.fences.read().await.map_err(undecided)?;
        match position {
            Some(position) => self.compare(position, &PrefixRestriction::default()).await,
            None => Ok(self.identity()),
        }
    }

    async fn wait_for_restore(&self) -> Result<(), Refusal> {
        if !self.row().is_unstarted_restore() {
            return Ok(());
        }

        let mut progress = self.store.hub().progress();
        let begun = progress.wait_for(|_| !self.row().is_unstarted_restore());
        tokio::time::timeout(RESTORE_WAIT, begun)
            .await
            .map(drop)
            .map_err(|_| Refusal::UnstartedRestore)
    }

    /// Compares the position with what this member has applied so far.
    async fn compare(&self, position: &Position, restriction: &PrefixRestriction) -> Result<HistoryIdentity, Refusal> {
        let own = self.identity();
        if own.conflicts_with(&position.history.unwrap_or_default()) {
            return Err(Refusal::OtherHistory(own));
        }
        let is_unknown = position.revision > self.revision() || self.store.skips().end_of(position.revision).is_some();
        if is_unknown || !self.has_events(&position.fingerprints, restriction).await? {
            return Err(Refusal::RolledBack(position.revision));
        }
        Ok(own)
    }

    async fn has_events(&self, fingerprints: &[Fingerprint], restriction: &PrefixRestriction) -> Result<bool, Refusal> {
        if fingerprints.is_empty() {
            return Ok(true);
        }

        let latest: Vec<_> = fingerprints.iter().rev().take(FINGERPRINTS_MAX).copied().collect();
        let store = self.store.clone();
        let prefix = restriction.prefix().map_or(&[][..], Prefix::as_bytes).to_vec();
        let lookup = restriction.read_on(|tenant| &tenant.lookups, move || has_events(&store, &latest, &prefix));
        lookup.await.map_err(undecided)?.map_err(undecided)
    }

    /// Begins a new history if this member can, so that the lost revisions are not used again and every client relists.
    async fn leave_rolled_back_history(&self, position: &Position, restriction: &PrefixRestriction) -> Refusal {
        let _changing = self.changing.lock().await;
        let own = self.identity();
        let seen = position.history.unwrap_or_default();
        // A newly founded cluster has no id for a moment.
        if own.conflicts_with(&seen) || (own.id == 0 && seen.id != 0) {
            return Refusal::OtherHistory(own);
        }
        if !self.node.is_leader() {
            return Refusal::NotLeader;
        }

        // Without equal ids, this may be a newly founded cluster, which must not pass for the successor of the lost
        // one.
        let is_same_store = own.id != 0 && own.id == seen.id;
        let is_trusted = restriction.prefix().is_none();
        if !is_same_store || !is_trusted || !self.is_level_raised() || position.revision > FIRST_REVISION_MAX {
            return Refusal::RolledBack(position.revision);
        }

        tracing::error!(
            revision = self.revision(),
            front_end_revision = position.revision,
            "the store has gone back in time and has lost acknowledged writes; beginning a new history"
        );
        match self.renew(position.revision).await {
            Ok(()) => Refusal::OtherHistory(self.identity()),
            Err(error) => undecided(error),
        }
    }
}

/// Returns whether the store has an event under `prefix` for each fingerprint, except at compacted revisions.
fn has_events(store: &Store, fingerprints: &[Fingerprint], prefix: &[u8]) -> mvcc::Result<bool> {
    for expected in fingerprints.chunk_by(|a, b| a.revision == b.revision) {
        let revision = expected[0].revision;
        let query = EventQuery::new(prefix, revision.saturating_sub(1), revision);
        let txns = match store.change_log(query, usize::MAX) {
            Ok((txns, _)) => txns,
            Err(mvcc::Error::Compacted { .. }) => continue,
            Err(error) => return Err(error),
        };
        let events = txns.iter().flat_map(|txn| &txn.events);
        let found: Vec<_> = events
            .map(|event| Fingerprint::new(revision, &event.key, &event.value))
            .collect();
        if !expected.iter().all(|fingerprint| found.contains(fingerprint)) {
            return Ok(false);
        }
    }
    Ok(true)
}
