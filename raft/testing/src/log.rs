//! A log in memory that can simulate a hung disk, write failures and power loss.

use std::{
    fs::File,
    io::{self, Write},
    sync::{Arc, atomic::AtomicBool},
};

use futures_util::future::BoxFuture;
use kuorum_raft::ports::{LogDisk, LogDiskState, LogEntry, LogOp, LogRead};
use parking_lot::Mutex;
use tokio::sync::watch;

/// A log in memory. Clones are handles of the same log, so that a member can be started again on it.
#[derive(Debug, Clone, Default)]
pub struct MemoryLog(Arc<SharedLog>);

#[derive(Debug, Default)]
struct SharedLog {
    log: Mutex<Log>,
    /// Has a receiver for each hold on the writes.
    holds: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Log {
    current: Contents,
    synced: Contents,
    /// Operations written since the last sync.
    unsynced: Vec<LogOp>,
    syncs: u64,
    failing: bool,
    blocked: Arc<AtomicBool>,
    fsync: Option<File>,
}

#[derive(Debug, Clone, Default)]
struct Contents {
    state: LogDiskState,
    entries: Vec<LogEntry>,
}

impl MemoryLog {
    /// Makes every later write fail, or succeed again.
    pub fn fail_writes(&self, failing: bool) {
        self.0.log.lock().failing = failing;
    }

    /// Simulates a hung disk: no sync ends until the result is dropped.
    #[must_use]
    pub fn hold_writes(&self) -> impl Send + use<> {
        self.0.holds.subscribe()
    }

    /// Simulates power loss by discarding unsynced writes. Returns a new log, so that a member still running on the old
    /// one cannot write to it.
    pub fn after_power_loss(&self) -> Self {
        let synced = self.0.log.lock().synced.clone();
        Self(Arc::new(SharedLog {
            log: Mutex::new(Log { current: synced.clone(), synced, ..Log::default() }),
            holds: watch::Sender::default(),
        }))
    }

    /// Makes every sync also write as many bytes to `file` and fsync it: the cost of a disk, for measurements.
    pub fn fsync_to(&self, file: File) {
        self.0.log.lock().fsync = Some(file);
    }

    /// How many writes were synced.
    pub fn syncs(&self) -> u64 {
        self.0.log.lock().syncs
    }

    /// The index of the last entry.
    pub fn last_index(&self) -> Option<u64> {
        self.0.log.lock().current.state.last.map(|id| id.index)
    }

    /// The index of the last entry that was purged.
    pub fn purged_index(&self) -> Option<u64> {
        self.0.log.lock().current.state.purged.map(|id| id.index)
    }
}

impl Contents {
    fn apply_op(&mut self, op: &LogOp) -> io::Result<()> {
        match op {
            LogOp::Append(entries) => {
                for entry in entries {
                    if let Some(last) = self.state.last
                        && entry.id.index != last.index + 1
                    {
                        return Err(io::Error::other(format!("log gap between {last} and {}", entry.id)));
                    }
                    self.state.last = Some(entry.id);
                    self.entries.push(entry.clone());
                }
            }
            LogOp::TruncateAfter(last) => {
                self.entries
                    .retain(|entry| last.is_some_and(|last| entry.id.index <= last.index));
                self.state.last = self.entries.last().map(|entry| entry.id).or(self.state.purged);
            }
            LogOp::Purge(upto) => {
                self.entries.retain(|entry| entry.id.index > upto.index);
                self.state.purged = Some(*upto);
                self.state.last = self.entries.last().map_or(Some(*upto), |entry| Some(entry.id));
            }
            LogOp::SaveVote(vote) => self.state.vote = Some(*vote),
            LogOp::SaveCommitted(committed) => self.state.committed = *committed,
        }
        Ok(())
    }
}

impl LogDisk for MemoryLog {
    fn load(&mut self) -> io::Result<LogDiskState> {
        Ok(self.0.log.lock().current.state.clone())
    }

    fn write(&mut self, ops: &[LogOp], sync: bool) -> io::Result<()> {
        let mut log = self.0.log.lock();
        if log.failing {
            return Err(io::Error::other("injected disk failure"));
        }

        for op in ops {
            log.current.apply_op(op)?;
            log.unsynced.push(op.clone());
        }

        if sync {
            for op in std::mem::take(&mut log.unsynced) {
                log.synced.apply_op(&op)?;
            }

            log.syncs += 1;
            if let Some(mut file) = log.fsync.as_ref() {
                file.write_all(&vec![0; ops.iter().map(LogOp::payload_bytes).sum::<usize>() + 1])?;
                file.sync_data()?;
            }
        }
        Ok(())
    }

    fn reader(&self) -> Arc<dyn LogRead> {
        self.0.clone()
    }

    /// A test sets this flag to make the member reject entries, as with a full disk. It still votes.
    fn blocked_flag(&self) -> Arc<AtomicBool> {
        self.0.log.lock().blocked.clone()
    }

    fn sync_delay(&self) -> Option<BoxFuture<'static, ()>> {
        if self.0.holds.is_closed() {
            return None;
        }
        let log = self.0.clone();
        Some(Box::pin(async move { log.holds.closed().await }))
    }
}

impl LogRead for SharedLog {
    fn read(&self, start: u64, end: u64, max_bytes: usize) -> io::Result<Vec<LogEntry>> {
        let log = self.log.lock();
        let mut bytes = 0;
        let in_range = log
            .current
            .entries
            .iter()
            .filter(|entry| (start..end).contains(&entry.id.index));
        let within = in_range.take_while(|entry| {
            let fits = bytes == 0 || bytes < max_bytes;
            bytes += entry.payload_bytes();
            fits
        });
        Ok(within.cloned().collect())
    }
}
