//! Validates what a member returns for a read, before anything is built from it. Searches in snapshots rely on the
//! order of keys, and watchers on the order of revisions.

use std::ops::Range;

use bytes::Bytes;
use kuorum_proto::v1;
use tonic::Status;

use crate::invariants::{Violation, check_event_order, check_not_newer};
use crate::watch::Revisions;

/// Checks the chunks of one range, in the order in which they arrive.
pub(super) struct RangeValidator {
    keys: Range<Bytes>,
    /// `None` before the first chunk, if the member chooses the revision.
    revision: Option<u64>,
    last_key: Option<Bytes>,
}

impl RangeValidator {
    /// `request` must have an `end`.
    pub fn new(request: &v1::RangeRequest) -> Self {
        RangeValidator {
            keys: request.start.clone()..request.end.clone(),
            revision: (request.revision != 0).then_some(request.revision),
            last_key: None,
        }
    }

    pub fn check(&mut self, chunk: &v1::RangeResponse) -> Result<(), Violation> {
        let expected = *self.revision.get_or_insert(chunk.revision);
        if chunk.revision != expected {
            return Err(Violation::RangeRevision { revision: chunk.revision, expected });
        }

        let mut previous = self.last_key.as_ref();
        for kv in &chunk.kvs {
            let is_ascending = previous.is_none_or(|previous| *previous < kv.key);
            if !is_ascending || !self.keys.contains(&kv.key) {
                return Err(Violation::KeyOrder(String::from_utf8_lossy(&kv.key).into_owned()));
            }
            check_not_newer(kv.mod_revision, chunk.revision)?;
            previous = Some(&kv.key);
        }

        // The key is a slice of the chunk, which a clone would keep in memory.
        self.last_key = previous.map(|key| Bytes::copy_from_slice(key));
        Ok(())
    }
}

pub(super) fn check_past_events(events: &[v1::Event], requested: Revisions) -> Result<(), Violation> {
    check_event_order(events.iter().map(|event| event.revision), requested.after)?;
    for event in events {
        check_not_newer(event.revision, requested.up_to)?;
        check_not_newer(event.prev_revision, event.revision)?;
    }
    Ok(())
}

/// Reports a violation, and turns it into a failure of the read, which its caller retries like any other.
pub(super) fn reject(violation: Violation) -> Status {
    violation.report();
    Status::internal(format!("the member's response is invalid: {violation}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a chunk whose keys were written at revision 5.
    fn chunk(revision: u64, keys: &[&'static str]) -> v1::RangeResponse {
        let kv = |key: &'static str| v1::KeyValue { key: key.into(), mod_revision: 5, ..Default::default() };
        v1::RangeResponse {
            revision,
            kvs: keys.iter().copied().map(kv).collect(),
            ..Default::default()
        }
    }

    fn check(revision: u64, chunks: &[v1::RangeResponse]) -> Result<(), Violation> {
        let request = v1::RangeRequest {
            start: "b".into(),
            end: "x".into(),
            revision,
            ..Default::default()
        };
        let mut validator = RangeValidator::new(&request);
        chunks.iter().try_for_each(|chunk| validator.check(chunk))
    }

    #[test]
    fn keys_ascend_within_their_range_and_across_chunks() {
        assert_eq!(check(0, &[chunk(5, &["b", "c"]), chunk(5, &["d"]), chunk(5, &[])]), Ok(()));

        let misplaced = |key: &str| Err(Violation::KeyOrder(key.to_owned()));
        assert_eq!(check(0, &[chunk(5, &["c", "b"])]), misplaced("b"));
        assert_eq!(check(0, &[chunk(5, &["c"]), chunk(5, &[]), chunk(5, &["c"])]), misplaced("c"));
        assert_eq!(check(0, &[chunk(5, &["a"])]), misplaced("a"));
        assert_eq!(check(0, &[chunk(5, &["x"])]), misplaced("x"));
    }

    #[test]
    fn a_range_has_one_revision_and_nothing_newer() {
        assert_eq!(check(0, &[chunk(0, &[])]), Ok(()), "an empty store");

        let other_revision = Err(Violation::RangeRevision { revision: 6, expected: 5 });
        assert_eq!(check(5, &[chunk(6, &[])]), other_revision);
        assert_eq!(check(0, &[chunk(5, &[]), chunk(6, &[])]), other_revision);
        assert_eq!(check(4, &[chunk(4, &["b"])]), Err(Violation::FutureRevision { revision: 5, newest: 4 }));
    }

    #[test]
    fn past_events_are_those_requested_and_replace_older_versions() {
        let check = |prev_revision, revision| {
            let event = v1::Event { prev_revision, revision, ..Default::default() };
            check_past_events(&[event], Revisions { after: 3, up_to: 6 })
        };
        assert_eq!(check(1, 6), Ok(()));
        assert_eq!(check(1, 3), Err(Violation::EventOrder { revision: 3, previous: 3 }));
        assert_eq!(check(1, 7), Err(Violation::FutureRevision { revision: 7, newest: 6 }));
        assert_eq!(check(5, 4), Err(Violation::FutureRevision { revision: 5, newest: 4 }));
    }
}
