//! In-memory cache of the newest log entries, durable or not. Replication and apply read from it, and only readers that
//! are far behind go to disk.

use std::collections::VecDeque;

use crate::types::Entry;

/// Estimated memory per entry besides its payload: the id, the enum and the queue slot.
const ENTRY_OVERHEAD_BYTES: usize = 96;

/// A contiguous run of entries that ends at the last entry of the log.
///
/// Invariant: entries that are not yet durable are never evicted, because this is their only local copy.
#[derive(Debug)]
pub(crate) struct Tail {
    entries: VecDeque<Entry>,
    bytes: usize,
    bytes_max: usize,
    /// Entries below this index are on the disk.
    durable_below: u64,
}

impl Tail {
    /// An empty tail that keeps about `bytes_max` bytes of durable entries.
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            entries: VecDeque::new(),
            bytes: 0,
            bytes_max,
            durable_below: 0,
        }
    }

    /// The index of the first entry here, if there is any.
    pub(crate) fn first_index(&self) -> Option<u64> {
        self.entries.front().map(|e| e.log_id.index)
    }

    /// Appends an entry. If it is not contiguous, the cached entries are dropped first; they are on disk or were purged
    /// by a snapshot install.
    pub(crate) fn push(&mut self, entry: Entry) {
        let next_index = self.entries.back().map(|last| last.log_id.index + 1);
        if next_index.is_some_and(|next| next != entry.log_id.index) {
            self.clear();
        }

        self.durable_below = self.durable_below.min(entry.log_id.index);
        self.bytes += entry_size(&entry);
        self.entries.push_back(entry);
    }

    /// Removes the entries after `index` (all if `None`).
    pub(crate) fn truncate_after(&mut self, index: Option<u64>) {
        while self.entries.back().is_some_and(|e| index.is_none_or(|i| e.log_id.index > i)) {
            self.bytes -= self.entries.pop_back().as_ref().map_or(0, entry_size);
        }
        self.durable_below = self.durable_below.min(index.map_or(0, |i| i + 1));
    }

    /// Removes the entries up to and including `index`.
    pub(crate) fn purge(&mut self, index: u64) {
        while self.entries.front().is_some_and(|e| e.log_id.index <= index) {
            self.pop_front();
        }
    }

    /// Marks entries below `index` as durable, and evicts durable entries over the size limit.
    pub(crate) fn mark_durable_below(&mut self, index: u64) {
        self.durable_below = self.durable_below.max(index);
        while self.bytes > self.bytes_max && self.first_index().is_some_and(|first| first < self.durable_below) {
            self.pop_front();
        }
    }

    /// The entries from `start` up to `end` (exclusive), at least one, and no more once they exceed `bytes_max`.
    /// `None` when `start` is before the tail: the disk has it.
    pub(crate) fn read(&self, start: u64, end: u64, bytes_max: usize) -> Option<Vec<Entry>> {
        let offset = usize::try_from(start.checked_sub(self.first_index()?)?).ok()?;
        let count = usize::try_from(end.saturating_sub(start)).unwrap_or(usize::MAX);
        let mut bytes = 0;
        let in_range = self.entries.iter().skip(offset).take(count);
        let within_limit = in_range.take_while(|entry| {
            let fits = bytes == 0 || bytes < bytes_max;
            bytes += entry_size(entry);
            fits
        });
        Some(within_limit.cloned().collect())
    }

    fn clear(&mut self) {
        self.entries.clear();
        self.bytes = 0;
    }

    fn pop_front(&mut self) {
        self.bytes -= self.entries.pop_front().as_ref().map_or(0, entry_size);
    }
}

/// About how much memory an entry takes.
pub(crate) fn entry_size(entry: &Entry) -> usize {
    let payload = match &entry.payload {
        openraft::EntryPayload::Normal(command) => command.0.len(),
        _ => 0,
    };
    payload + ENTRY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use openraft::EntryPayload;

    use super::*;
    use crate::{ports, types::Command};

    fn entry(index: u64) -> Entry {
        Entry {
            log_id: ports::LogId { term: 1, node_id: 1, index }.into(),
            payload: EntryPayload::Normal(Command(Bytes::from(vec![0; 100]))),
        }
    }

    fn tail(range: std::ops::Range<u64>, bytes_max: usize) -> Tail {
        let mut tail = Tail::new(bytes_max);
        range.map(entry).for_each(|e| tail.push(e));
        tail
    }

    fn indexes(entries: Option<Vec<Entry>>) -> Option<Vec<u64>> {
        entries.map(|entries| entries.iter().map(|e| e.log_id.index).collect())
    }

    #[test]
    fn reads_cached_entries_and_returns_none_for_older_ones() {
        let tail = tail(5..10, usize::MAX);
        assert_eq!(indexes(tail.read(5, 8, usize::MAX)), Some(vec![5, 6, 7]));
        assert_eq!(indexes(tail.read(8, 99, usize::MAX)), Some(vec![8, 9]));
        assert_eq!(indexes(tail.read(10, 99, usize::MAX)), Some(vec![]));
        assert_eq!(indexes(tail.read(4, 8, usize::MAX)), None);
        assert_eq!(indexes(tail.read(5, 99, 1)), Some(vec![5]));
        assert_eq!(indexes(tail.read(5, 99, 250)), Some(vec![5, 6]));
    }

    #[test]
    fn evicts_only_durable_entries() {
        let mut tail = tail(0..10, 300);
        assert_eq!(tail.first_index(), Some(0));
        tail.mark_durable_below(4);
        assert_eq!(tail.first_index(), Some(4));
        tail.mark_durable_below(10);
        assert_eq!(tail.first_index(), Some(9));
    }

    #[test]
    fn entries_appended_again_after_a_truncation_are_not_durable() {
        let mut tail = tail(0..10, 300);
        tail.truncate_after(Some(4));
        assert_eq!(indexes(tail.read(0, 99, usize::MAX)), Some(vec![0, 1, 2, 3, 4]));

        tail.mark_durable_below(5);
        tail.push(entry(5));
        tail.push(entry(6));
        tail.mark_durable_below(6);
        assert_eq!(indexes(tail.read(6, 99, usize::MAX)), Some(vec![6]));
    }

    #[test]
    fn restarts_after_a_gap() {
        let mut tail = tail(0..3, usize::MAX);
        tail.purge(10);
        assert_eq!(tail.first_index(), None);
        tail.push(entry(11));
        assert_eq!(indexes(tail.read(11, 99, usize::MAX)), Some(vec![11]));
        tail.truncate_after(None);
        assert_eq!(tail.first_index(), None);
    }
}
