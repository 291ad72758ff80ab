//! Damage to a RocksDB database that none of its checksums shows.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

use kuorum_storage_engine::{Batch, Engine, RocksEngine};

/// A record of a manifest begins with a checksum, a length of two bytes, and a type.
const HEADER_BYTES: usize = 7;
/// Only the records that add a table file are longer.
const SHORT_RECORD_BYTES: usize = 60;

/// Flips a bit in the length of the last record that adds a table file, which then looks like a torn write.
///
/// # Panics
/// If the database has no table file.
pub fn tear_manifest(database: &Path) {
    let path = database.join(fs::read_to_string(database.join("CURRENT")).unwrap().trim());
    let records = fs::read(&path).unwrap();
    let length = |offset: usize| usize::from(u16::from_le_bytes([records[offset + 4], records[offset + 5]]));
    let next = |offset: &usize| Some(offset + HEADER_BYTES + length(*offset)).filter(|next| *next < records.len());
    let offsets = std::iter::successors(Some(0), next);
    let high_byte = offsets.filter(|offset| length(*offset) > SHORT_RECORD_BYTES).last().unwrap() + 5;
    let file = fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(&[records[high_byte] ^ 0x40], high_byte as u64).unwrap();
}

/// Deletes a row of a closed database, and leaves the counters as they are.
///
/// # Panics
/// If the database cannot be written.
pub fn lose_row(database: &Path, key: &[u8]) {
    let engine = RocksEngine::open(database).unwrap();
    let mut batch = Batch::default();
    batch.delete(key);
    engine.write(batch).and_then(|()| engine.flush()).unwrap();
}
