//! Decides when to build a snapshot, and how much of the log to purge after it.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use crate::{
    config::NodeConfig,
    ports::{self, DiskSpace},
    status::Status,
};

/// Delay before a snapshot that failed or has not finished is triggered again.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(30);
/// How long disk space must have been low before a snapshot is built to free some. Another process may still be filling
/// the disk, and take the space that the snapshot has counted on.
const LOW_DISK_DELAY: Duration = Duration::from_secs(5);

/// Maximum extra log retained for followers that are catching up. A slower follower needs another snapshot, so that it
/// cannot fill the disk.
const RETAINED_BYTES_MAX: u64 = 1 << 30;
/// Bounds [`SnapshotPolicy::keep`] in bytes, so that a client cannot fill the disk with large entries.
const KEPT_BYTES_MAX: u64 = 1 << 30;

/// Thresholds for snapshots and log retention.
pub(crate) struct SnapshotPolicy {
    /// Entries applied since the last snapshot.
    entries: u64,
    /// Bytes appended since the last snapshot.
    bytes: u64,
    /// Entries retained in the log after a snapshot.
    keep: u64,
}

impl SnapshotPolicy {
    pub(crate) fn of(config: &NodeConfig) -> Self {
        Self {
            entries: config.snapshot_entries,
            bytes: config.snapshot_bytes,
            keep: config.keep_entries,
        }
    }
}

/// Returns the index plus one, or 0 for `None`.
pub(super) fn next_index(id: Option<ports::LogId>) -> u64 {
    id.map_or(0, |id| id.index + 1)
}

/// State for deciding when to trigger a snapshot.
#[derive(Default)]
pub(super) struct SnapshotTrigger {
    last: Option<ports::LogId>,
    bytes_at_last: u64,
    requested: Option<Instant>,
    built_at: Option<Instant>,
    low_disk_since: Option<Instant>,
}

impl SnapshotTrigger {
    /// Returns whether to request a snapshot now, and records the request if so.
    pub(super) fn due(
        &mut self,
        policy: &SnapshotPolicy,
        status: &Status,
        appended_bytes: u64,
        disk_space: DiskSpace,
        now: Instant,
    ) -> bool {
        if status.snapshot != self.last {
            self.last = status.snapshot;
            self.bytes_at_last = appended_bytes;
            self.requested = None;
            self.built_at = Some(now);
        }

        if disk_space == DiskSpace::Sufficient {
            self.low_disk_since = None;
        } else if self.low_disk_since.is_none() {
            self.low_disk_since = Some(now);
        }

        let entries = next_index(status.applied).saturating_sub(next_index(status.snapshot));
        let has_many_entries = entries >= policy.entries;
        let has_many_bytes = appended_bytes - self.bytes_at_last >= policy.bytes;
        let is_needed = has_many_entries || (entries > 0 && (has_many_bytes || self.would_free_space(now)));
        let is_pending = self
            .requested
            .is_some_and(|requested| now.duration_since(requested) < SNAPSHOT_RETRY);

        let is_due = is_needed && !is_pending;
        if is_due {
            self.requested = Some(now);
        }
        is_due
    }

    /// An old snapshot pins files that were compacted since, so a new snapshot frees space on a full disk.
    fn would_free_space(&self, now: Instant) -> bool {
        let is_disk_low = self
            .low_disk_since
            .is_some_and(|since| now.duration_since(since) >= LOW_DISK_DELAY);
        let is_old = self
            .built_at
            .is_none_or(|built_at| now.duration_since(built_at) >= SNAPSHOT_RETRY);
        is_disk_low && is_old
    }
}

/// Decides how much of the log to purge. Everything covered by a snapshot is eligible, but retained entries spare
/// briefly disconnected followers a snapshot and let lagging followers finish catching up.
#[derive(Default)]
pub(super) struct PurgeTrigger {
    /// The last purge index passed to openraft.
    requested: Option<u64>,
    /// The first entry that is retained for a lagging follower. Its age counts from when the retention began.
    retained: Option<LogMark>,
    /// Where the recent snapshots end, the oldest first. The sizes of single entries are not known here, so these marks
    /// are the places at which [`KEPT_BYTES_MAX`] can cut the log.
    snapshots: VecDeque<LogMark>,
}

/// A log index whose age is measured in appended bytes.
#[derive(Clone, Copy)]
struct LogMark {
    index: u64,
    /// The bytes that had been appended when the mark was set.
    appended_bytes: u64,
}

impl PurgeTrigger {
    /// Returns the first entry to keep for followers that are briefly disconnected.
    fn first_kept(&mut self, policy: &SnapshotPolicy, snapshot_end: u64, appended_bytes: u64) -> u64 {
        if self.snapshots.back().is_none_or(|end| end.index < snapshot_end) {
            self.snapshots.push_back(LogMark { index: snapshot_end, appended_bytes });
        }

        // The log is cut at the newest mark that is past either limit, unless the limit on entries cuts it later.
        let by_count = snapshot_end.saturating_sub(policy.keep);
        let is_past = |end: &LogMark| end.index <= by_count || appended_bytes - end.appended_bytes >= KEPT_BYTES_MAX;
        while self.snapshots.get(1).is_some_and(is_past) {
            self.snapshots.pop_front();
        }

        match self.snapshots.front() {
            Some(oldest) if is_past(oldest) => by_count.max(oldest.index),
            _ => by_count,
        }
    }

    /// Returns the index to purge up to, if it has advanced.
    pub(super) fn due(
        &mut self,
        policy: &SnapshotPolicy,
        status: &Status,
        needed_from: Option<u64>,
        appended_bytes: u64,
    ) -> Option<u64> {
        let mut first_kept = self.first_kept(policy, next_index(status.snapshot), appended_bytes);

        // A follower that needs older entries holds the purge back, until the log has grown by `RETAINED_BYTES_MAX`.
        // Its progress does not renew that allowance, or a slow follower could fill the disk.
        let bytes_at_start = self.retained.map_or(appended_bytes, |first| first.appended_bytes);
        self.retained = needed_from
            .map(|index| LogMark { index: index + 1, appended_bytes: bytes_at_start })
            .filter(|first| first.index < first_kept);
        if let Some(first) = self.retained
            && appended_bytes - bytes_at_start < RETAINED_BYTES_MAX
        {
            first_kept = first.index;
        }

        let upto = first_kept.checked_sub(1)?;
        let is_purged = first_kept <= next_index(status.purged);
        let is_requested = self.requested.is_some_and(|requested| requested >= upto);
        if is_purged || is_requested {
            return None;
        }

        self.requested = Some(upto);
        Some(upto)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_is_triggered_once_by_entries_or_bytes() {
        let policy = SnapshotPolicy { entries: 100, bytes: 1000, keep: 0 };
        let at = |applied: u64, snapshot: Option<u64>| {
            let id = |index| ports::LogId { term: 1, node_id: 1, index };
            Status {
                applied: Some(id(applied)),
                snapshot: snapshot.map(id),
                ..Status::default()
            }
        };

        let start = Instant::now();
        let mut snapshots = SnapshotTrigger::default();
        assert!(!snapshots.due(&policy, &at(50, None), 999, DiskSpace::Sufficient, start));
        assert!(snapshots.due(&policy, &at(50, None), 1000, DiskSpace::Sufficient, start));
        assert!(!snapshots.due(&policy, &at(60, None), 1100, DiskSpace::Sufficient, start));
        assert!(snapshots.due(&policy, &at(60, None), 1100, DiskSpace::Sufficient, start + SNAPSHOT_RETRY));
        assert!(!snapshots.due(&policy, &at(60, Some(60)), 1200, DiskSpace::Sufficient, start + SNAPSHOT_RETRY));
        assert!(
            !snapshots.due(&policy, &at(60, Some(60)), 9999, DiskSpace::Sufficient, start + SNAPSHOT_RETRY),
            "nothing new to keep"
        );
        assert!(!snapshots.due(&policy, &at(159, Some(60)), 2199, DiskSpace::Sufficient, start + SNAPSHOT_RETRY));
        assert!(snapshots.due(&policy, &at(160, Some(60)), 2199, DiskSpace::Sufficient, start + SNAPSHOT_RETRY));
    }

    #[test]
    fn low_disk_space_triggers_snapshot_after_any_entry() {
        let policy = SnapshotPolicy { entries: 100, bytes: 1000, keep: 0 };
        let id = |index| Some(ports::LogId { term: 1, node_id: 1, index });
        let status = |applied| Status { applied: id(applied), snapshot: id(10), ..Status::default() };
        let mut snapshots = SnapshotTrigger::default();
        let start = Instant::now();
        let later = start + SNAPSHOT_RETRY;
        assert!(!snapshots.due(&policy, &status(11), 0, DiskSpace::Sufficient, start));
        assert!(!snapshots.due(&policy, &status(11), 0, DiskSpace::Low, start), "the last snapshot is recent");
        assert!(!snapshots.due(&policy, &status(10), 0, DiskSpace::Low, later), "nothing has changed");
        assert!(!snapshots.due(&policy, &status(11), 0, DiskSpace::Sufficient, later));
        assert!(!snapshots.due(&policy, &status(11), 0, DiskSpace::Low, later), "the disk may still be filling");
        assert!(snapshots.due(&policy, &status(11), 0, DiskSpace::Low, later + LOW_DISK_DELAY));
    }

    #[test]
    fn large_entries_are_purged_before_their_count_is_reached() {
        let policy = SnapshotPolicy { entries: 100, bytes: 1000, keep: 5000 };
        let mut purges = PurgeTrigger::default();
        let due = [1, 2, 3, 4].map(|step| {
            let snapshot = Some(ports::LogId { term: 1, node_id: 1, index: 10 * step });
            purges.due(&policy, &Status { snapshot, ..Status::default() }, None, step * KEPT_BYTES_MAX / 2)
        });
        assert_eq!(due, [None, None, Some(10), Some(20)]);
    }

    #[test]
    fn purge_retains_entries_that_followers_need() {
        let policy = SnapshotPolicy { entries: 100, bytes: 1000, keep: 20 };
        let id = |index| Some(ports::LogId { term: 1, node_id: 1, index });
        let status = |snapshot, purged| Status { snapshot, purged, ..Status::default() };
        let mut purges = PurgeTrigger::default();
        assert_eq!(purges.due(&policy, &status(None, None), None, 0), None);
        assert_eq!(purges.due(&policy, &status(id(10), None), None, 0), None);
        assert_eq!(purges.due(&policy, &status(id(99), None), None, 0), Some(79));
        assert_eq!(purges.due(&policy, &status(id(99), None), None, 0), None, "requested only once");
        assert_eq!(purges.due(&policy, &status(id(99), id(79)), None, 0), None);

        // A follower is receiving the snapshot at 99 while newer snapshots are built.
        assert_eq!(purges.due(&policy, &status(id(199), id(79)), Some(99), 5), Some(99));
        assert_eq!(purges.due(&policy, &status(id(299), id(99)), Some(99), 6), None);
        assert_eq!(
            purges.due(&policy, &status(id(299), id(99)), Some(99), 5 + RETAINED_BYTES_MAX),
            Some(279),
            "retention is bounded"
        );
        assert_eq!(purges.due(&policy, &status(id(399), id(279)), None, 6), Some(379));

        // A follower that is nearly current retains nothing. Its byte budget starts when it does.
        assert_eq!(purges.due(&policy, &status(id(499), id(379)), Some(490), 7), Some(479));
        assert_eq!(purges.due(&policy, &status(id(599), id(479)), Some(490), 8 + RETAINED_BYTES_MAX), Some(490));
    }
}
