//! Tests that the log recovers from crashes and rejects corruption that a crash cannot cause.

use std::collections::BTreeMap;
use std::fs::OpenOptions;

use bytes::Bytes;
use kuorum_raft::ports::{LogEntry, LogId, Payload, Vote};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

/// A per-thread model of the disk below the page cache. Writes reach it on a successful fsync and are lost after a
/// failed one.
pub(super) mod fake_disk {
    use std::cell::RefCell;

    use super::*;

    #[derive(Default)]
    struct FakeDisk {
        files: BTreeMap<PathBuf, Vec<u8>>,
        cached: Vec<(PathBuf, u64, Vec<u8>)>,
        failing: bool,
    }

    thread_local!(static FAKE_DISK: RefCell<Option<FakeDisk>> = const { RefCell::new(None) });

    /// Enables the model and sets whether fsyncs fail.
    pub fn fail(failing: bool) {
        FAKE_DISK.with_borrow_mut(|fake_disk| fake_disk.get_or_insert_default().failing = failing);
    }

    pub fn written(path: &Path, bytes: &[u8], offset: u64) {
        FAKE_DISK.with_borrow_mut(|fake_disk| {
            let Some(fake_disk) = fake_disk else { return };
            // A file's content before its first write was synced at creation.
            fake_disk
                .files
                .entry(path.to_owned())
                .or_insert_with(|| std::fs::read(path).unwrap());
            fake_disk.cached.push((path.to_owned(), offset, bytes.to_vec()));
        });
    }

    pub fn sync(path: &Path) -> io::Result<()> {
        FAKE_DISK.with_borrow_mut(|fake_disk| {
            let Some(fake_disk) = fake_disk else { return Ok(()) };
            for (path, offset, bytes) in fake_disk.cached.extract_if(.., |(cached, ..)| *cached == *path) {
                if !fake_disk.failing
                    && let Some(file) = fake_disk.files.get_mut(&path)
                {
                    file[offset as usize..][..bytes.len()].copy_from_slice(&bytes);
                }
            }

            if fake_disk.failing {
                Err(io::Error::other("injected fsync failure"))
            } else {
                Ok(())
            }
        })
    }

    /// Returns a copy of `directory` as it would be after power loss.
    pub fn after_power_loss(directory: &Path) -> tempfile::TempDir {
        let copy = copy_of(directory);
        FAKE_DISK.with_borrow(|fake_disk| {
            for (path, bytes) in &fake_disk.as_ref().expect("the fake disk is enabled").files {
                std::fs::write(copy.path().join(path.file_name().unwrap()), bytes).unwrap();
            }
        });
        copy
    }
}

fn vote(term: u64, node_id: u64) -> Vote {
    Vote { term, node_id, committed: false }
}

fn log_id(term: u64, index: u64) -> LogId {
    LogId { term, node_id: 1, index }
}

fn entries(range: std::ops::Range<u64>) -> LogOp {
    let entry = |index| LogEntry {
        id: log_id(1, index),
        payload: Payload::Command(Bytes::from(vec![7; 100])),
    };
    LogOp::Append(range.map(entry).collect())
}

fn open(directory: &Path) -> Result<(RaftLog, LogDiskState)> {
    open_with(directory, LogTuning::default())
}

fn open_with(directory: &Path, tuning: LogTuning) -> Result<(RaftLog, LogDiskState)> {
    let mut log = RaftLog::open(directory, tuning)?;
    let state = log.recover()?;
    Ok((log, state))
}

#[test]
fn segments_get_random_tags_from_feature_level_3_on() {
    let root = tempfile::tempdir().unwrap();
    let directory = crate::data_dir::DataDir::open(root.path()).unwrap();
    let tuning = LogTuning { file_bytes: 1024, ..LogTuning::default() };
    let mut log = open_with(&directory.raft_log(), tuning)
        .unwrap()
        .0
        .with_format(directory.format_file());
    log.write_ops(&[entries(0..5)], true).unwrap();
    directory.format_file().require(3).unwrap();
    log.write_ops(&[entries(5..10)], true).unwrap();

    let (log, state) = open_with(&directory.raft_log(), tuning).unwrap();
    assert_eq!((state.last, log.reader().read(0, 10, usize::MAX).unwrap().len()), (Some(log_id(1, 9)), 10));
    let contents = log.contents.read();
    let is_derived = |file: &Arc<LogFile>| file.tag == SegmentName::new(file.number, None).unwrap().tag();
    assert_eq!(contents.files.values().map(is_derived).collect::<Vec<_>>(), [true, false]);
}

fn copy_of(directory: &Path) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    for (name, bytes) in files(directory) {
        std::fs::write(copy.path().join(name), bytes).unwrap();
    }
    copy
}

fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = std::fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
    paths
        .map(|path| (path.file_name().unwrap().into(), std::fs::read(&path).unwrap()))
        .collect()
}

/// The last file, and where its records end.
fn tail(directory: &Path) -> (PathBuf, u64) {
    let files = std::fs::read_dir(directory).unwrap().map(|f| f.unwrap().path());
    let last = files
        .filter(|p| p.extension().is_some_and(|e| e == IN_USE))
        .max()
        .expect("a file");
    let used = std::fs::read(&last).unwrap().iter().rposition(|byte| *byte != 0).unwrap() + 1;
    (last, used as u64)
}

#[test]
fn writes_survive_process_crash() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, state) = open(directory.path()).unwrap();
    assert_eq!(state, LogDiskState::default());
    log.write(&[LogOp::SaveVote(vote(1, 1)), entries(0..10)], true).unwrap();
    log.write(&[LogOp::SaveCommitted(Some(log_id(1, 7)))], false).unwrap();
    log.write(&[LogOp::TruncateAfter(Some(log_id(1, 8)))], true).unwrap();
    log.write(&[LogOp::Purge(log_id(1, 2))], false).unwrap();

    // The copy of the files is what a killed process leaves.
    let copy = copy_of(directory.path());
    let (log, state) = open(copy.path()).unwrap();
    assert_eq!(state.vote, Some(vote(1, 1)));
    assert_eq!(state.committed, Some(log_id(1, 7)));
    assert_eq!(state.purged, Some(log_id(1, 2)));
    assert_eq!(state.last, Some(log_id(1, 8)));

    let read: Vec<u64> = log
        .reader()
        .read(0, 100, usize::MAX)
        .unwrap()
        .iter()
        .map(|e| e.id.index)
        .collect();
    assert_eq!(read, (3..=8).collect::<Vec<_>>());
    assert_eq!(log.reader().read(4, 8, 1).unwrap().len(), 1, "at least one entry, whatever its size");
}

#[test]
fn a_purge_beyond_the_end_empties_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, _) = open(directory.path()).unwrap();
    log.write(&[entries(0..5)], true).unwrap();
    log.write(&[LogOp::Purge(log_id(3, 20))], false).unwrap();
    log.write(&[entries(21..23)], true).unwrap();
    drop(log);
    let (_, state) = open(directory.path()).unwrap();
    assert_eq!((state.purged, state.last), (Some(log_id(3, 20)), Some(log_id(1, 22))));
}

#[test]
fn truncated_tail_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, _) = open(directory.path()).unwrap();
    for index in 0..20 {
        log.write(&[entries(index..index + 1)], true).unwrap();
    }

    for cut in [1, 50, 200, 1_000] {
        let copy = copy_of(directory.path());
        let (file, used) = tail(copy.path());
        OpenOptions::new().write(true).open(&file).unwrap().set_len(used - cut).unwrap();
        match open(copy.path()) {
            Err(Error::Corrupt(message)) => assert!(message.contains("acknowledged"), "{message}"),
            other => panic!("cut {cut}: {:?}", other.map(|(_, state)| state)),
        }
    }

    let copy = copy_of(directory.path());
    std::fs::remove_file(tail(copy.path()).0).unwrap();
    assert!(matches!(open(copy.path()), Err(Error::Corrupt(_))), "the file is gone");
}

#[test]
fn torn_unacknowledged_write_is_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, _) = open(directory.path()).unwrap();
    log.write(&[entries(0..5)], true).unwrap();
    let acknowledged = std::fs::read(directory.path().join("WATERMARK")).unwrap();
    log.write(&[entries(5..6)], true).unwrap();

    let copy = copy_of(directory.path());
    // As if the process had died inside the second write, before its fsync returned.
    std::fs::write(copy.path().join("WATERMARK"), acknowledged).unwrap();
    let (file, used) = tail(copy.path());
    OpenOptions::new().write(true).open(&file).unwrap().set_len(used - 10).unwrap();
    let (_, state) = open(copy.path()).unwrap();
    assert_eq!(state.last, Some(log_id(1, 4)));
}

#[test]
fn bit_flip_is_detected_at_any_offset() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, _) = open(directory.path()).unwrap();
    for index in 0..20 {
        log.write(&[entries(index..index + 1)], true).unwrap();
    }

    // The last write is a vote, which is protected like an entry.
    log.write(&[LogOp::SaveVote(vote(2, 3))], true).unwrap();
    let (file, used) = tail(directory.path());
    let name = file.file_name().unwrap();
    let damaged = copy_of(directory.path());
    let intact = std::fs::read(&file).unwrap();
    let file = damaged.path().join(name);

    for offset in (0..used as usize).step_by(41) {
        let mut bytes = intact.clone();
        bytes[offset] ^= 0x10;
        std::fs::write(&file, bytes).unwrap();
        match open(damaged.path()) {
            Err(Error::Corrupt(_)) => {}
            other => panic!("bit at {offset}: {:?}", other.map(|(_, state)| state)),
        }
    }

    // Corruption before the last write is detected even without the watermark, which power loss can destroy.
    std::fs::remove_file(damaged.path().join("WATERMARK")).unwrap();
    let mut bytes = intact;
    bytes[used as usize / 2] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    assert!(matches!(open(damaged.path()), Err(Error::Corrupt(_))));
}

#[test]
fn data_after_failed_fsync_is_rewritten_on_recovery() {
    fake_disk::fail(false);
    let directory = tempfile::tempdir().unwrap();
    let (mut log, _) = open(directory.path()).unwrap();
    log.write(&[entries(0..5)], true).unwrap();
    fake_disk::fail(true);
    let error = log
        .write(&[entries(5..8), LogOp::SaveVote(vote(9, 2))], true)
        .unwrap_err()
        .to_string();
    assert!(error.contains("injected fsync failure"), "{error}");
    drop(log);

    // The restarted process reads everything from the page cache, and its later votes rely on that data.
    fake_disk::fail(false);
    let (log, state) = open(directory.path()).unwrap();
    assert_eq!((state.last, state.vote), (Some(log_id(1, 7)), Some(vote(9, 2))));

    let recovered = contents(&log, &state);
    let crashed = fake_disk::after_power_loss(directory.path());
    let (reopened, state) = open(crashed.path()).unwrap();
    assert_eq!(contents(&reopened, &state), recovered);

    // While the disk fails, the member does not start.
    fake_disk::fail(true);
    assert!(matches!(open(directory.path()), Err(Error::Io { operation: "sync", .. })));
}

#[test]
fn preallocated_segment_is_used() {
    let directory = tempfile::tempdir().unwrap();
    prepare_spare(directory.path()).unwrap();
    let has_spare = || directory.path().join(PREPARED).exists();
    assert!(has_spare());

    let (mut log, _) = open(directory.path()).unwrap();
    log.write(&[entries(0..5)], true).unwrap();
    assert!(!has_spare());
    prepare_spare(directory.path()).unwrap();
    drop(log);
    let (_, state) = open(directory.path()).unwrap();
    assert_eq!(state.last, Some(log_id(1, 4)));
}

/// Returns a log's state and entries for comparison.
fn contents(log: &RaftLog, state: &LogDiskState) -> (LogDiskState, Vec<LogEntry>) {
    (state.clone(), log.reader().read(0, u64::MAX, usize::MAX).unwrap())
}

/// Returns a random operation that is valid in `state`.
fn random_op(random: &mut StdRng, state: &LogDiskState) -> LogOp {
    let first = state.purged.map_or(0, |id| id.index + 1);
    let next = state.last.map_or(0, |id| id.index + 1);
    let term = random.random_range(1..1000);

    match random.random_range(0..10) {
        0 => LogOp::SaveVote(vote(term, 2)),
        1 => LogOp::SaveCommitted(state.last),
        2 if next > first => {
            LogOp::TruncateAfter(random.random_range(first..next).checked_sub(1).map(|i| log_id(1, i)))
        }
        3 if next > first => LogOp::Purge(log_id(1, random.random_range(first..next))),
        4 => LogOp::Purge(log_id(1, next + random.random_range(0..3))),
        _ => {
            let entry = |index| {
                let payload = Payload::Command(vec![index as u8 | 1; random.random_range(0..300)].into());
                LogEntry { id: log_id(1, index), payload }
            };
            LogOp::Append((next..next + 4).map(entry).collect())
        }
    }
}

/// Simulates power loss: each sector written since `before` is randomly kept or reverted.
fn cut_power(random: &mut StdRng, before: &BTreeMap<PathBuf, Vec<u8>>, directory: &Path) {
    const SECTOR: usize = 512;
    let after = files(directory);
    let gone = |kind| {
        let of_kind = move |name: &Path| name.extension().is_some_and(|e| e == kind);
        before
            .iter()
            .filter(move |(name, _)| of_kind(name))
            .filter(|(name, _)| !after.contains_key(*name))
    };

    // Segments are recycled only after a durable write, so restore their names.
    for (name, _) in gone(IN_USE) {
        std::fs::rename(directory.join(name.with_extension(SPARE)), directory.join(name)).unwrap();
    }

    // Only the last segment has unsynced data. If it did not exist before, it was a spare or a new zero-filled file.
    let (name, bytes) = after
        .iter()
        .rfind(|(name, _)| name.extension().is_some_and(|e| e == IN_USE))
        .unwrap();
    let old = before.get(name).or_else(|| gone(SPARE).next().map(|(_, bytes)| bytes));
    let old = old.cloned().unwrap_or_else(|| vec![0; bytes.len()]);
    let mut bytes = bytes.clone();
    for (sector, old) in bytes.chunks_mut(SECTOR).zip(old.chunks(SECTOR)) {
        if sector.len() == old.len() && random.random() {
            sector.copy_from_slice(old);
        }
    }

    std::fs::write(directory.join(name), bytes).unwrap();
    std::fs::write(directory.join("WATERMARK"), &before[Path::new("WATERMARK")]).unwrap();
}

#[test]
fn random_crashes_preserve_synced_writes() {
    let seed = std::env::var("KUORUM_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("KUORUM_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);

    // Files so small that every few writes need another one.
    let tuning = LogTuning { file_bytes: 4096, fsync: false };
    for _ in 0..40 {
        let directory = tempfile::tempdir().unwrap();
        let (mut log, mut state) = open_with(directory.path(), tuning).unwrap();

        // As of the last fsync, and what was written since.
        let mut before = files(directory.path());
        let mut synced = contents(&log, &state);
        let mut since = Vec::new();

        for _ in 0..60 {
            let op = random_op(&mut random, &state);
            let sync = op.needs_sync() || random.random();
            log.write(std::slice::from_ref(&op), sync).unwrap();
            since.push(op);
            state = log.contents.read().state.clone();

            let killed = copy_of(directory.path());
            let (reopened, recovered) = open_with(killed.path(), tuning).unwrap();
            assert_eq!(contents(&reopened, &recovered), contents(&log, &state), "after a kill");
            if !sync {
                continue;
            }

            // As if the fsync had not returned.
            let crashed = copy_of(directory.path());
            cut_power(&mut random, &before, crashed.path());

            let (mut reopened, recovered) = open_with(crashed.path(), tuning).unwrap();
            let recovered = contents(&reopened, &recovered);
            let mut possible = synced.clone();
            let mut all = Vec::new();
            for op in since.drain(..) {
                all.push(possible.clone());
                apply(&op, &mut possible.0, &mut possible.1);
            }

            all.push(possible);
            assert!(all.contains(&recovered), "after a power cut:\n{recovered:?}\nis none of:\n{all:?}");

            // The recovered log accepts further writes.
            reopened.write(&[random_op(&mut random, &recovered.0)], true).unwrap();
            let written = contents(&reopened, &reopened.contents.read().state.clone());
            drop(reopened);
            let (reopened, recovered) = open_with(crashed.path(), tuning).unwrap();
            assert_eq!(contents(&reopened, &recovered), written, "written after a power cut");

            before = files(directory.path());
            synced = contents(&log, &state);
        }
    }
}

/// The reference model of a log operation.
fn apply(op: &LogOp, state: &mut LogDiskState, entries: &mut Vec<LogEntry>) {
    match op {
        LogOp::Append(new) => {
            entries.extend(new.iter().cloned());
            state.last = new.last().map(|entry| entry.id).or(state.last);
        }
        LogOp::TruncateAfter(id) => {
            entries.retain(|entry| id.is_some_and(|id| entry.id.index <= id.index));
            state.last = id.or(state.purged);
        }
        LogOp::Purge(id) => {
            entries.retain(|entry| entry.id.index > id.index);
            state.purged = Some(*id);
            state.last = state.last.max(Some(*id));
        }
        LogOp::SaveVote(vote) => state.vote = Some(*vote),
        LogOp::SaveCommitted(id) => state.committed = *id,
    }
}

#[test]
fn large_writes_get_allocated_segments_and_leave_the_spare() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, _) = open(directory.path()).unwrap();
    log.write(&[entries(0..1)], true).unwrap();
    prepare_spare(directory.path()).unwrap();

    let large = |index| LogEntry {
        id: log_id(1, index),
        payload: Payload::Command(vec![7; FILE_BYTES / 3].into()),
    };
    (1..9).for_each(|index| log.write(&[LogOp::Append(vec![large(index)])], true).unwrap());
    assert_eq!(log.contents.read().files.len(), 4);
    assert_eq!(directory.path().join(PREPARED).exists(), cfg!(target_os = "linux"));

    drop(log);
    let (log, _) = open(directory.path()).unwrap();
    assert_eq!(log.reader().read(8, 9, usize::MAX).unwrap(), [large(8)]);
}

#[test]
fn a_batch_with_a_gap_is_not_written() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, _) = open(directory.path()).unwrap();
    log.write_ops(&[entries(0..5)], true).unwrap();

    let truncation = LogOp::TruncateAfter(Some(log_id(1, 2)));
    let error = log.write_ops(&[truncation, entries(5..6)], true).unwrap_err();
    assert_eq!(error.to_string(), r#"the invariant "the log is contiguous" is broken: entry 5 would follow entry 2"#);

    drop(log);
    let (_, state) = open(directory.path()).unwrap();
    assert_eq!(state.last, Some(log_id(1, 4)));
}
