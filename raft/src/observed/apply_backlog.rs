//! Bounds the memory of a follower that receives committed entries faster than it applies them, as when it catches up.
//!
//! openraft reads committed entries into memory ahead of the state machine, and limits only their number. Delaying
//! those reads would not help, because it merges the ranges that wait. The follower therefore delays further appends.
//! Uncommitted entries do not count, because only a later append may be able to commit them.

use std::{collections::VecDeque, ops::RangeInclusive};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Several of the leader's append windows, so that a follower that keeps up does not reach it. The appends that were
/// accepted before their commit come on top.
const BACKLOG_BYTES_MAX: u64 = 32 << 20;

#[derive(Debug, Default)]
pub(crate) struct ApplyBacklog {
    /// The appends to the log that are not yet applied completely, in the order of their indexes.
    appends: Mutex<VecDeque<Append>>,
    applied: Notify,
}

/// The offsets are running totals of bytes, so that measuring the backlog need not visit each append.
#[derive(Debug)]
struct Append {
    last_index: u64,
    start_offset: u64,
    end_offset: u64,
}

impl ApplyBacklog {
    /// Records new entries, which replace any truncated ones with these or later indexes.
    pub(crate) fn record_append(&self, indexes: RangeInclusive<u64>, bytes: u64) {
        let mut appends = self.appends.lock();
        let kept = appends.partition_point(|append| append.last_index < *indexes.start());
        appends.truncate(kept);

        let start_offset = appends.back().map_or(0, |previous| previous.end_offset);
        appends.push_back(Append {
            last_index: *indexes.end(),
            start_offset,
            end_offset: start_offset + bytes,
        });
    }

    pub(crate) fn record_applied_below(&self, index: u64) {
        let mut appends = self.appends.lock();
        let applied = appends.partition_point(|append| append.last_index < index);
        appends.drain(..applied);

        drop(appends);
        self.applied.notify_waiters();
    }

    /// Resolves when the entries up to the local commit index `committed` that are not yet applied are within the
    /// limit.
    pub(crate) async fn wait_for_room(&self, committed: u64) {
        loop {
            // This future also gets the notifications that are sent before it is first polled.
            let applied = self.applied.notified();
            if self.bytes_up_to(committed) <= BACKLOG_BYTES_MAX {
                return;
            }
            applied.await;
        }
    }

    fn bytes_up_to(&self, index: u64) -> u64 {
        let appends = self.appends.lock();
        match appends.partition_point(|append| append.last_index <= index) {
            0 => 0,
            count => appends[count - 1].end_offset - appends[0].start_offset,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_committed_entries_delay_an_append_and_only_until_they_are_applied() {
        let backlog = ApplyBacklog::default();
        backlog.record_append(1..=2, 1);
        backlog.record_append(3..=3, BACKLOG_BYTES_MAX);
        assert_eq!(backlog.wait_for_room(2).now_or_never(), Some(()));

        let mut room = std::pin::pin!(backlog.wait_for_room(3));
        assert_eq!(room.as_mut().now_or_never(), None);

        backlog.record_applied_below(3);
        assert_eq!(room.now_or_never(), Some(()));
    }

    #[test]
    fn replaced_entries_do_not_count() {
        let backlog = ApplyBacklog::default();
        backlog.record_append(1..=1, 1);
        backlog.record_append(2..=5, 100);
        backlog.record_append(2..=3, 10);
        assert_eq!(backlog.bytes_up_to(5), 11);
    }
}
