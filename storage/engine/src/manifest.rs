//! Writes a RocksDB manifest that lists chosen table files, so that they can be read without the others.
//!
//! RocksDB's repair does the same, but is left out of the build (`docs/decisions/build.md`). The
//! format is that of existing databases, so later versions of RocksDB read it too.

use std::fs;
use std::path::Path;

use prost::encoding::encode_varint;

use crate::{Error, Result};

/// The tags of a `VersionEdit`.
const LOG_NUMBER: u64 = 2;
const NEXT_FILE_NUMBER: u64 = 3;
const LAST_SEQUENCE: u64 = 4;
const NEW_FILE: u64 = 100;

/// Above the sequence number of every row.
const SEQUENCE_MAX: u64 = 1 << 55;
/// Bounds of all rows, as keys that end with a record type and a sequence number.
const SMALLEST_KEY: &[u8] = b"\x01\xff\xff\xff\xff\xff\xff\xff";
const LARGEST_KEY: &[u8] = b"\xff\x01\0\0\0\0\0\0\0";

/// A record is split into fragments, each of which fills a block of 32 KiB after its header.
const FRAGMENT_BYTES: usize = (32 << 10) - 7;

/// Makes `directory` a database of the table files with these numbers and sizes, all at level 0.
pub(super) fn write(directory: &Path, files: &[(u64, u64)]) -> Result<()> {
    let next_number = files.iter().map(|(number, _)| number + 1).max().unwrap_or_default().max(2);
    let numbers = |numbers: &[u64], edit: &mut Vec<u8>| numbers.iter().for_each(|number| encode_varint(*number, edit));
    let mut edit = Vec::new();
    numbers(&[LOG_NUMBER, 0, NEXT_FILE_NUMBER, next_number, LAST_SEQUENCE, SEQUENCE_MAX], &mut edit);

    for (number, size) in files {
        numbers(&[NEW_FILE, 0, *number, *size], &mut edit);
        for key in [SMALLEST_KEY, LARGEST_KEY] {
            numbers(&[key.len() as u64], &mut edit);
            edit.extend_from_slice(key);
        }
        numbers(&[0, SEQUENCE_MAX], &mut edit);
    }

    fs::write(directory.join("MANIFEST-000001"), log_record(&edit))
        .and_then(|()| fs::write(directory.join("CURRENT"), "MANIFEST-000001\n"))
        .map_err(Error::io("write a manifest in", directory))
}

/// Frames `record` as RocksDB's log writer does.
fn log_record(record: &[u8]) -> Vec<u8> {
    let mut log = Vec::new();
    let count = record.len().div_ceil(FRAGMENT_BYTES);
    for (index, fragment) in record.chunks(FRAGMENT_BYTES).enumerate() {
        let kind: u8 = match (index == 0, index + 1 == count) {
            (true, true) => 1,
            (true, false) => 2,
            (false, false) => 3,
            (false, true) => 4,
        };
        let checked = [&[kind][..], fragment].concat();
        log.extend(masked_crc32c(&checked).to_le_bytes());
        log.extend((fragment.len() as u16).to_le_bytes());
        log.extend(checked);
    }
    log
}

fn masked_crc32c(bytes: &[u8]) -> u32 {
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
    let crc = !bytes
        .iter()
        .fold(u32::MAX, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift));
    crc.rotate_right(15).wrapping_add(0xa282_ead8)
}
