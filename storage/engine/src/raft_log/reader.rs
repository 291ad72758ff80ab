//! Reads entries and verifies their checksums. The index is locked only to locate them, and not during the I/O.

use std::io;
use std::sync::Arc;

use kuorum_raft::ports::{LogEntry, LogOp, LogRead};
use parking_lot::RwLock;

use super::index::{EntryLocation, LogIndex};
use super::record::{self, RecordContent};
use super::segment::LogFile;
use crate::Error;

pub struct RaftLogReader(pub Arc<RwLock<LogIndex>>);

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
