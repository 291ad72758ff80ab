//! Records, the unit in which keys move between stores, and how the changes of a backup become them.

use crate::v1::{Change, Record};

impl Record {
    /// Returns the size of its key and value.
    pub fn size_bytes(&self) -> u64 {
        (self.key.len() + self.value.len()) as u64
    }
}

impl Change {
    pub fn is_delete(&self) -> bool {
        self.version == 0
    }

    /// Returns the key that a put has left, with the time to live that remains at `time_ms`.
    pub fn into_record(self, time_ms: u64) -> Record {
        // A key from a leader whose clock was ahead must not gain that lead.
        let time_ms = time_ms.max(self.time_ms);
        let Self {
            key,
            value,
            revision,
            create_revision,
            version,
            expires_at_ms,
            ..
        } = self;

        // A key that is overdue must still expire.
        let remaining_seconds = expires_at_ms.saturating_sub(time_ms).div_ceil(1000).max(1);
        let ttl_seconds = if expires_at_ms == 0 { 0 } else { remaining_seconds };
        Record {
            key,
            value,
            create_revision,
            mod_revision: revision,
            version,
            ttl_seconds,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_never_gets_more_than_its_time_to_live() {
        let change = Change {
            time_ms: 7_200_000,
            expires_at_ms: 7_260_000,
            ..Change::default()
        };
        for (time_ms, ttl_seconds) in [(1000, 60), (7_220_000, 40), (9_000_000, 1)] {
            assert_eq!(change.clone().into_record(time_ms).ttl_seconds, ttl_seconds);
        }
    }
}
