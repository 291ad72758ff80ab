//! Reads the keys of a snapshot file, and their change log.

use std::fs::File;
use std::io;
use std::path::Path;

use kuorum_proto::Record;
use kuorum_proto::v1::RevisionAtResponse;

use super::decode::unpack;
use super::scratch::Scratch;
use super::{LocalSnapshot, LogUse, SnapshotInfo};
use crate::engine::{Error, Read, Result, RocksEngine};
use crate::mvcc::{self, Bounds, ChangeLogReader, EventQuery, MvccState, ObjectCursor, RangeReader, prefix_end};

/// An unpacked snapshot file.
pub struct Contents {
    info: SnapshotInfo,
    time_ms: u64,
    engine: RocksEngine,
    // Declared last, because the database must be closed before its files are deleted.
    _scratch: Scratch,
}

impl Contents {
    /// Verifies `file` and unpacks it into temporary files, on the file system of `scratch_beside`.
    ///
    /// # Errors
    /// If the file is corrupt, truncated or of a newer format, and storage failures.
    pub fn open(file: &Path, scratch_beside: &Path) -> Result<Self> {
        let scratch = Scratch::beside(scratch_beside)?;
        let info = unpack(file, Some(scratch.path()))?;
        let engine = RocksEngine::open(scratch.path())?;
        let time_ms = MvccState::load_counters(&engine)?.time_ms;
        Ok(Self { info, time_ms, engine, _scratch: scratch })
    }

    /// Reads a stopped member's data directory without writing to it, using space below `temporary`.
    ///
    /// # Errors
    /// See [`LocalSnapshot::of_directory`].
    pub fn of_directory(data_dir: &Path, temporary: &Path) -> Result<Self> {
        let scratch = Scratch::create(temporary)?;
        let path = scratch.path().join("snapshot");
        let mut snapshot = LocalSnapshot::of_directory(data_dir, temporary, LogUse::Replay)?;
        File::create(&path)
            .and_then(|mut file| io::copy(&mut snapshot, &mut file))
            .map_err(Error::io("write", &path))?;
        drop(snapshot);
        Self::open(&path, temporary)
    }

    pub fn info(&self) -> &SnapshotInfo {
        &self.info
    }

    pub(super) fn view(&self) -> &dyn Read {
        &self.engine
    }

    /// Reads the keys within `bounds` as they were at `revision`.
    ///
    /// # Errors
    /// If the snapshot does not have that revision.
    pub fn range(&self, bounds: &Bounds, revision: u64) -> mvcc::Result<RangeReader<'_>> {
        RangeReader::new(&self.engine, bounds, revision, self.info.revision, self.info.compact_revision)
    }

    /// Reads the changes of the keys with `prefix` in the revisions `(after, up_to]`.
    ///
    /// # Errors
    /// If `after` had been compacted.
    pub fn change_log(&self, prefix: &[u8], after: u64, up_to: u64) -> mvcc::Result<ChangeLogReader<'_>> {
        let query = EventQuery::new(prefix, after, up_to);
        ChangeLogReader::new(&self.engine, query, self.info.revision, self.info.compact_revision)
    }

    /// See [`mvcc::revision_at`].
    ///
    /// # Errors
    /// Storage failures.
    pub fn revision_at(&self, time_ms: u64) -> mvcc::Result<RevisionAtResponse> {
        mvcc::revision_at(&self.engine, time_ms, self.info.revision, self.info.compact_revision)
    }

    /// Returns the keys with `prefix` in key order, each with the time to live that remained.
    pub fn records<'a>(&'a self, prefix: &[u8]) -> impl Iterator<Item = Result<Record>> + use<'a> {
        records(&self.engine, prefix, self.time_ms)
    }
}

/// Returns the keys with `prefix` in key order, each with the time to live that remains at `time_ms`. The iterator
/// ends after an error.
pub(super) fn records<'a>(
    view: &'a dyn Read,
    prefix: &[u8],
    time_ms: u64,
) -> impl Iterator<Item = Result<Record>> + use<'a> {
    let end = prefix_end(prefix).unwrap_or_else(|| Bounds::everything().end);
    let mut remaining = Some(ObjectCursor::new(view, &Bounds { start: prefix.to_vec(), end }));
    std::iter::from_fn(move || {
        let record = remaining.take()?.and_then(|mut cursor| {
            let Some((key, meta, value)) = cursor.current()? else {
                return Ok(None);
            };
            let record = meta.record(key, value, time_ms);
            cursor.advance()?;
            remaining = Some(Ok(cursor));
            Ok(Some(record))
        });
        record.transpose()
    })
}
