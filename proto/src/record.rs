//! Turns the changes of a backup into records, the unit in which keys move between stores.

use crate::v1::{Change, Record};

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
