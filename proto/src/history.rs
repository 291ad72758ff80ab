//! How members, front-ends and `ctl` compare histories.

use std::fmt;

use crate::v1::{Fingerprint, HistoryIdentity, StatusResponse};

impl HistoryIdentity {
    /// Returns whether the two are known to be different histories. An unknown id alone is no conflict.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        let differ = |a, b| a != 0 && b != 0 && a != b;
        differ(self.cluster_id, other.cluster_id)
            || differ(self.id, other.id)
            || self.first_revision != other.first_revision
    }

    /// Returns a sentence that names two of the endpoints whose histories conflict, if there are any.
    pub fn find_conflict(endpoints: &[(&str, Self)]) -> Option<String> {
        let mut pairs = endpoints.iter().flat_map(|a| endpoints.iter().map(move |b| (a, b)));
        let ((url, history), (other_url, other)) = pairs.find(|((_, a), (_, b))| a.conflicts_with(b))?;
        Some(format!("{url} has {history}, but {other_url} has {other}"))
    }
}

impl fmt::Display for HistoryIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.id, self.first_revision) {
            (0, 0) => write!(f, "a history without an ID")?,
            (0, revision) => write!(f, "an unstarted restore of revision {revision}")?,
            (id, _) => write!(f, "history {id:016x}")?,
        }

        match self.cluster_id {
            0 => Ok(()),
            id => write!(f, " of cluster {id:016x}"),
        }
    }
}

impl StatusResponse {
    /// Returns the member's history, or `None` if it has just joined and has not applied anything yet.
    pub fn known_history(&self) -> Option<HistoryIdentity> {
        let history = self.history.unwrap_or_default();
        (self.applied_index != 0 || history.first_revision != 0).then_some(history)
    }
}

impl Fingerprint {
    /// Returns the fingerprint of an event. The value of a delete is empty.
    pub fn new(revision: u64, key: &[u8], value: &[u8]) -> Self {
        let mut crc = crc32fast::Hasher::new();
        crc.update(key);
        crc.update(value);
        Self { revision, crc32: crc.finalize() }
    }
}
