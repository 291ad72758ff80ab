//! The on-disk raft log: records in fixed-size segment files, with one write and one fsync per batch.
//!
//! Segments are zero-filled at creation and recycled once their entries are purged. An fsync therefore writes no file
//! system metadata, which halves its latency and saves far more next to other writers
//! (`docs/decisions/consensus.md`). While writes are large, new segments are only allocated.
//!
//! Writes are atomic across a crash. A log that silently lost its tail must not be used, because the member would vote
//! as if it had never seen entries that it acknowledged. Every record has a checksum, entries must be contiguous, and
//! each segment starts with the final state of the previous one. An invalid write is treated as a torn tail only if
//! neither a later record nor the *watermark* shows that its fsync returned. The watermark is a small file with the
//! number of the last synced write. It is not synced itself, so after power loss it may be older than the log, but
//! never newer.
//!
//! After a failed fsync the kernel marks the pages clean: they can be read and later fsyncs succeed, but the data is
//! not on disk. The member therefore stops writing. At the next start it rewrites all data after the last confirmed
//! fsync before relying on it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use index::{EntryLocation, LogIndex};
use kuorum_raft::ports::{LogDisk, LogDiskState, LogOp, LogRead};
use name::SegmentName;
use parking_lot::RwLock;
use reader::RaftLogReader;
use record::WriteStamp;
use segment::{LogFile, allocate, zero_fill};
use watermark::Watermark;

use crate::data_dir::FormatFile;
use crate::space::FULL_DISK_RETRY;
use crate::{Error, Result};

pub(crate) mod codec;
mod index;
mod name;
mod reader;
mod record;
mod recovery;
mod segment;
mod watermark;

/// Size of a segment. Larger segments slow down a member's first start, and smaller ones rotate more often. A batch
/// that does not fit gets a larger segment of its own.
const FILE_BYTES: usize = 4 << 20;
/// Maximum segments kept for reuse. A snapshot frees as many as were written since the previous one.
const SPARE_FILES_MAX: usize = 16;
/// After a segment that took at most this many writes, zero-filling the next would cost more than it saves in fsyncs.
const FEW_WRITES: u64 = 64;
/// Capacity that the write buffer shrinks back to after a large batch.
const BUFFER_BYTES: usize = 256 << 10;
const IN_USE: &str = "log";
const SPARE: &str = "spare";
/// Name of the preallocated segment; see [`prepare_spare`].
const PREPARED: &str = "prepared.spare";

/// Log settings that tests override.
#[derive(Debug, Clone, Copy)]
pub struct LogTuning {
    /// Whether a sync really reaches the disk. Only tests of throughput without a disk turn it off.
    pub fsync: bool,
    /// Size of a segment.
    pub file_bytes: usize,
}

impl Default for LogTuning {
    fn default() -> Self {
        Self { fsync: true, file_bytes: FILE_BYTES }
    }
}

/// The log of one member.
pub struct RaftLog {
    directory: PathBuf,
    tuning: LogTuning,
    contents: Arc<RwLock<LogIndex>>,
    /// The offset of the next record in the last segment.
    end: u64,
    /// The number of the last write.
    written: u64,
    /// The number of the last write that is durable. Invariant: `durable <= written`.
    durable: u64,
    /// The number of the last write before the last segment, if this process has created it.
    segment_start: Option<u64>,
    spares: Vec<PathBuf>,
    watermark: Watermark,
    buffer: Vec<u8>,
    /// Set while a write waits for space.
    blocked: Arc<AtomicBool>,
    format: Option<FormatFile>,
}

impl RaftLog {
    /// Opens the log in the existing `directory`. Its contents are read and verified later, by `load`.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn open(directory: &Path, tuning: LogTuning) -> Result<Self> {
        let mut contents = LogIndex::default();
        let mut spares = Vec::new();
        for file in fs::read_dir(directory).map_err(Error::io("list", directory))? {
            let path = file.map_err(Error::io("list", directory))?.path();
            let name = path.file_stem().and_then(|stem| SegmentName::parse(stem.to_str()?));
            match (name, path.extension().and_then(|e| e.to_str())) {
                (Some(name), Some(IN_USE)) => {
                    drop(contents.files.insert(name.number, Arc::new(LogFile::new(path, name)?)))
                }
                (Some(_), Some(SPARE)) => spares.push(path),
                _ => {}
            }
        }

        Ok(Self {
            directory: directory.to_path_buf(),
            tuning,
            contents: Arc::new(RwLock::new(contents)),
            end: 0,
            written: 0,
            durable: 0,
            segment_start: None,
            spares,
            watermark: Watermark::open(&directory.join("WATERMARK"))?,
            buffer: Vec::new(),
            blocked: Arc::default(),
            format: None,
        })
    }

    /// Makes new segments use what the data directory's format allows.
    #[must_use]
    pub fn with_format(self, format: FormatFile) -> Self {
        Self { format: Some(format), ..self }
    }

    /// Returns the segment for the next `bytes` of records: the last one if they fit, or else a new one.
    fn file_for(&mut self, bytes: usize) -> Result<Arc<LogFile>> {
        let last = self.contents.read().files.values().next_back().cloned();
        if let Some(file) = &last
            && self.end + bytes as u64 <= file.size
        {
            return Ok(file.clone());
        }

        // Sync the previous segment first, so that a crash cannot leave a gap before later synced writes.
        if let Some(file) = &last
            && self.durable < self.written
        {
            self.sync_file(file)?;
        }

        let mut begin = Vec::new();
        record::put_begin(&self.contents.read().state, &mut begin);
        let number = last.inspect(|file| file.close()).map_or(1, |file| file.number + 1);
        let file = Arc::new(self.create_file_when_space(number, (begin.len() + bytes).max(self.tuning.file_bytes))?);
        record::finalize(&mut begin, self.stamp(&file), false);
        file.write(&begin, 0)?;
        self.end = begin.len() as u64;
        self.segment_start = Some(self.written);
        self.contents.write().files.insert(number, file.clone());
        Ok(file)
    }

    /// Like [`Self::create_file`], but waits while the disk is full. Retrying is safe, because no record has been
    /// written yet.
    fn create_file_when_space(&mut self, number: u32, size: usize) -> Result<LogFile> {
        loop {
            match self.create_file(number, size) {
                Err(Error::Io { source, path, .. }) if source.kind() == io::ErrorKind::StorageFull => {
                    if !self.blocked.swap(true, Ordering::Relaxed) {
                        tracing::error!("the disk of {} is full: the raft log is waiting for space", path.display());
                    }
                    std::thread::sleep(FULL_DISK_RETRY);
                }
                created => {
                    if self.blocked.swap(false, Ordering::Relaxed) && created.is_ok() {
                        tracing::info!("disk space is available: raft log writes resumed");
                    }
                    return created;
                }
            }
        }
    }

    /// Creates a segment whose space is allocated and whose name is durable.
    fn create_file(&mut self, number: u32, size: usize) -> Result<LogFile> {
        let name = SegmentName::new(number, self.format.as_ref())?;
        let path = self.directory.join(format!("{name}.{IN_USE}"));
        let standard_size = size == self.tuning.file_bytes;
        let prepared =
            || standard_size && size == FILE_BYTES && fs::rename(self.directory.join(PREPARED), &path).is_ok();
        let has_large_writes = self.segment_start.is_some_and(|start| self.written - start <= FEW_WRITES);

        match self.spares.pop_if(|_| standard_size) {
            Some(spare) => fs::rename(&spare, &path).map_err(Error::io("rename", &spare))?,
            None if has_large_writes && allocate(&path, size, self.tuning.fsync).is_ok() => {}
            None if prepared() => {}
            None => {
                let created = zero_fill(&path, size, self.tuning.fsync);
                // Remove the partial file, which would hold scarce disk space.
                created
                    .inspect_err(|_| drop(fs::remove_file(&path)))
                    .map_err(Error::io("create", &path))?;
            }
        }

        if self.tuning.fsync {
            let directory = File::open(&self.directory).and_then(|directory| directory.sync_all());
            directory.map_err(Error::io("sync", &self.directory))?;
        }
        let file = LogFile::new(path, name)?;
        file.open_for_writing()?;
        Ok(file)
    }

    fn sync_file(&mut self, file: &LogFile) -> Result<()> {
        if self.tuning.fsync {
            file.sync()?;
        }
        self.durable = self.written;
        self.watermark.write(self.durable)
    }

    /// Returns the header fields for the records of the next write.
    fn stamp(&self, file: &LogFile) -> WriteStamp {
        WriteStamp {
            file: file.tag,
            write: self.written + 1,
            durable: self.durable,
        }
    }

    /// Recycles or deletes fully purged segments. Call only once the purge is durable, or recovery would find entries
    /// missing.
    fn free_files(&mut self) -> Result<()> {
        loop {
            let freed = {
                let mut contents = self.contents.write();
                // A segment that a reader holds stays until a later call, because the reader has yet to open it.
                let unused = contents
                    .files
                    .first_key_value()
                    .filter(|(_, file)| Arc::strong_count(file) == 1);
                let oldest = unused.map(|(number, _)| *number);
                let needed = contents.entries.front().map(|location| location.file);
                let last = contents.files.last_key_value().map(|(number, _)| *number);
                match oldest {
                    Some(oldest) if Some(oldest) < needed.or(last) => contents.files.remove(&oldest),
                    _ => return Ok(()),
                }
            };
            let Some(file) = freed else { return Ok(()) };

            if file.size == self.tuning.file_bytes as u64 && self.spares.len() < SPARE_FILES_MAX {
                let spare = file.path.with_extension(SPARE);
                fs::rename(&file.path, &spare).map_err(Error::io("rename", &file.path))?;
                self.spares.push(spare);
            } else {
                fs::remove_file(&file.path).map_err(Error::io("remove", &file.path))?;
            }
        }
    }

    fn write_ops(&mut self, ops: &[LogOp], sync: bool) -> Result<()> {
        self.contents.read().check_ops(ops)?;

        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.clear();
        let mut lengths = Vec::with_capacity(ops.len());
        for op in ops {
            let start = buffer.len();
            record::put_op(op, &mut buffer);
            lengths.push(buffer.len() - start);
        }

        if buffer.is_empty() {
            return Ok(());
        }

        let file = self.file_for(buffer.len())?;
        record::finalize(&mut buffer, self.stamp(&file), true);
        file.write(&buffer, self.end)?;
        self.written += 1;
        if sync {
            self.sync_file(&file)?;
        }

        {
            let mut contents = self.contents.write();
            let mut records = &buffer[..];
            for (op, length) in ops.iter().zip(lengths) {
                contents.apply_op(
                    op,
                    EntryLocation { file: file.number, offset: self.end as u32, length: 0 },
                    records,
                )?;
                self.end += length as u64;
                records = &records[length..];
            }
        }

        buffer.clear();
        buffer.shrink_to(BUFFER_BYTES);
        self.buffer = buffer;
        if sync { self.free_files() } else { Ok(()) }
    }
}

/// Preallocates the next segment if there is no spare. On a full disk the log can then still record the deletes and
/// compactions that free space, and no write waits for a segment to be created.
///
/// # Errors
/// If the directory cannot be written.
pub fn prepare_spare(directory: &Path) -> Result<()> {
    let mut files = fs::read_dir(directory).map_err(Error::io("list", directory))?.flatten();
    if files.any(|file| file.path().extension().is_some_and(|extension| extension == SPARE)) {
        return Ok(());
    }

    let path = directory.join(PREPARED);
    let temporary = directory.join("prepared.tmp");
    let created = zero_fill(&temporary, FILE_BYTES, true).and_then(|()| fs::rename(&temporary, &path));
    created
        .inspect_err(|_| drop(fs::remove_file(&temporary)))
        .map_err(Error::io("create", &path))
}

impl LogDisk for RaftLog {
    fn load(&mut self) -> io::Result<LogDiskState> {
        self.recover().map_err(io::Error::from)
    }

    fn write(&mut self, ops: &[LogOp], sync: bool) -> io::Result<()> {
        let started = Instant::now();
        self.write_ops(ops, sync)?;
        if sync {
            metrics::histogram!("etcd_disk_wal_fsync_duration_seconds").record(started.elapsed());
        }
        Ok(())
    }

    fn reader(&self) -> Arc<dyn LogRead> {
        Arc::new(RaftLogReader(self.contents.clone()))
    }

    fn blocked_flag(&self) -> Arc<AtomicBool> {
        self.blocked.clone()
    }
}

#[cfg(test)]
mod tests;
