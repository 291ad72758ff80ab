//! Tests that a change that would break an invariant fails, and never reaches the disk.

use openraft::EntryPayload;
use parking_lot::Mutex;

use super::*;
use crate::ports::{self, LogDiskState};

/// A disk in term 2 whose log ends at entry 9, and is committed up to entry 5. It records its writes.
#[derive(Clone, Default)]
struct RecordingDisk(Arc<Mutex<Vec<LogOp>>>);

impl LogDisk for RecordingDisk {
    fn load(&mut self) -> io::Result<LogDiskState> {
        Ok(LogDiskState {
            vote: Some(vote(2).into()),
            committed: Some(id(5).into()),
            purged: None,
            last: Some(id(9).into()),
        })
    }

    fn write(&mut self, ops: &[LogOp], _sync: bool) -> io::Result<()> {
        self.0.lock().extend_from_slice(ops);
        Ok(())
    }

    fn reader(&self) -> Arc<dyn LogRead> {
        Arc::new(self.clone())
    }
}

impl LogRead for RecordingDisk {
    fn read(&self, _start: u64, _end: u64, _max_bytes: usize) -> io::Result<Vec<LogEntry>> {
        Ok(Vec::new())
    }
}

fn id(index: u64) -> LogId {
    ports::LogId { term: 2, node_id: 1, index }.into()
}

fn vote(term: u64) -> Vote {
    ports::Vote { term, node_id: 1, committed: true }.into()
}

#[track_caller]
fn assert_fails(result: io::Result<()>, expected: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
}

#[tokio::test]
async fn a_change_that_breaks_an_invariant_is_not_written() {
    let disk = RecordingDisk::default();
    let opened = LogStore::open(Box::new(disk.clone()), 0, Arc::default(), FatalReason::default());
    let (mut store, thread) = opened.await.unwrap();

    assert_fails(store.save_vote(&vote(1)).await, "the term would go from 2 to 1");
    assert_fails(store.save_committed(Some(id(4))).await, "the commit index would go from 5 to 4");
    assert_fails(store.save_committed(Some(id(10))).await, "the log has every committed entry");
    assert_fails(store.truncate_after(Some(id(4))).await, "committed entries are never truncated");

    let entries = [10, 12].map(|index| Entry { log_id: id(index), payload: EntryPayload::Blank });
    assert_fails(store.append(entries, IoFlushed::noop()).await, "entry 12 would follow entry 10");
    assert_eq!(store.reader.end(), 10);

    drop(store);
    thread.join().await;
    assert_eq!(disk.0.lock().len(), 0);
}

#[tokio::test]
async fn a_lost_entry_is_an_error_and_a_truncated_one_is_not() {
    let opened = LogStore::open(Box::new(RecordingDisk::default()), 0, Arc::default(), FatalReason::default());
    let (mut store, _thread) = opened.await.unwrap();
    let mut reader = store.reader();
    assert_fails(reader.read_complete(7, 9).map(drop), "log entry 7 is missing");
    assert_fails(reader.limited_get_log_entries(7, 9).await.map(drop), "log entry 7 is missing");

    store.truncate_after(Some(id(6))).await.unwrap();
    assert!(reader.limited_get_log_entries(7, 9).await.unwrap().is_empty());
}
