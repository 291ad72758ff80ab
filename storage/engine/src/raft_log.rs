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

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use bytes::Bytes;
use kuorum_raft::invariant::check_contiguous;
use kuorum_raft::ports::{LogDisk, LogDiskState, LogEntry, LogId, LogOp, LogRead};
use name::SegmentName;
use parking_lot::RwLock;
use record::{RecordContent, WriteStamp};
use watermark::Watermark;

use crate::data_dir::FormatFile;
use crate::space::FULL_DISK_RETRY;
use crate::{Error, Result};

pub(crate) mod codec;
mod name;
mod record;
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

/// The in-memory index of the log.
///
/// Invariant: `entries` is contiguous and ends at `state.last`.
#[derive(Default)]
struct LogIndex {
    state: LogDiskState,
    entries: VecDeque<EntryLocation>,
    /// The segments, by number.
    files: BTreeMap<u32, Arc<LogFile>>,
}

/// The position of an entry's record.
#[derive(Debug, Clone, Copy)]
struct EntryLocation {
    file: u32,
    offset: u32,
    length: u32,
}

struct LogFile {
    number: u32,
    /// Distinguishes this segment's records from stale bytes in a recycled file.
    tag: u64,
    path: PathBuf,
    /// Open only for the last segment, because a log of large entries has more segments than a process may have files.
    file: RwLock<Option<File>>,
    size: u64,
}

/// What recovery has found in a segment.
struct SegmentEnd<'a> {
    file: &'a Arc<LogFile>,
    /// The offset after its last complete write.
    end: usize,
    /// Whether a partial write follows.
    is_torn: bool,
}

impl LogFile {
    fn new(path: PathBuf, name: SegmentName) -> Result<Self> {
        let size = fs::metadata(&path).map_err(Error::io("stat", &path))?.len();
        Ok(Self {
            number: name.number,
            tag: name.tag(),
            path,
            file: RwLock::default(),
            size,
        })
    }

    /// Holds the file open until [`Self::close`]. A failed write-back is reported only to descriptors that were open.
    fn open_for_writing(&self) -> Result<()> {
        let file = OpenOptions::new().read(true).write(true).open(&self.path);
        *self.file.write() = Some(file.map_err(Error::io("open", &self.path))?);
        Ok(())
    }

    fn close(&self) {
        *self.file.write() = None;
    }

    /// Calls `call` with the open file, or else opens it for reading.
    fn with_file(&self, operation: &'static str, call: impl FnOnce(&File) -> io::Result<()>) -> Result<()> {
        let result = match &*self.file.read() {
            Some(file) => call(file),
            None => File::open(&self.path).and_then(|file| call(&file)),
        };
        result.map_err(Error::io(operation, &self.path))
    }

    fn write(&self, bytes: &[u8], offset: u64) -> Result<()> {
        #[cfg(test)]
        tests::fake_disk::written(&self.path, bytes, offset);
        self.with_file("write", |file| file.write_all_at(bytes, offset))
    }

    /// Returns when what was written is on the disk.
    fn sync(&self) -> Result<()> {
        #[cfg(test)]
        tests::fake_disk::sync(&self.path).map_err(Error::io("sync", &self.path))?;
        self.with_file("sync", File::sync_data)
    }

    fn read(&self, offset: u64, length: usize) -> Result<Bytes> {
        let mut bytes = vec![0; length];
        self.with_file("read", |file| file.read_exact_at(&mut bytes, offset))?;
        Ok(bytes.into())
    }
}

impl LogIndex {
    fn first_index(&self) -> u64 {
        self.state.last.map_or(0, |last| last.index + 1) - self.entries.len() as u64
    }

    fn append(&mut self, id: LogId, location: EntryLocation) -> Result<()> {
        let expected = self.state.last.map_or(id.index, |last| last.index + 1);
        if id.index != expected {
            return Err(Error::Corrupt(format!("raft log entry {expected} is missing, entry {} follows", id.index)));
        }

        self.state.last = Some(id);
        self.entries.push_back(location);
        Ok(())
    }

    /// Checks that `ops` keep the log contiguous. Once a gap is on the disk, the log can never be opened again.
    fn check_ops(&self, ops: &[LogOp]) -> Result<()> {
        let mut last = self.state.last.map(|id| id.index);
        let mut purged = self.state.purged.map(|id| id.index);

        for op in ops {
            match op {
                LogOp::Append(entries) => {
                    for entry in entries {
                        check_contiguous(last, entry.id.index)?;
                        last = Some(entry.id.index);
                    }
                }
                LogOp::TruncateAfter(id) => last = id.map(|id| id.index).or(purged),
                LogOp::Purge(id) => {
                    purged = Some(id.index);
                    last = last.max(purged);
                }
                LogOp::SaveVote(_) | LogOp::SaveCommitted(_) => {}
            }
        }
        Ok(())
    }

    /// Applies an operation to the index. The records of its entries start at `location`.
    fn apply_op(&mut self, op: &LogOp, mut location: EntryLocation, records: &[u8]) -> Result<()> {
        match op {
            LogOp::Append(entries) => {
                let mut records = records;
                for entry in entries {
                    let length = record::length(records);
                    location.length = length as u32;
                    self.append(entry.id, location)?;
                    location.offset += location.length;
                    records = &records[length..];
                }
            }
            LogOp::TruncateAfter(id) => {
                let end = id.map_or(0, |id| id.index + 1);
                self.entries.truncate(end.saturating_sub(self.first_index()) as usize);
                self.state.last = id.or(self.state.purged);
            }
            LogOp::Purge(id) => {
                let purged = (id.index + 1).saturating_sub(self.first_index()).min(self.entries.len() as u64);
                self.entries.drain(..purged as usize);
                self.state.purged = Some(*id);
                if self.entries.is_empty() {
                    self.state.last = self.state.last.filter(|last| last.index > id.index).or(Some(*id));
                }
            }
            LogOp::SaveVote(vote) => self.state.vote = Some(*vote),
            LogOp::SaveCommitted(id) => self.state.committed = *id,
        }
        Ok(())
    }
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

    /// Replays and verifies all segments. A member starts only on an intact log.
    fn recover(&mut self) -> Result<LogDiskState> {
        let mut contents = LogIndex {
            files: std::mem::take(&mut self.contents.write().files),
            ..LogIndex::default()
        };
        let files: Vec<Arc<LogFile>> = contents.files.values().cloned().collect();

        let mut ends = Vec::new();
        let mut acknowledged = self.watermark.read()?;
        for file in &files {
            let bytes = file.read(0, file.size as usize)?;
            let end = replay(&mut contents, file, &bytes, &mut self.written)?;
            let later_durable = record::durable_before(&bytes[end..], file.tag);
            ends.push(SegmentEnd { file, end, is_torn: later_durable.is_some() });
            acknowledged = acknowledged.max(later_durable);
        }

        if let Some(acknowledged) = acknowledged.filter(|acknowledged| *acknowledged > self.written) {
            return Err(self.truncation_error(&contents.state, acknowledged));
        }

        self.durable = self.written;
        let begin = contents.state.purged.map_or(0, |id| id.index + 1);
        let first = contents.first_index();
        if begin < first {
            return Err(Error::Corrupt(format!("raft log entry {begin} is missing, the first one is {first}")));
        }

        if let Some(SegmentEnd { file, .. }) = ends.pop_if(|segment| segment.end == 0) {
            // The last segment was created but holds no durable write, so the log ends in the previous one.
            contents.files.remove(&file.number);
            fs::remove_file(&file.path).map_err(Error::io("remove", &file.path))?;
        }

        if let Some(SegmentEnd { file, end, is_torn }) = ends.pop() {
            file.open_for_writing()?;
            self.end = end as u64;
            if is_torn {
                file.write(&vec![0; file.size as usize - end], self.end)?;
            }

            // Data after the last confirmed fsync may exist only in the page cache, and is marked clean if the next
            // fsync failed. All of it is in this segment, so rewrite the segment.
            if acknowledged.is_none_or(|acknowledged| acknowledged < self.written) {
                file.write(&file.read(0, end)?, 0)?;
            }

            // Make the recovered state durable before relying on it.
            self.sync_file(file)?;
        }

        let state = contents.state.clone();
        *self.contents.write() = contents;
        Ok(state)
    }

    fn truncation_error(&self, recovered: &LogDiskState, acknowledged: u64) -> Error {
        let end = recovered
            .last
            .map_or("is empty".to_string(), |last| format!("ends at entry {}", last.index));
        Error::Corrupt(format!(
            "raft log {} {end}, but the later write {acknowledged} was acknowledged as durable: its tail was truncated \
             or damaged. Remove this member and add it again under a new id, or restore the directory",
            self.directory.display()
        ))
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
        if let Some(file) = last.as_ref().filter(|_| self.durable < self.written) {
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

/// Creates a zero-filled file, and syncs it if `fsync` is set.
fn zero_fill(path: &Path, size: usize, fsync: bool) -> io::Result<()> {
    let mut file = File::create(path)?;
    io::copy(&mut io::repeat(0).take(size as u64), &mut file)?;
    if fsync { file.sync_all() } else { Ok(()) }
}

/// Creates a file that reads as zeros without writing them, and syncs it if `fsync` is set.
fn allocate(path: &Path, size: usize, fsync: bool) -> io::Result<()> {
    let file = File::create(path)?;
    kuorum_platform::preallocate(&file, size as u64)?;
    if fsync { file.sync_all() } else { Ok(()) }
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

/// Replays the complete writes of a segment and stores the last write number in `written`. Returns their end offset.
fn replay(contents: &mut LogIndex, file: &LogFile, bytes: &Bytes, written: &mut u64) -> Result<usize> {
    let mut end = 0;
    let mut offset = 0;
    let mut write = Vec::new();

    while let Some(record) = record::read(&bytes.slice(offset..), file.tag) {
        write.push((offset, record.content));
        offset += record.length;
        let Some(number) = record.ends else { continue };

        for (offset, content) in write.drain(..) {
            match content {
                // The state differs if the previous segments are fully purged or some are missing. `recover` detects
                // the latter.
                RecordContent::Begin(state) if state != contents.state => {
                    contents.entries.clear();
                    contents.state = state;
                }
                RecordContent::Begin(_) => {}
                RecordContent::Op(op) => {
                    let location = EntryLocation { file: file.number, offset: offset as u32, length: 0 };
                    contents.apply_op(&op, location, &bytes[offset..])?;
                }
            }
        }

        end = offset;
        *written = number;
    }
    Ok(end)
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

struct RaftLogReader(Arc<RwLock<LogIndex>>);

impl RaftLogReader {
    /// Returns the locations of at least one entry, up to about `bytes_max`.
    fn locations(&self, start: u64, end: u64, bytes_max: usize) -> Vec<(Arc<LogFile>, EntryLocation)> {
        let contents = self.0.read();
        let first = contents.first_index();
        let start = start.max(first);
        let end = end.max(first);
        let in_range = contents
            .entries
            .iter()
            .skip((start - first) as usize)
            .take(end.saturating_sub(start) as usize);

        let mut bytes = 0;
        let within = in_range.take_while(|location| {
            let fits = bytes <= bytes_max;
            bytes += location.length as usize;
            fits
        });
        within
            .filter_map(|location| Some((contents.files.get(&location.file)?.clone(), *location)))
            .collect()
    }
}

impl LogRead for RaftLogReader {
    fn read(&self, start: u64, end: u64, max_bytes: usize) -> io::Result<Vec<LogEntry>> {
        let mut entries = Vec::new();
        for (file, location) in self.locations(start, end, max_bytes) {
            let bytes = file.read(location.offset.into(), location.length as usize)?;
            match record::read(&bytes, file.tag).map(|record| record.content) {
                Some(RecordContent::Op(LogOp::Append(read))) => entries.extend(read),
                _ => {
                    let position = format!("raft log {}, byte {}", file.path.display(), location.offset);
                    return Err(io::Error::from(Error::Corrupt(format!("{position}: entry checksum mismatch"))));
                }
            }
        }
        Ok(entries)
    }
}

#[cfg(test)]
mod tests;
