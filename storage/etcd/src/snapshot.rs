//! etcd's database file, and its snapshot: the same file followed by its SHA-256.
//!
//! The bucket `key` is the history, with one row for each change, in revision order. `meta` has the revision of the
//! last compaction, and `lease` the leases.

mod reader;
#[cfg(test)]
mod tests;
mod writer;

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use aws_lc_rs::digest::{Context, Digest, SHA256};
pub use reader::Reader;
pub use writer::Writer;

use crate::bolt;

const KEY_BUCKET: &[u8] = b"key";
const META_BUCKET: &[u8] = b"meta";
const LEASE_BUCKET: &[u8] = b"lease";
const AUTH_BUCKET: &[u8] = b"auth";
const USERS_BUCKET: &[u8] = b"authUsers";

/// The keys in `meta` for the revisions of the last finished and the last started compaction, in key order.
const COMPACTION_KEYS: [&[u8]; 2] = [b"finishedCompactRev", b"scheduledCompactRev"];

const HASH_BYTES: usize = 32;

/// Returns whether the file starts as an etcd snapshot or database does. It may still be damaged.
pub fn is_etcd_file(path: &Path) -> io::Result<bool> {
    starts_with_magic(&File::open(path)?)
}

fn starts_with_magic(file: &File) -> io::Result<bool> {
    let mut start = Vec::new();
    file.take(32).read_to_end(&mut start)?;
    Ok(bolt::has_magic(&start))
}

/// Hashes the first `length` bytes of a file.
fn sha256(file: &File, length: u64) -> io::Result<Digest> {
    const CHUNK_BYTES: usize = 256 << 10;
    let mut hash = Context::new(&SHA256);
    let mut buffer = vec![0; CHUNK_BYTES];
    for offset in (0..length).step_by(CHUNK_BYTES) {
        let chunk = &mut buffer[..(length - offset).min(CHUNK_BYTES as u64) as usize];
        file.read_exact_at(chunk, offset)?;
        hash.update(chunk);
    }
    Ok(hash.finish())
}

/// The key of a row in the bucket `key`. Upstream: `mvcc.BucketKey`.
#[derive(Debug, Clone, Copy, Default)]
struct RowKey {
    revision: i64,
    /// Orders the changes of one transaction.
    index: i64,
    is_tombstone: bool,
}

impl RowKey {
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (revision, rest) = bytes.split_first_chunk()?;
        let (index, suffix) = rest.strip_prefix(b"_")?.split_first_chunk()?;
        let revision = i64::from_be_bytes(*revision);
        let index = i64::from_be_bytes(*index);
        let is_tombstone = suffix == b"t";
        (revision >= 0 && (is_tombstone || suffix.is_empty())).then_some(Self { revision, index, is_tombstone })
    }

    fn encode(self) -> Vec<u8> {
        let suffix: &[u8] = if self.is_tombstone { b"t" } else { b"" };
        [&self.revision.to_be_bytes()[..], b"_", &self.index.to_be_bytes(), suffix].concat()
    }
}
