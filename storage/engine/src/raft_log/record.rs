//! The record format of log segments:
//!
//! ```text
//! checksum u32 · length u32 · file u64 · write u64 · durable u64 · kind u8 · content
//! ```
//!
//! The checksum covers everything after it. `file` distinguishes a record from stale data in a recycled segment.
//! `write` numbers the writes, and the last record of each write is flagged. `durable` is the last write whose fsync
//! had returned.

use bytes::Bytes;
use kuorum_raft::ports::{LogDiskState, LogOp};

use super::codec::{put_entry, put_optional, put_state, put_vote, take_entry, take_optional, take_state, take_vote};

/// Bytes of a record before its content.
const HEADER_BYTES: usize = 33;

const BEGIN: u8 = 0;
const ENTRY: u8 = 1;
const TRUNCATE: u8 = 2;
const PURGE: u8 = 3;
const VOTE: u8 = 4;
const COMMITTED: u8 = 5;
/// Added to the kind of a write's last record.
const LAST: u8 = 0x80;

/// Appends a segment's first record, which holds the final state of the previous segments.
pub fn put_begin(state: &LogDiskState, out: &mut Vec<u8>) {
    put(out, BEGIN, |out| put_state(state, out));
}

/// Appends the records of an operation: one per entry for an append, and otherwise one.
pub fn put_op(op: &LogOp, out: &mut Vec<u8>) {
    match op {
        LogOp::Append(entries) => entries.iter().for_each(|entry| put(out, ENTRY, |out| put_entry(entry, out))),
        LogOp::TruncateAfter(id) => put(out, TRUNCATE, |out| put_optional(id.as_ref(), out)),
        LogOp::Purge(id) => put(out, PURGE, |out| put_optional(Some(id), out)),
        LogOp::SaveVote(vote) => put(out, VOTE, |out| put_vote(vote, out)),
        LogOp::SaveCommitted(id) => put(out, COMMITTED, |out| put_optional(id.as_ref(), out)),
    }
}

fn put(out: &mut Vec<u8>, kind: u8, content: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; HEADER_BYTES]);
    out[start + HEADER_BYTES - 1] = kind;
    content(out);
    let length = (out.len() - start) as u32;
    out[start + 4..start + 8].copy_from_slice(&length.to_le_bytes());
}

/// Returns the length of the first record in `records`, which [`put_op`] encoded.
pub fn length(records: &[u8]) -> usize {
    read_uint::<4>(records, 4) as usize
}

/// The header fields that all records of one write share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriteStamp {
    pub file: u64,
    pub write: u64,
    pub durable: u64,
}

/// Fills in the headers and checksums of `records`. With `ends`, the last record is flagged as ending the write.
pub fn finalize(records: &mut [u8], stamp: WriteStamp, ends: bool) {
    let mut rest = records;
    while !rest.is_empty() {
        let (record, tail) = rest.split_at_mut(length(rest));
        for (offset, value) in [(8, stamp.file), (16, stamp.write), (24, stamp.durable)] {
            record[offset..offset + 8].copy_from_slice(&value.to_le_bytes());
        }
        if ends && tail.is_empty() {
            record[HEADER_BYTES - 1] |= LAST;
        }

        let checksum = crc32fast::hash(&record[4..]);
        record[..4].copy_from_slice(&checksum.to_le_bytes());
        rest = tail;
    }
}

/// The decoded content of a record.
#[derive(Debug, Clone)]
pub enum RecordContent {
    Begin(LogDiskState),
    Op(LogOp),
}

/// A whole record.
#[derive(Debug, Clone)]
pub struct Record {
    pub length: usize,
    /// The write's number, if this is its last record.
    pub ends: Option<u64>,
    pub content: RecordContent,
}

/// Decodes the record at the start of `bytes`, if it is intact and belongs to the segment tagged `file`.
pub fn read(bytes: &Bytes, file: u64) -> Option<Record> {
    let length = verify(bytes, file)?;
    let content = bytes.slice(HEADER_BYTES..length);
    let kind = bytes[HEADER_BYTES - 1];
    let ends = (kind & LAST != 0).then(|| read_uint::<8>(bytes, 16));

    let mut row = &content[..];
    let op = match kind & !LAST {
        BEGIN => {
            return Some(Record {
                length,
                ends,
                content: RecordContent::Begin(take_state(row)?),
            });
        }
        ENTRY => LogOp::Append(vec![take_entry(&content)?]),
        TRUNCATE => LogOp::TruncateAfter(take_optional(&mut row)?),
        PURGE => LogOp::Purge(take_optional(&mut row)??),
        VOTE => LogOp::SaveVote(take_vote(&mut row)?),
        COMMITTED => LogOp::SaveCommitted(take_optional(&mut row)?),
        _ => return None,
    };
    Some(Record { length, ends, content: RecordContent::Op(op) })
}

/// The length of the record at the beginning of `bytes`, if it is whole.
fn verify(bytes: &[u8], file: u64) -> Option<usize> {
    if bytes.len() < HEADER_BYTES || read_uint::<8>(bytes, 8) != file {
        return None;
    }
    let record = bytes.get(..length(bytes).max(HEADER_BYTES))?;
    (u64::from(crc32fast::hash(&record[4..])) == read_uint::<4>(bytes, 0)).then_some(record.len())
}

/// Returns the highest `durable` value of any valid record in `bytes`, at any offset.
pub fn durable_before(bytes: &[u8], file: u64) -> Option<u64> {
    let file_bytes = file.to_le_bytes();
    let starts = memchr::memmem::find_iter(bytes, &file_bytes).filter_map(|offset| offset.checked_sub(8));
    starts
        .filter(|start| verify(&bytes[*start..], file).is_some())
        .map(|start| read_uint::<8>(bytes, start + 24))
        .max()
}

/// Reads an `N`-byte little-endian integer. The caller has checked the bounds.
fn read_uint<const N: usize>(bytes: &[u8], offset: usize) -> u64 {
    let mut buffer = [0; 8];
    buffer[..N].copy_from_slice(&bytes[offset..offset + N]);
    u64::from_le_bytes(buffer)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use kuorum_raft::ports::{LogEntry, LogId, Payload};

    use super::*;

    #[test]
    fn every_bit_of_a_record_is_checked() {
        let id = LogId { term: 3, node_id: 9, index: 77 };
        let entry = LogEntry {
            id,
            payload: Payload::Command(Bytes::from_static(b"command")),
        };
        let mut record = Vec::new();
        put_op(&LogOp::Append(vec![entry.clone()]), &mut record);
        finalize(&mut record, WriteStamp { file: 5, write: 8, durable: 7 }, true);

        let read_back = read(&record.clone().into(), 5).unwrap();
        assert_eq!((read_back.length, read_back.ends), (record.len(), Some(8)));
        assert_eq!(durable_before(&[&[1, 2, 3], &record[..]].concat(), 5), Some(7));
        assert_matches!(read_back.content, RecordContent::Op(LogOp::Append(entries)) if entries == [entry]);
        assert!(read(&record.clone().into(), 6).is_none(), "of another file");

        for bit in 0..record.len() * 8 {
            let mut damaged = record.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(read(&damaged.into(), 5).is_none(), "bit {bit}");
        }

        for length in 0..record.len() {
            assert!(read(&Bytes::copy_from_slice(&record[..length]), 5).is_none(), "{length} bytes");
        }
    }
}
