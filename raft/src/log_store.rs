//! Adapts a [`LogDisk`] to openraft. Log state and recent entries are kept in memory, and writes go through the IO
//! thread.

pub(crate) mod io_thread;
mod state;
pub(crate) mod tail;

use std::{
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use futures_util::{Stream, stream};
use openraft::storage::{LogState, RaftLogReader, RaftLogStorage};
use parking_lot::RwLock;

use self::{
    io_thread::{LogIo, LogIoThread},
    state::CachedLogState,
    tail::{Tail, entry_size},
};
use crate::{
    damage::Damage,
    fatal::FatalReason,
    observed::Observed,
    ports::{LogDisk, LogEntry, LogOp, LogRead},
    types::{Entry, IoFlushed, LogId, TypeConfig, Vote},
};

/// Maximum payload bytes of a replication read, which bounds the size of an append message.
const READ_BYTES_MAX: usize = 2 << 20;
/// Maximum payload bytes of a replication read that does not continue the previous one. A new leader finds the end of
/// each follower's log by binary search before it can commit, and each probe carries entries that the follower has.
const PROBE_BYTES_MAX: usize = 64 << 10;

/// The write side of the log, owned by the Raft core. Readers use [`LogReader`].
pub struct LogStore {
    io: LogIo,
    reader: LogReader,
    observed: Arc<Observed>,
}

impl Drop for LogStore {
    fn drop(&mut self) {
        self.observed.saved_vote.close();
    }
}

/// Reads the log while it is written. Cheap to clone.
#[derive(Clone)]
pub struct LogReader {
    shared: Arc<SharedLog>,
    disk: Arc<dyn LogRead>,
    /// The index after this reader's last replication read.
    replicated_below: Option<u64>,
}

struct SharedLog {
    state: RwLock<CachedLogState>,
    /// Payload bytes appended since start, for the snapshot policy.
    appended_bytes: AtomicU64,
    damage: Damage,
}

impl LogStore {
    /// Loads the persisted log state and starts the IO thread.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub(crate) async fn open(
        mut disk: Box<dyn LogDisk>,
        tail_bytes: usize,
        observed: Arc<Observed>,
        fatal: FatalReason,
    ) -> io::Result<(Self, LogIoThread)> {
        let load = move || disk.load().map(|loaded| (disk, loaded));
        let (disk, loaded) = crate::threads::spawn_blocking(load).await.map_err(io::Error::other)??;
        let reader = LogReader {
            shared: Arc::new(SharedLog {
                state: RwLock::new(CachedLogState {
                    vote: loaded.vote.map(Into::into),
                    committed: loaded.committed.map(Into::into),
                    purged: loaded.purged.map(Into::into),
                    last: loaded.last.or(loaded.purged).map(Into::into),
                    tail: Tail::new(tail_bytes),
                }),
                appended_bytes: AtomicU64::new(0),
                damage: observed.damage.clone(),
            }),
            disk: disk.reader(),
            replicated_below: None,
        };

        let (io, thread) = LogIo::spawn(disk, fatal)?;
        observed.saved_vote.set(loaded.vote.unwrap_or_default().into());
        observed.commit_guard.record_commit(loaded.committed.map(Into::into));
        observed.commit_guard.set_log(&reader.disk);
        observed.commit_guard.set_log_end(reader.end());
        Ok((Self { io, reader, observed }, thread))
    }

    /// A reader for parts outside of the consensus core.
    pub(crate) fn reader(&self) -> LogReader {
        self.reader.clone()
    }

    fn state(&self) -> &RwLock<CachedLogState> {
        &self.reader.shared.state
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let state = self.state().read();
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.state().read().check_vote(vote)?;

        let _pending = self.observed.log_writes.begin();
        self.io.write(LogOp::SaveVote((*vote).into())).await?;
        self.state().write().vote = Some(*vote);
        self.observed.saved_vote.set(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.state().read().check_commit(committed)?;

        self.state().write().committed = committed;
        if let Some(id) = &committed {
            self.observed.record_commit(id.index);
        }
        self.observed.commit_guard.record_commit(committed);
        self.io.save_committed(committed.map(Into::into));
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.state().read().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IoFlushed) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let Some(last) = entries.last().map(|entry| entry.log_id.index) else {
            callback.io_completed(Ok(()));
            return Ok(());
        };

        let bytes: usize = entries.iter().map(entry_size).sum();
        {
            // `appended_bytes` changes under the lock, because `limited_get_log_entries` tells from it that entries may
            // have been replaced during its read.
            let mut state = self.state().write();
            state.append(&entries)?;
            self.reader.shared.appended_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
        self.observed.commit_guard.set_log_end(last + 1);

        let first = entries[0].log_id.index;
        self.observed.apply_backlog.record_append(first..=last, bytes as u64);

        let shared = self.reader.shared.clone();
        let pending = self.observed.log_writes.begin();
        let done = move |result: io::Result<()>| {
            drop(pending);
            if result.is_ok() {
                shared.state.write().tail.mark_durable_below(last + 1);
            }
            callback.io_completed(result);
        };
        let op = LogOp::Append(entries.into_iter().map(LogEntry::from).collect());
        self.io.submit(op, Some(Box::new(done))).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        {
            let mut state = self.state().write();
            if last.map(|id| id.index) >= state.last.map(|id| id.index) {
                return Ok(());
            }
            state.check_truncation(last)?;

            state.tail.truncate_after(last.map(|id| id.index));
            state.last = last.or(state.purged);
        }

        let _pending = self.observed.log_writes.begin();
        self.io.write(LogOp::TruncateAfter(last.map(Into::into))).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        // Only committed entries are purged. After it has installed a snapshot, openraft purges without calling
        // `save_committed`, so the guard would otherwise not learn of that commit.
        self.observed.commit_guard.record_commit(Some(upto));
        {
            let mut state = self.state().write();
            state.tail.purge(upto.index);
            state.purged = state.purged.max(Some(upto));
            if state.last.is_none_or(|last| last.index < upto.index) {
                state.last = Some(upto);
            }
        }
        self.io.submit(LogOp::Purge(upto.into()), None).await
    }
}

impl LogReader {
    /// One more than the index of the last entry.
    fn end(&self) -> u64 {
        self.shared.state.read().last.map_or(0, |id| id.index + 1)
    }

    fn contains(&self, index: u64) -> bool {
        let state = self.shared.state.read();
        state.purged.map(|id| id.index) < Some(index) && Some(index) <= state.last.map(|id| id.index)
    }

    /// Payload bytes appended since start.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.shared.appended_bytes.load(Ordering::Relaxed)
    }

    /// Reads every entry from `start` up to `end` or the end of the log.
    fn read_complete(&self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let end = end.min(self.end());
        let mut entries = Vec::new();
        let mut next = start;

        // One read returns entries of the disk or of the tail, but not of both.
        while next < end {
            let part = self.read(next, end, usize::MAX)?;
            if part.first().is_none_or(|entry| entry.log_id.index != next) {
                return Err(missing(next));
            }
            next += part.len() as u64;
            entries.extend(part);
        }
        Ok(entries)
    }

    /// Reads contiguous entries in `start..end`, skipping purged ones. Returns at least one entry if any exists, and
    /// stops once `bytes_max` is exceeded.
    fn read(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let (start, end, tail_start) = {
            let state = self.shared.state.read();
            let start = start.max(state.purged.map_or(0, |id| id.index + 1));
            let end = end.min(state.last.map_or(0, |id| id.index + 1));
            if start >= end {
                return Ok(Vec::new());
            }
            if let Some(entries) = state.tail.read(start, end, bytes_max) {
                return Ok(entries);
            }
            (start, end, state.tail.first_index().unwrap_or(end))
        };

        // The read ends where the tail begins, because the entries of the tail may not be on the disk yet.
        let entries = crate::threads::blocking(|| self.disk.read(start, end.min(tail_start), bytes_max))
            .inspect_err(|error| self.shared.damage.observe(error))?;
        let Some(first) = entries.first().map(|entry| entry.id.index) else {
            // A purge has removed the entries before the tail meanwhile.
            let state = self.shared.state.read();
            return Ok(state.tail.read(tail_start, end, bytes_max).unwrap_or_default());
        };

        let contiguous = entries
            .into_iter()
            .zip(first..)
            .take_while(|(entry, index)| entry.id.index == *index);
        contiguous
            .map(|(entry, _)| entry.try_into().map_err(io::Error::other))
            .collect()
    }
}

impl RaftLogReader<TypeConfig> for LogReader {
    /// Reads a batch for the apply worker, which collects the whole stream, so reading it lazily would save no memory.
    /// Unlike openraft's default, this fails if an entry is missing. The worker would skip it.
    async fn entries_stream<B>(&mut self, range: B) -> impl Stream<Item = io::Result<Entry>> + Send
    where
        B: RangeBounds<u64> + Clone + Debug + Send,
    {
        let (start, end) = bounds(range);
        let entries: Vec<io::Result<Entry>> = match self.read_complete(start, end) {
            Ok(entries) => entries.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        };
        stream::iter(entries)
    }

    async fn try_get_log_entries<B>(&mut self, range: B) -> io::Result<Vec<Entry>>
    where
        B: RangeBounds<u64> + Clone + Debug + Send,
    {
        let (start, end) = bounds(range);
        let mut entries = self.read(start, end, usize::MAX)?;
        while let Some(next) = entries.last().map(|e| e.log_id.index + 1).filter(|next| *next < end) {
            let more = self.read(next, end, usize::MAX)?;
            if more.is_empty() {
                break;
            }
            entries.extend(more);
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.shared.state.read().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let appended_bytes = self.appended_bytes();
        let bytes_max = if self.replicated_below == Some(start) {
            READ_BYTES_MAX
        } else {
            PROBE_BYTES_MAX
        };
        let entries = self.read(start, end, bytes_max)?;
        self.replicated_below = Some(start + entries.len() as u64);
        if start >= end || entries.first().is_some_and(|entry| entry.log_id.index == start) {
            return Ok(entries);
        }

        // openraft postpones a purge until its closing replication tasks stop reading, but not a truncation. The
        // task of a deposed leader may thus ask for entries that are gone. The trait forbids an empty result, but an
        // error would stop the member, whereas openraft discards whatever such a task has read.
        let may_be_removed = !self.contains(start) || self.appended_bytes() != appended_bytes;
        if may_be_removed { Ok(Vec::new()) } else { Err(missing(start)) }
    }
}

fn missing(index: u64) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("log entry {index} is missing"))
}

fn bounds(range: impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };

    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

#[cfg(test)]
mod tests;
