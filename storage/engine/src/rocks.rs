//! The state machine's RocksDB: one column family, no WAL, so that what survives a crash is a prefix of the batches.

mod purge;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{DB, DBRawIteratorWithThreadMode, ReadOptions, SnapshotWithThreadMode, WriteOptions};

use crate::options::{self, db_error};
use crate::sizes::Sizes;
use crate::space::FULL_DISK_RETRY;
use crate::{Batch, Cursor, Engine, Error, FsUsage, Read, Result, concurrent_reads, verify};

/// For how long an ENOSPC counts, unless it is repeated.
const OUT_OF_SPACE_HOLD: Duration = Duration::from_secs(2);
/// What a checkpoint needs besides the flushed memtables and the MANIFEST: room for writes that arrive meanwhile.
const CHECKPOINT_MARGIN_BYTES: u64 = 1 << 20;
/// The files and directories that a flush and a checkpoint create.
const CHECKPOINT_INODES: u64 = 16;

/// A directory with one RocksDB database.
pub struct RocksEngine {
    db: DB,
    // Declared after `db`, which must be closed before its files are deleted.
    files: DbFiles,
    unsynced: WriteOptions,
    /// Write options that fail instead of blocking on a RocksDB write stall.
    no_slowdown: WriteOptions,
    sizes: Mutex<Sizes>,
    /// When RocksDB last reported ENOSPC.
    out_of_space_at: Mutex<Option<Instant>>,
}

struct DbFiles {
    directory: PathBuf,
    retired: AtomicBool,
}

impl Drop for DbFiles {
    fn drop(&mut self) {
        if *self.retired.get_mut()
            && let Err(error) = std::fs::remove_dir_all(&self.directory)
        {
            // The next start removes it.
            tracing::warn!("cannot remove the old state {}: {error}", self.directory.display());
        }
    }
}

impl RocksEngine {
    /// Opens the database, creating it if the directory does not exist.
    pub fn open(directory: &Path) -> Result<Self> {
        verify::verify_if_suspect(directory)?;
        let options = options::state_machine_options(options::block_cache());
        let db = DB::open(&options, directory).map_err(db_error("open state machine"))?;
        Ok(Self::with_database(db, directory))
    }

    /// Opens a checkpoint without changing it.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if its manifest is incomplete.
    pub fn read_checkpoint(directory: &Path) -> Result<impl Read + use<>> {
        let options = options::state_machine_options(options::block_cache());
        let db = DB::open_for_read_only(&options, directory, false).map_err(db_error("open checkpoint"))?;
        // The table files are those that the running database uses, but the manifest is a copy of the one on disk.
        match verify::unlisted_table(&db)? {
            Some(name) => Err(Error::Corrupt(format!("the MANIFEST does not list the table file {name}"))),
            None => Ok(Self::with_database(db, directory)),
        }
    }

    fn with_database(db: DB, directory: &Path) -> Self {
        let mut no_slowdown = unsynced();
        no_slowdown.set_no_slowdown(true);
        let files = DbFiles {
            directory: directory.to_path_buf(),
            retired: AtomicBool::new(false),
        };

        Self {
            db,
            files,
            unsynced: unsynced(),
            no_slowdown,
            sizes: Mutex::new(Sizes::SMALL),
            out_of_space_at: Mutex::default(),
        }
    }

    pub fn directory(&self) -> &Path {
        &self.files.directory
    }

    fn property(&self, name: &str) -> u64 {
        self.db.property_int_value(name).ok().flatten().unwrap_or(0)
    }

    fn file_bytes(&self) -> u64 {
        self.property("rocksdb.total-sst-files-size")
    }

    fn memtable_bytes(&self) -> u64 {
        self.property("rocksdb.cur-size-all-mem-tables")
    }

    /// Returns 0 if RocksDB replaces the file at this moment. The new one is small.
    fn manifest_bytes(&self) -> u64 {
        let name = std::fs::read_to_string(self.directory().join("CURRENT"));
        let metadata = name.and_then(|name| self.directory().join(name.trim_end()).metadata());
        metadata.map_or(0, |metadata| metadata.len())
    }

    /// The sizes apply to new memtables and files.
    fn set_sizes(&self, sizes: Sizes) -> Result<()> {
        options::resize_buffers(sizes);
        let options = sizes.mutable_options();
        let options = options.each_ref().map(|(name, value)| (*name, value.as_str()));
        self.db.set_options(&options).map_err(db_error("resize state machine"))
    }

    /// Fails unless a checkpoint fits on the disk. A flush that fails would block the deletes that free space, which
    /// otherwise still fit in the memtable.
    fn check_checkpoint_space(&self) -> io::Result<()> {
        let space = FsUsage::measure(self.directory())?;
        let fits = space.free >= self.memtable_bytes() + self.manifest_bytes() + CHECKPOINT_MARGIN_BYTES
            && space.free_inodes.is_none_or(|free| free >= CHECKPOINT_INODES);
        if fits {
            Ok(())
        } else {
            Err(io::Error::new(io::ErrorKind::StorageFull, "the disk is full"))
        }
    }

    /// Returns whether an error is ENOSPC, and records that for [`Engine::is_out_of_space`].
    fn note_if_full(&self, error: &rocksdb::Error) -> bool {
        let is_full = is_full(error);
        if is_full {
            *self.out_of_space_at.lock() = Some(Instant::now());
        }
        is_full
    }

    /// Like [`db_error`], for an operation that creates files.
    fn write_error(&self, operation: &'static str, error: rocksdb::Error) -> Error {
        self.note_if_full(&error);
        db_error(operation)(error)
    }

    /// A request for a compaction has no result, but one that fails makes the next write fail with its error.
    fn check_compactions(&self) -> Result<()> {
        let probe = self.db.write_opt(Batch::default().to_rocks(), &self.unsynced);
        probe.map_err(|error| self.write_error("compact state machine", error))
    }

    fn write_blocking(&self, batch: &Batch) -> Result<()> {
        match self.db.write_opt(batch.to_rocks(), &self.unsynced) {
            Err(error) if self.note_if_full(&error) => self.retry_until_space(batch),
            written => written.map_err(db_error("write state machine")),
        }
    }

    /// Retries until there is disk space. After a failed flush RocksDB rejects whole batches, and it recovers by
    /// itself.
    fn retry_until_space(&self, batch: &Batch) -> Result<()> {
        tracing::error!("the disk of {} is full: the state machine is waiting for space", self.directory().display());
        loop {
            std::thread::sleep(FULL_DISK_RETRY);
            match self.db.write_opt(batch.to_rocks(), &self.unsynced) {
                Err(error) if self.note_if_full(&error) => {}
                written => {
                    if written.is_ok() {
                        tracing::info!("disk space is available: state machine writes resumed");
                    }
                    return written.map_err(db_error("write state machine"));
                }
            }
        }
    }
}

fn unsynced() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options
}

/// Detects ENOSPC, which RocksDB reports only in the error text.
fn is_full(error: &rocksdb::Error) -> bool {
    error.kind() == rocksdb::ErrorKind::IOError && error.as_ref().contains("No space left on device")
}

struct RocksView<'a>(SnapshotWithThreadMode<'a, DB>);

struct RocksCursor<'a>(DBRawIteratorWithThreadMode<'a, DB>);

fn bounded(start: &[u8], end: &[u8]) -> ReadOptions {
    let mut read = ReadOptions::default();
    read.set_iterate_lower_bound(start);
    read.set_iterate_upper_bound(end);
    read
}

impl Cursor for RocksCursor<'_> {
    fn current(&mut self) -> Result<Option<(&[u8], &[u8])>> {
        if !self.0.valid() {
            self.0.status().map_err(db_error("iterate"))?;
        }
        Ok(self.0.item())
    }

    fn advance(&mut self) -> Result<()> {
        if self.0.valid() {
            self.0.next();
        }
        Ok(())
    }
}

impl Read for RocksView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.0.get(key).map_err(db_error("read"))
    }

    fn cursor<'a>(&'a self, start: &[u8], end: &[u8]) -> Result<Box<dyn Cursor + 'a>> {
        let mut iterator = self.0.raw_iterator_opt(bounded(start, end));
        iterator.seek(start);
        Ok(Box::new(RocksCursor(iterator)))
    }
}

impl Read for RocksEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.db.get(key).map_err(db_error("read"))
    }

    fn cursor<'a>(&'a self, start: &[u8], end: &[u8]) -> Result<Box<dyn Cursor + 'a>> {
        let mut iterator = self.db.raw_iterator_opt(bounded(start, end));
        iterator.seek(start);
        Ok(Box::new(RocksCursor(iterator)))
    }
}

impl Engine for RocksEngine {
    fn write(&self, batch: Batch) -> Result<()> {
        match self.db.write_opt(batch.to_rocks(), &self.no_slowdown) {
            Err(error) if is_full(&error) || error.kind() == rocksdb::ErrorKind::Incomplete => {
                kuorum_raft::may_block(|| self.write_blocking(&batch))
            }
            written => written.map_err(db_error("write state machine")),
        }
    }

    fn get_all(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>> {
        // The blocks of a small database are quick to read. The lock is held while the sizes change, which can be slow.
        let is_large = self.sizes.try_lock().is_some_and(|sizes| *sizes != Sizes::SMALL);
        concurrent_reads::get_all(self, keys, if is_large { kuorum_platform::cores::count() } else { 1 })
    }

    fn view(&self) -> Box<dyn Read + '_> {
        Box::new(RocksView(self.db.snapshot()))
    }

    fn flush(&self) -> Result<()> {
        self.db.flush().map_err(|error| self.write_error("flush state machine", error))
    }

    fn checkpoint(&self, directory: &Path) -> Result<()> {
        self.check_checkpoint_space()
            .map_err(Error::io("checkpoint", self.directory()))?;
        let checkpoint = Checkpoint::new(&self.db).map_err(db_error("checkpoint"))?;

        // Without a WAL a checkpoint has only what is in files: flush first, whatever the log size.
        self.flush()?;
        checkpoint
            .create_checkpoint(directory)
            .map_err(|error| self.write_error("checkpoint", error))
    }

    fn tune(&self, data_bytes: u64, free_bytes: Option<u64>) {
        let measure = || FsUsage::measure(self.directory()).map_or(0, |space| space.free);
        let free = free_bytes.unwrap_or_else(measure);

        let mut current = self.sizes.lock();
        let sizes = current.adjusted(data_bytes, self.file_bytes(), free);
        if std::mem::replace(&mut *current, sizes) == sizes {
            return;
        }

        match self.set_sizes(sizes) {
            Ok(()) => tracing::info!(data_bytes, memtable_bytes = sizes.memtable, "database buffers resized"),
            // On a full disk, RocksDB uses the options but cannot write their file, which nothing reads.
            Err(error) => tracing::warn!("{error}"),
        }
    }

    fn shrink(&self) -> Result<()> {
        self.db.compact_range(None::<&[u8]>, None::<&[u8]>);
        self.check_compactions()
    }

    fn is_out_of_space(&self) -> bool {
        self.out_of_space_at.lock().is_some_and(|at| at.elapsed() < OUT_OF_SPACE_HOLD)
    }

    fn mark_suspect(&self) {
        verify::mark_suspect(self.directory());
    }

    fn retire(&self) {
        self.files.retired.store(true, Ordering::Relaxed);
    }

    fn size_bytes(&self) -> u64 {
        self.file_bytes() + self.memtable_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manifest_stays_small_while_the_data_is_constant() {
        let root = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(&root.path().join("database")).unwrap();

        // The MANIFEST has the first and last key of each new file, so these rounds append at least 1.25 MiB.
        let key = vec![b'k'; 16 << 10];
        for round in 0..40 {
            let mut batch = Batch::default();
            batch.put(&key, &[round]);
            engine.write(batch).unwrap();
            engine.shrink().unwrap();
        }

        let bytes = engine.manifest_bytes();
        assert!((1..1 << 20).contains(&bytes), "{bytes}");

        let copy = root.path().join("copy");
        engine.checkpoint(&copy).unwrap();
        assert_eq!(RocksEngine::read_checkpoint(&copy).unwrap().get(&key).unwrap(), Some(vec![39]));
    }

    #[test]
    fn shrinking_fails_on_a_damaged_table() {
        use std::os::unix::fs::FileExt;

        let root = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(&root.path().join("database")).unwrap();
        // The two files overlap, so that the compaction has to read them.
        for value in [b"first", b"other"] {
            let mut batch = Batch::default();
            batch.put(b"a", value);
            batch.put(b"z", value);
            engine.write(batch).unwrap();
            engine.flush().unwrap();
        }

        let table = engine
            .directory()
            .join(engine.db.live_files().unwrap()[0].name.trim_start_matches('/'));
        std::fs::File::options()
            .write(true)
            .open(table)
            .unwrap()
            .write_all_at(b"damage", 4)
            .unwrap();

        let error = engine.shrink().unwrap_err().to_string();
        assert!(error.contains("checksum"), "{error}");
    }

    #[test]
    fn a_resized_database_flushes_less_often_and_its_checkpoint_opens_with_the_small_sizes() {
        let root = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(&root.path().join("database")).unwrap();
        let value = |number: u16| number.to_be_bytes().repeat(5000);
        let files_after = |numbers: std::ops::Range<u16>| {
            for number in numbers {
                let mut batch = Batch::default();
                batch.put(&number.to_be_bytes(), &value(number));
                engine.write(batch).unwrap();
                // A flush that starts late merges two memtables into one file.
                engine.db.wait_for_compact(&Default::default()).unwrap();
            }

            engine.flush().unwrap();
            engine.db.live_files().unwrap().len()
        };
        assert_eq!(files_after(0..1000), 4);

        engine.set_sizes(Sizes::SMALL.adjusted(1 << 30, 0, u64::MAX)).unwrap();
        assert_eq!(files_after(1000..2000), 6, "the active memtable keeps its size");
        assert_eq!(files_after(2000..3000), 7);

        let copy = root.path().join("copy");
        engine.checkpoint(&copy).unwrap();
        verify::verify(&copy).unwrap();
        let copy = RocksEngine::open(&copy).unwrap();
        assert!((0..3000u16).all(|number| copy.get(&number.to_be_bytes()).unwrap() == Some(value(number))));
    }
}
