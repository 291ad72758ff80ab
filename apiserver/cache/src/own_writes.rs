//! The writes of this front-end whose events have not arrived yet. Through a follower, a result overtakes its event. A
//! write that started from the outdated object would conflict, and take a second round trip between zones.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;

/// The oldest write is forgotten beyond this number, which is reached only while no events arrive at all.
const WRITES_MAX: usize = 1024;

/// The writes are in the order of their results, which is only about that of their revisions.
#[derive(Default)]
pub(crate) struct OwnWrites(Mutex<VecDeque<Write>>);

struct Write {
    revision: u64,
    key: Bytes,
}

impl OwnWrites {
    pub fn record(&self, revision: u64, key: Bytes) {
        let mut writes = self.0.lock();
        if writes.len() == WRITES_MAX {
            writes.pop_front();
        }
        writes.push_back(Write { revision, key });
    }

    /// Returns the latest write of `key`, unless an earlier call has found that the caches have `reached` it.
    pub fn latest(&self, key: impl FnOnce() -> String, reached: impl FnOnce() -> u64) -> Option<u64> {
        let mut writes = self.0.lock();
        if writes.is_empty() {
            return None;
        }

        let key = key();
        let reached = reached();
        let latest = writes.iter().filter(|write| write.key == key).map(|write| write.revision).max();
        writes.retain(|write| write.revision > reached);
        latest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_remembered_until_its_event_has_arrived() {
        let writes = OwnWrites::default();
        for (revision, key) in [(5, "a"), (7, "a"), (6, "b")] {
            writes.record(revision, key.into());
        }
        let latest = |key: &str, reached| writes.latest(|| key.to_owned(), || reached);
        assert_eq!([latest("a", 4), latest("c", 6), latest("b", 6), latest("a", 6)], [Some(7), None, None, Some(7)]);
    }
}
