//! Builds a snapshot from records, for data that does not come from one member's state.

use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use kuorum_platform::files::{AtomicFile, MODE_SECRET, remove_abandoned};
use kuorum_proto::Record;

use super::restore::REVISION_MAX;
use super::scratch::Scratch;
use super::{Origin, RestoreOptions, SnapshotEncoder, SnapshotInfo, database_files, prepare, restore};
use crate::engine::{Batch, Engine, Error, Result, RocksEngine};
use crate::mvcc::row::{Meta, Object, Value};
use crate::mvcc::{Bounds, HistoryRow, KEY_BYTES_MAX, MvccState, ObjectCursor, VALUE_BYTES_MAX, key};

/// The store time of the result. Only differences matter, and a constant gives every member the same state.
const TIME_MS: u64 = 1;
/// Bytes of rows that are written, or copied to the file, at a time.
const BATCH_BYTES: usize = 1 << 20;

/// A state without a change log that is being filled. Equal records give equal states.
pub struct Builder {
    engine: RocksEngine,
    batch: Batch,
    batch_bytes: usize,
    source: String,
    // Declared last, because the database must be closed before its files are deleted.
    scratch: Scratch,
}

impl Builder {
    /// Starts an empty state, with temporary files on the file system of `target`.
    ///
    /// # Errors
    /// If the files cannot be created.
    pub fn beside(target: &Path) -> Result<Self> {
        let scratch = Scratch::beside(target)?;
        let engine = RocksEngine::open(&scratch.path().join("database"))?;
        Ok(Self {
            batch: Batch::default(),
            batch_bytes: 0,
            source: String::new(),
            engine,
            scratch,
        })
    }

    /// Names where the records come from, if their times to live depend on that. The state's hash does not cover those,
    /// so members that are restored from different sources reject each other.
    pub fn set_source(&mut self, source: String) {
        self.source = source;
    }

    /// Names the history that the records are read from, so that a later snapshot can be compared with this one.
    pub fn set_history(&mut self, history: HistoryRow) {
        history.save(&mut self.batch);
    }

    /// Checks a record as [`Self::put`] does, for a dry run.
    ///
    /// # Errors
    /// [`Error::Record`] if a member could not hold the record.
    pub fn check(record: &Record) -> Result<()> {
        let problem = if record.key.is_empty() || record.key.len() > KEY_BYTES_MAX {
            format!("a key must have 1 to {KEY_BYTES_MAX} bytes")
        } else if record.value.len() > VALUE_BYTES_MAX {
            format!("its value has {} bytes, and the limit is {VALUE_BYTES_MAX}", record.value.len())
        } else if !(1..=REVISION_MAX).contains(&record.mod_revision) {
            format!("its revision {} is out of range", record.mod_revision)
        } else {
            return Ok(());
        };
        let key = record.key[..record.key.len().min(200)].escape_ascii().to_string();
        Err(Error::Record { key, problem })
    }

    /// Adds a key, or replaces it. Any order works, and key order is the fastest.
    ///
    /// # Errors
    /// Those of [`Self::check`], and storage failures.
    pub fn put(&mut self, record: &Record) -> Result<()> {
        Self::check(record)?;
        let ttl_ms = record.ttl_seconds.saturating_mul(1000);
        let meta = Meta {
            create_revision: record.create_revision.clamp(1, record.mod_revision),
            mod_revision: record.mod_revision,
            // kine reports no versions.
            version: record.version.max(1),
            expires_ms: if ttl_ms == 0 { 0 } else { ttl_ms.saturating_add(TIME_MS) },
        };

        let mut row = Vec::new();
        Object { meta, value: Value::Inline(record.value.clone()) }.encode(&mut row);
        self.batch.put(&key::current(&record.key), &row);
        self.batch_bytes += record.key.len() + row.len();
        if self.batch_bytes >= BATCH_BYTES {
            self.write_batch()
        } else {
            Ok(())
        }
    }

    fn write_batch(&mut self) -> Result<()> {
        self.batch_bytes = 0;
        self.engine.write(std::mem::take(&mut self.batch))
    }

    /// Writes a snapshot file whose revision is at least `revision`. Only its owner can read it.
    ///
    /// # Errors
    /// Storage failures.
    pub fn save(self, revision: u64, file: &Path) -> Result<SnapshotInfo> {
        let (encoder, info, _scratch) = self.encode(revision)?;
        let write = || {
            remove_abandoned(file);
            let mut output = AtomicFile::create(file, MODE_SECRET)?;
            io::copy(&mut BufReader::with_capacity(BATCH_BYTES, encoder), &mut output)?;
            output.commit()
        };
        write().map_err(Error::io("write", file))?;
        Ok(info)
    }

    /// Returns the bytes of the file that [`Self::save`] writes, its header, and the directory that they are read from.
    pub(crate) fn encode(self, revision: u64) -> Result<(SnapshotEncoder, SnapshotInfo, Scratch)> {
        let (database, scratch) = self.finish(revision)?;
        let (encoder, info) = SnapshotEncoder::of_database(database)?;
        Ok((encoder, info, scratch))
    }

    /// Creates a member's data directory, as [`restore`](super::restore()) would from the saved file.
    ///
    /// # Errors
    /// Those of [`RestoreOptions::check`], and storage failures.
    pub fn restore(mut self, revision: u64, options: &RestoreOptions) -> Result<SnapshotInfo> {
        options.check()?;
        let source = std::mem::take(&mut self.source);
        let (database, scratch) = self.finish(revision)?;
        let (mut info, _) = prepare(&database, Origin::Records)?;
        info.size_bytes = database_files(&database)?.iter().map(|file| file.size).sum();
        restore::install(&database, &info, &source, &scratch, options)?;
        Ok(info)
    }

    /// Completes and closes the database. Returns its directory.
    fn finish(mut self, revision: u64) -> Result<(PathBuf, Scratch)> {
        self.write_batch()?;
        let mut state = index(&self.engine)?;
        state.revision = state.revision.max(revision);
        state.compact_revision = state.revision;
        self.batch.put(key::STATE, &state.encode());
        self.write_batch()?;
        self.engine.flush()?;
        Ok((self.engine.directory().to_path_buf(), self.scratch))
    }
}

/// Writes the expiry rows of the keys, and returns their counters. This waits for the end, since a key may be replaced.
fn index(engine: &dyn Engine) -> Result<MvccState> {
    let mut state = MvccState { time_ms: TIME_MS, ..MvccState::load(engine)? };
    let mut objects = ObjectCursor::new(engine, &Bounds::everything())?;
    while let Some((user_key, meta, value)) = objects.current()? {
        state.revision = state.revision.max(meta.mod_revision);
        state.live_keys += 1;
        state.live_bytes += (user_key.len() + value.len()) as u64;
        if meta.expires_ms != 0 {
            let mut batch = Batch::default();
            batch.put(&key::expiry(meta.expires_ms, user_key), b"");
            engine.write(batch)?;
        }
        objects.advance()?;
    }
    Ok(state)
}
