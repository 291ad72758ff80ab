//! Rebuilds the index from the segments when a member starts. Recovery drops a torn tail, rejects a log that has lost
//! an acknowledged write, and makes the rest durable.

use std::fs;
use std::sync::Arc;

use bytes::Bytes;
use kuorum_raft::ports::LogDiskState;

use super::RaftLog;
use super::index::{EntryLocation, LogIndex};
use super::record::{self, RecordContent};
use super::segment::LogFile;
use crate::{Error, Result};

/// What recovery has found in a segment.
struct SegmentEnd<'a> {
    file: &'a Arc<LogFile>,
    /// The offset after its last complete write.
    end: usize,
    /// Whether a partial write follows.
    is_torn: bool,
}

impl RaftLog {
    /// Replays and verifies all segments. A member starts only on an intact log.
    pub(super) fn recover(&mut self) -> Result<LogDiskState> {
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
