//! A continuous backup as a source for `history` and `recover`.

use std::ops::RangeInclusive;

use indicatif::ProgressBar;
use kuorum_backup::{Backup, Moment, Point, Range};
use kuorum_proto::Record;
use kuorum_recovery::{Change, Error, Keys, Result, Source, Visit};
use tokio::runtime::Handle;

pub(super) struct BackupSource {
    backup: Backup,
    /// Those of the backup's ranges that follow each other.
    ranges: Vec<Range>,
    runtime: Handle,
    spinner: ProgressBar,
}

impl BackupSource {
    /// Reads the history that `chosen` belongs to.
    pub fn new(backup: Backup, chosen: &Range, spinner: ProgressBar) -> Self {
        let ranges = backup.lineage(chosen);
        for error in ranges.iter().filter_map(|range| range.check_complete().err()) {
            spinner.suspend(|| eprintln!("Warning: {error}."));
        }
        Self { ranges, backup, runtime: Handle::current(), spinner }
    }

    fn range_of(&self, revision: u64) -> Result<&Range> {
        let range = self
            .ranges
            .iter()
            .find(|range| (range.first.revision..=range.last.revision).contains(&revision));
        range
            .ok_or_else(|| Error::Source(format!("the backup lacks revision {revision}: see `kuorum ctl backup list`")))
    }

    fn wait<T>(&self, read: impl Future<Output = Result<T, kuorum_backup::Error>>) -> Result<T> {
        self.runtime.block_on(read).map_err(|error| Error::Source(error.to_string()))
    }

    /// Returns a filter for `keys` that also counts the progress.
    fn filter<'a>(&'a self, keys: &'a Keys) -> impl Fn(&[u8]) -> bool + 'a {
        move |key| {
            self.spinner.inc(1);
            keys.contains(key)
        }
    }
}

impl Source for BackupSource {
    fn ranges(&self) -> Result<Vec<RangeInclusive<u64>>> {
        Ok(self
            .ranges
            .iter()
            .map(|range| range.first.revision..=range.last.revision)
            .collect())
    }

    fn state(&self, revision: u64, keys: &Keys, visit: Visit<'_>) -> Result<()> {
        let point = Point {
            moment: Moment { revision, time_ms: 0 },
            range: self.range_of(revision)?.clone(),
        };
        let mut state = self.wait(self.backup.state(&point, self.filter(keys)))?;

        while let Some(records) = self.wait(state.next())? {
            for Record { key, value, create_revision, mod_revision, .. } in records {
                visit(Change {
                    key,
                    value: Some(value),
                    revision: mod_revision,
                    create_revision,
                    time_ms: 0,
                })?;
            }
        }
        Ok(())
    }

    fn is_restored_after(&self, revision: u64) -> bool {
        let mut neighbors = self
            .ranges
            .array_windows()
            .filter(|[earlier, _]| earlier.last.revision == revision);
        neighbors.any(|[earlier, later]| earlier.identity.history != later.identity.history)
    }

    fn changes(&self, range: &RangeInclusive<u64>, keys: &Keys, visit: Visit<'_>) -> Result<()> {
        let after = *range.start();
        let up_to = *range.end();
        let mut changes = self.backup.changes(self.range_of(up_to)?, after, up_to, self.filter(keys));
        while let Some(batch) = self.wait(changes.next())? {
            for change in batch {
                let value = (!change.is_delete()).then_some(change.value);
                let kuorum_backup::Change { key, revision, create_revision, time_ms, .. } = change;
                visit(Change { key, value, revision, create_revision, time_ms })?;
            }
        }
        Ok(())
    }
}
