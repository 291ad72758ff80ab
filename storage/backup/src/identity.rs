//! The IDs of the cluster and the history that a chain belongs to.

use std::collections::BTreeMap;
use std::fmt;

use kuorum_proto::v1::ChangeBatch;
use serde::{Deserialize, Serialize};

/// The ID of a history, as `ctl status` prints it. 0 is unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Id(pub u64);

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl From<Id> for String {
    fn from(id: Id) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for Id {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u64::from_str_radix(&text, 16).map(Self)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The first history of the cluster that the location has held. It stays the same through restores.
    pub cluster: Id,
    pub history: Id,
    /// Whether the history began with the data of another one.
    pub restored: bool,
}

impl Identity {
    /// Returns the identity of a batch's history, as a cluster of its own.
    pub(crate) fn of(batch: &ChangeBatch) -> Self {
        let history = batch
            .position
            .as_ref()
            .and_then(|position| position.history)
            .unwrap_or_default();
        Self {
            cluster: Id(history.id),
            history: Id(history.id),
            restored: history.first_revision != 0,
        }
    }

    pub(crate) fn is_known(&self) -> bool {
        self.history != Id(0)
    }

    /// Returns whether this history can have the data of an earlier one. A cluster of release 0.1 gets its ID late.
    pub(crate) fn may_continue(&self, earlier: &Self) -> bool {
        self.restored || !self.is_known() || !earlier.is_known()
    }
}

/// The identities of the chains by their numbers. A chain without a readable file has none.
pub(crate) type Identities = BTreeMap<u32, Identity>;
