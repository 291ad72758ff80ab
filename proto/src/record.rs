//! The unit in which keys move between stores.

use prost::bytes::Bytes;

use crate::v1::{Change, StoredRecord};

/// A key as it exists at one revision, without its history.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record {
    pub key: Bytes,
    pub value: Bytes,
    pub create_revision: u64,
    pub mod_revision: u64,
    /// 1 after a create, one more with every put.
    pub version: u64,
    /// 0 if the key does not expire.
    pub ttl_seconds: u64,
}

impl From<StoredRecord> for Record {
    fn from(StoredRecord { key, value, create_revision, mod_revision, version, ttl_seconds }: StoredRecord) -> Self {
        Self { key, value, create_revision, mod_revision, version, ttl_seconds }
    }
}

impl From<Record> for StoredRecord {
    fn from(Record { key, value, create_revision, mod_revision, version, ttl_seconds }: Record) -> Self {
        Self { key, value, create_revision, mod_revision, version, ttl_seconds }
    }
}

impl Change {
    pub fn is_delete(&self) -> bool {
        self.version == 0
    }

    /// Returns the key that a put has left, with the time to live that remains at `time_ms`.
    pub fn into_record(self, time_ms: u64) -> Record {
        let Self { key, value, revision, create_revision, version, expires_at_ms, .. } = self;
        // A key that is overdue must still expire.
        let remaining_seconds = expires_at_ms.saturating_sub(time_ms).div_ceil(1000).max(1);
        let ttl_seconds = if expires_at_ms == 0 { 0 } else { remaining_seconds };
        Record { key, value, create_revision, mod_revision: revision, version, ttl_seconds }
    }
}
