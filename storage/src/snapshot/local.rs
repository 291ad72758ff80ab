//! Snapshots of one member's own data, made without a quorum: from a running member or a stopped data directory.
//!
//! A member learns that an entry is committed only after the client does, so its state may lack acknowledged writes
//! that its log has. The whole log is therefore applied to a private copy of the state. This may also apply writes
//! whose outcome no client learned, which is allowed.

mod salvage;

use std::fs::{self, File, TryLockError};
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use kuorum_raft::ports::{LogDisk, LogEntry, LogId, LogRead, StateMachine};

pub use self::salvage::Loss;
use super::scratch::Scratch;
use super::{Lineage, SnapshotEncoder};
use crate::engine::data_dir::DataDir;
use crate::engine::{Error, LogTuning, RaftLog, Result, StateLocation};
use crate::machine::{Machine, Store, load_applied};
use crate::mvcc::Alarm;

/// The bytes of a snapshot file, and how far the member's log reached.
pub struct LocalSnapshot {
    encoder: SnapshotEncoder,
    /// The last log entry in the snapshot. Of several members, the one with the greatest has the most data.
    pub last_entry: LogId,
    /// The number of entries that the member had not applied.
    pub replayed_entries: u64,
    /// Whether the member has the alarm CORRUPT.
    pub is_corrupt: bool,
    pub lineage: Lineage,
    _scratch: Scratch,
}

/// What a snapshot of a data directory does with the member's log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LogUse {
    Replay,
    /// Only the state is read.
    Skip,
}

impl LocalSnapshot {
    /// Captures a running member's state and log, using space below `saves`.
    pub(crate) fn of_member(store: &Store, log: &dyn LogRead, saves: &Path) -> Result<Self> {
        let scratch = Scratch::create(saves)?;
        let checkpoint = scratch.path().join("checkpoint");
        store.checkpoint(&checkpoint)?;
        let location = StateLocation::Disk(scratch.subdirectory("state")?);
        drop(location.install(&checkpoint)?);
        Self::replay(location, Some(log), None, scratch)
    }

    /// Captures a stopped member's data directory without writing to it, using space below `temporary`.
    ///
    /// # Errors
    /// If the directory is in use, holds no data, or is corrupt.
    pub fn of_directory(data_dir: &Path, temporary: &Path, log_use: LogUse) -> Result<Self> {
        let scratch = Scratch::create(temporary)?;
        let copy = DirectoryCopy::create(data_dir, &scratch, log_use)?;
        let state = StateLocation::Disk(copy.directory.state());
        if copy.lacks_entries(load_applied(state.open()?.as_ref())?.log_id)? {
            let problem = format!("the state machine is older than log entry {}, which it had stored", copy.flushed);
            return Err(Error::Corrupt(problem));
        }
        Self::replay(state, copy.log.as_deref(), copy.member_id, scratch)
    }

    fn replay(
        state: StateLocation,
        log: Option<&dyn LogRead>,
        member_id: Option<u64>,
        scratch: Scratch,
    ) -> Result<Self> {
        let failed = |error: io::Error| Error::Database { operation: "apply the raft log", message: error.to_string() };
        let (mut machine, store) = Machine::open(state)?;
        let applied = machine.applied().map_err(failed)?.log_id;
        let entries = log.map(|log| entries_after(log, applied)).transpose()?.unwrap_or_default();
        let last_entry = entries.last().map(|entry| entry.id).or(applied);
        let last_entry = last_entry.ok_or_else(|| Error::NotFound("data of this member".into()))?;
        machine.apply(&entries).map_err(failed)?;

        let is_corrupt = member_id.is_some_and(|id| Alarm::is_corrupt(&store.counters().alarms, id));
        let encoder = SnapshotEncoder::new(&store, scratch.path())?;
        let lineage = Lineage {
            revision: encoder.revision(),
            history: store.counters().history,
            skips: Arc::unwrap_or_clone(store.skips()),
        };
        Ok(Self {
            encoder,
            lineage,
            last_entry,
            replayed_entries: entries.len() as u64,
            is_corrupt,
            _scratch: scratch,
        })
    }

    /// The revision of the snapshot.
    pub fn revision(&self) -> u64 {
        self.encoder.revision()
    }

    pub(crate) fn encoder(&mut self) -> &mut SnapshotEncoder {
        &mut self.encoder
    }
}

impl Read for LocalSnapshot {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.encoder.read(out)
    }
}

/// A private copy of a stopped data directory. Opening a database or a log repairs and rewrites files, so the original
/// is never opened.
struct DirectoryCopy {
    directory: DataDir,
    /// `None` if the log is skipped.
    log: Option<Arc<dyn LogRead>>,
    purged: Option<LogId>,
    /// The index that the state on disk had reached, according to the log and the Raft snapshot.
    flushed: u64,
    member_id: Option<u64>,
}

impl DirectoryCopy {
    fn create(data_dir: &Path, scratch: &Scratch, log_use: LogUse) -> Result<Self> {
        let _lock = lock_stopped(data_dir)?;
        let root = scratch.path().join("copy");
        copy_data(data_dir, &root, log_use)?;

        let directory = DataDir::open(&root)?;
        let mut log = RaftLog::open(&directory.raft_log(), LogTuning { fsync: false, ..LogTuning::default() })?;
        let purged = log.load().map_err(log_error)?.purged;
        let member_id = directory.identity()?.map(|identity| identity.member_id);
        let snapshot = kuorum_raft::last_snapshot_entry(&data_dir.join("snapshots"));
        let flushed = purged.max(snapshot).map_or(0, |id| id.index);
        Ok(Self {
            directory,
            log: (log_use == LogUse::Replay).then(|| log.reader()),
            purged,
            flushed,
            member_id,
        })
    }

    /// Returns whether the log has every entry after `applied`.
    fn continues(&self, applied: Option<LogId>) -> Result<bool> {
        let Some(log) = &self.log else { return Ok(false) };
        if applied == self.purged {
            return Ok(true);
        }

        let Some(id) = applied else { return Ok(false) };
        let entries = log.read(id.index, id.index + 1, usize::MAX).map_err(log_error)?;
        Ok(entries.first().is_some_and(|entry| entry.id == id))
    }

    /// Returns whether a state at `applied` has lost entries that the log cannot bring back.
    fn lacks_entries(&self, applied: Option<LogId>) -> Result<bool> {
        Ok(applied.map_or(0, |id| id.index) < self.flushed && !self.continues(applied)?)
    }
}

/// Returns the entries that continue the applied state.
fn entries_after(log: &dyn LogRead, applied: Option<LogId>) -> Result<Vec<LogEntry>> {
    let next = applied.map_or(0, |id| id.index + 1);
    // One read, because a new leader may truncate the log between two.
    let entries = log.read(next, u64::MAX, usize::MAX).map_err(log_error)?;
    match entries.first().map(|entry| entry.id) {
        Some(first) if first.index != next => Err(log_error(format!("entry {next} is missing"))),
        // The state was installed from a newer leader's snapshot, which supersedes these entries.
        Some(first) if Some(first) < applied => Ok(Vec::new()),
        _ => Ok(entries),
    }
}

fn log_error(error: impl ToString) -> Error {
    Error::Database { operation: "read the raft log", message: error.to_string() }
}

/// Checks that `data_dir` is a member's and is not in use. No member can start on it until the lock is dropped.
fn lock_stopped(data_dir: &Path) -> Result<Option<File>> {
    let format = data_dir.join("FORMAT");
    if !format.try_exists().map_err(Error::io("read", data_dir))? {
        return Err(Error::NotFound(format!("not a member's data directory: {}", format.display())));
    }

    let path = data_dir.join("LOCK");
    let lock = match File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        lock => lock.map_err(Error::io("open", &path))?,
    };
    match lock.try_lock_shared() {
        Ok(()) => Ok(Some(lock)),
        Err(TryLockError::WouldBlock) => Err(Error::InUse(data_dir.to_path_buf())),
        Err(TryLockError::Error(error)) => Err(Error::io("lock", &path)(error)),
    }
}

/// Copies the parts of a data directory that a snapshot needs.
fn copy_data(from: &Path, to: &Path, log_use: LogUse) -> Result<()> {
    fs::create_dir(to).map_err(Error::io("create", to))?;
    for part in ["FORMAT", "MEMBER", "state"] {
        copy_tree(&from.join(part), &to.join(part))?;
    }

    let log = to.join("raft-log");
    match log_use {
        LogUse::Skip => fs::create_dir(&log).map_err(Error::io("create", &log)),
        LogUse::Replay => copy_tree(&from.join("raft-log"), &log),
    }
}

fn copy_tree(from: &Path, to: &Path) -> Result<()> {
    if from.is_dir() {
        fs::create_dir(to).map_err(Error::io("create", to))?;
        for entry in fs::read_dir(from).map_err(Error::io("list", from))? {
            let name = entry.map_err(Error::io("list", from))?.file_name();
            copy_tree(&from.join(&name), &to.join(&name))?;
        }
        return Ok(());
    }

    // Table files are immutable, so they can be shared within a file system.
    if from.extension().is_some_and(|extension| extension == "sst") && fs::hard_link(from, to).is_ok() {
        return Ok(());
    }

    // Unlike `fs::copy`, this makes the copy of a read-only file writable.
    let mut source = File::open(from).map_err(Error::io("open", from))?;
    File::create(to)
        .and_then(|mut target| io::copy(&mut source, &mut target))
        .map(drop)
        .map_err(Error::io("copy", from))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use kuorum_proto::v1::{self, command};
    use kuorum_raft::ports::{LogOp, Payload};
    use prost::Message;

    use super::*;
    use crate::engine::data_dir::Identity;
    use crate::snapshot;

    /// Returns an entry that creates one key.
    fn entry(term: u64, index: u64) -> LogEntry {
        let ops = vec![kuorum_storage_testing::put(&format!("/key/{index}"), "value")];
        let txn = Some(v1::Txn { seq: 1, ops, ..Default::default() });
        let txns = vec![command::ClientTxn {
            client_id: vec![index as u8; 16].into(),
            txn,
            ..Default::default()
        }];

        let command = v1::Command {
            body: Some(command::Body::Batch(command::Batch { txns })),
            ..Default::default()
        };
        LogEntry {
            id: LogId { term, node_id: 1, index },
            payload: Payload::Command(command.encode_to_vec().into()),
        }
    }

    /// Creates a member with five entries in its log, of which it has applied three.
    fn member(root: &Path) -> (DataDir, RaftLog, Machine, Arc<Store>) {
        let directory = DataDir::open(root).unwrap();
        directory.set_identity(&Identity::new("a", 1, 1)).unwrap();
        let entries: Vec<_> = (0..5).map(|index| entry(2, index)).collect();
        let mut log = RaftLog::open(&directory.raft_log(), LogTuning::default()).unwrap();
        log.load().unwrap();
        log.write(&[LogOp::Append(entries.clone())], true).unwrap();

        let (mut machine, store) = Machine::open(StateLocation::Disk(directory.state())).unwrap();
        machine.apply(&entries[..3]).unwrap();
        (directory, log, machine, store)
    }

    fn count_keys(mut snapshot: LocalSnapshot) -> u64 {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        io::copy(&mut snapshot, &mut file).unwrap();
        let info = snapshot::status(file.path()).unwrap();
        assert_eq!(info.revision, snapshot.revision());
        info.keys
    }

    #[test]
    fn running_member_contributes_unapplied_entries_and_keeps_its_state() {
        let root = tempfile::tempdir().unwrap();
        let (directory, log, _machine, store) = member(root.path());
        let snapshot = LocalSnapshot::of_member(&store, log.reader().as_ref(), &directory.saves()).unwrap();
        assert_eq!((snapshot.last_entry.index, snapshot.replayed_entries), (4, 2));
        assert_eq!((count_keys(snapshot), store.counters().live_keys), (5, 3));
        assert_eq!(fs::read_dir(directory.saves()).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn directory_must_be_stopped_and_a_damaged_log_can_be_skipped() {
        let root = tempfile::tempdir().unwrap();
        let temporary = tempfile::tempdir().unwrap();
        let save = |log_use| LocalSnapshot::of_directory(root.path(), temporary.path(), log_use).map(count_keys);
        assert_matches!(save(LogUse::Replay), Err(Error::NotFound(_)));
        let (directory, log, machine, store) = member(root.path());
        assert_matches!(save(LogUse::Replay), Err(Error::InUse(_)));

        let segment = directory.raft_log().join("0000000001.log");
        drop(machine);
        store.close().await.unwrap();
        drop((directory, log));
        assert_eq!(save(LogUse::Replay).unwrap(), 5);

        File::options().write(true).open(segment).unwrap().set_len(100).unwrap();
        let error = save(LogUse::Replay).unwrap_err().to_string();
        assert!(error.contains("its tail was truncated"), "{error}");
        assert_eq!(save(LogUse::Skip).unwrap(), 3);
        assert_eq!(fs::read_dir(temporary.path()).unwrap().count(), 0);
    }

    #[test]
    fn only_entries_that_continue_the_state_are_replayed() {
        let mut log = kuorum_raft_testing::MemoryLog::default();
        log.write(&[LogOp::Append((3..6).map(|index| entry(2, index)).collect())], true)
            .unwrap();
        let after =
            |term, index| entries_after(log.reader().as_ref(), Some(entry(term, index).id)).map(|all| all.len());
        assert_eq!(after(2, 3).unwrap(), 2);
        assert_eq!(after(3, 3).unwrap(), 0, "the state is of a later term");
        assert_eq!(after(2, 1).unwrap_err().to_string(), "read the raft log: entry 2 is missing");
    }
}
