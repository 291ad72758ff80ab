//! A snapshot file or a stopped member's data directory as a source for `history` and `recover`. Each has the history
//! that the store had at the time.

use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::{Context, anyhow};
use indicatif::ProgressBar;
use kuorum_recovery::{Error, Keys, Result, Source, Visit};
use kuorum_storage::snapshot::Contents;
use kuorum_storage::{engine, mvcc};

use super::store::{change_of_event, change_of_key, check_revision_at};
use crate::snapshot::ensure_uncompressed;

pub(super) struct SnapshotSource {
    contents: Contents,
    spinner: ProgressBar,
}

impl SnapshotSource {
    /// Unpacks the data below the temporary directory. Returns `None` if `path` is neither a file nor a data directory.
    pub fn open(path: &Path, spinner: &ProgressBar) -> anyhow::Result<Option<Self>> {
        ensure_uncompressed(path).with_context(|| path.display().to_string())?;

        // `kuorum dev` keeps its member in a subdirectory.
        let data_dir = [path.to_path_buf(), path.join("store")]
            .into_iter()
            .find(|path| path.join("FORMAT").is_file());
        let contents = match data_dir {
            Some(data_dir) => Contents::of_directory(&data_dir, &std::env::temp_dir()),
            None if path.is_file() => Contents::open(path, &std::env::temp_dir()),
            None => return Ok(None),
        };

        let contents = contents.map_err(|error| match error {
            engine::Error::InUse(_) => anyhow!("{error}: omit --backup to read the running store's history"),
            error => error.into(),
        });
        Ok(Some(Self {
            contents: contents.with_context(|| path.display().to_string())?,
            spinner: spinner.clone(),
        }))
    }

    pub fn revision_at(&self, time_ms: u64) -> anyhow::Result<u64> {
        check_revision_at(self.contents.revision_at(time_ms)?, time_ms)
    }
}

impl Source for SnapshotSource {
    fn ranges(&self) -> Result<Vec<RangeInclusive<u64>>> {
        let info = self.contents.info();
        let retained = info.compact_revision.max(1)..=info.revision;
        Ok(vec![retained])
    }

    fn state(&self, revision: u64, keys: &Keys, visit: Visit<'_>) -> Result<()> {
        for (start, end) in keys.covering_ranges() {
            let mut reader = self
                .contents
                .range(&mvcc::Bounds::new(&start, &end), revision)
                .map_err(read_error)?;
            while let Some(found) = reader.next_key().map_err(read_error)? {
                self.spinner.inc(1);
                if keys.contains(&found.key) {
                    visit(change_of_key(found))?;
                }
            }
        }
        Ok(())
    }

    fn changes(&self, range: &RangeInclusive<u64>, keys: &Keys, visit: Visit<'_>) -> Result<()> {
        let mut reader = self
            .contents
            .change_log(&keys.common_prefix(), *range.start(), *range.end())
            .map_err(read_error)?;
        while let Some(txn) = reader.next_txn().map_err(read_error)? {
            self.spinner.inc(txn.events.len() as u64);
            let events = txn.events.into_iter().filter(|event| keys.contains(&event.key));
            events.map(change_of_event).try_for_each(&mut *visit)?;
        }
        Ok(())
    }
}

fn read_error(error: mvcc::Error) -> Error {
    Error::Source(error.to_string())
}
