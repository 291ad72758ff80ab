//! Removes overwritten and deleted rows from the table files, which otherwise keep them until some later compaction.

use std::io;
use std::ops::Range;

use rocksdb::{BottommostLevelCompaction, CompactOptions};

use super::RocksEngine;
use crate::options::db_error;
use crate::{Engine, Error, FsUsage, Result};

type Keys = Range<Vec<u8>>;

/// A table file, with its first and its last key.
struct Table {
    level: i32,
    bytes: u64,
    first: Vec<u8>,
    last: Vec<u8>,
}

impl Table {
    fn overlaps(&self, keys: &Keys) -> bool {
        self.first <= keys.end && keys.start <= self.last
    }
}

impl RocksEngine {
    /// Rewrites the files that hold keys of `ranges`, which are in order, and ends the background compactions. It is
    /// for a private copy of a database, because the rows that an open view or cursor can read stay.
    ///
    /// # Errors
    /// [`io::ErrorKind::StorageFull`] if the new files would not fit on the disk, and storage failures.
    pub fn purge(&self, ranges: Vec<Keys>) -> Result<()> {
        self.db
            .set_options(&[("disable_auto_compactions", "true")])
            .map_err(db_error("stop compactions"))?;
        self.flush()?;

        let tables = self.tables()?;
        let last_level = tables.iter().map(|table| table.level).max();
        let (lowest, upper): (Vec<_>, Vec<_>) = tables.into_iter().partition(|table| Some(table.level) == last_level);
        let ranges = join_within_tables(ranges, &lowest);

        // Flushed files span all keys, so the upper levels may be rewritten as a whole.
        let affected = lowest.iter().filter(|table| ranges.iter().any(|keys| table.overlaps(keys)));
        self.check_room(affected.chain(&upper).map(|table| table.bytes).sum())
            .map_err(Error::io("rewrite the files in", self.directory()))?;

        // A file of the last level has dead rows too if a view was open when it was written.
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        for keys in ranges {
            self.db.compact_range_opt(Some(keys.start), Some(keys.end), &options);
        }
        self.check_compactions()
    }

    fn tables(&self) -> Result<Vec<Table>> {
        let files = self.db.live_files().map_err(db_error("list table files"))?;
        let tables = files.into_iter().map(|file| Table {
            level: file.level,
            bytes: file.size as u64,
            first: file.start_key.unwrap_or_default(),
            last: file.end_key.unwrap_or_default(),
        });
        Ok(tables.collect())
    }

    fn check_room(&self, bytes: u64) -> io::Result<()> {
        let free = FsUsage::measure(self.directory())?.free;
        if free <= bytes {
            let problem = format!("that needs {bytes} bytes, and the disk has {free} free");
            return Err(io::Error::new(io::ErrorKind::StorageFull, problem));
        }
        Ok(())
    }
}

/// Joins the neighbors among `ranges` that share one of `tables`, which would otherwise be rewritten for each of them.
fn join_within_tables(mut ranges: Vec<Keys>, tables: &[Table]) -> Vec<Keys> {
    ranges.dedup_by(|next, joined| {
        let shares_table = tables.iter().any(|table| table.overlaps(joined) && table.overlaps(next));
        if shares_table {
            joined.end = std::mem::take(&mut next.end);
        }
        shares_table
    });
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::table_files;
    use crate::{Batch, Read};

    const SECRET: &[u8] = b"q7Zx0vT4mKd93LwYbR5sEhUjN1cGfA8o";

    fn put(engine: &RocksEngine, key: &[u8], value: &[u8]) {
        let mut batch = Batch::default();
        batch.put(key, value);
        engine.write(batch).unwrap();
    }

    fn has_secret(engine: &RocksEngine) -> bool {
        let read = |name| std::fs::read(engine.directory().join(name)).unwrap();
        let mut contents = table_files(engine.directory()).unwrap().into_iter().map(read);
        contents.any(|bytes| bytes.windows(SECRET.len()).any(|part| part == SECRET))
    }

    #[test]
    fn a_row_that_a_view_has_kept_in_the_last_level_is_purged_and_other_files_stay() {
        let root = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(&root.path().join("database")).unwrap();
        put(&engine, b"a", b"other");
        engine.shrink().unwrap();
        let other = table_files(engine.directory()).unwrap().remove(0);

        put(&engine, b"k", SECRET);
        let view = engine.view();
        put(&engine, b"k", b"new");
        engine.shrink().unwrap();
        engine.checkpoint(&root.path().join("copy")).unwrap();
        drop(view);

        let copy = RocksEngine::open(&root.path().join("copy")).unwrap();
        assert!(has_secret(&copy));
        copy.purge(vec![b"j".to_vec()..b"l".to_vec()]).unwrap();
        assert!(!has_secret(&copy));
        assert_eq!(copy.get(b"k").unwrap().unwrap(), b"new");
        assert!(table_files(copy.directory()).unwrap().contains(&other));
    }

    #[test]
    fn only_ranges_that_share_a_table_are_joined() {
        let table = |first, last| Table { level: 6, bytes: 1, first: vec![first], last: vec![last] };
        let keys = |start, end| vec![start]..vec![end];
        let ranges = vec![keys(1, 2), keys(4, 5), keys(8, 11), keys(14, 15), keys(31, 32)];
        let tables = [table(0, 9), table(10, 19), table(20, 29), table(30, 39)];
        assert_eq!(join_within_tables(ranges, &tables), [keys(1, 15), keys(31, 32)]);
    }
}
