//! Hashes all data readable at one revision, for the corruption check. Equivalent to etcd's HashKV.

use xxhash_rust::xxh3::Xxh3;

use super::range::{Bounds, RangeReader};
use super::{MvccState, Result};
use crate::engine::Read;

/// Hashes keys, values, revisions and versions at `revision`. `newest` and `compacted` are those of the view. Reads
/// every object: seconds for a big store, never on a hot path.
///
/// # Errors
/// As [`RangeReader::new`], and if keys of the newest revision are missing.
pub fn hash_at(view: &dyn Read, revision: u64, newest: u64, compacted: u64) -> Result<u64> {
    hash_and_visit(view, revision, newest, compacted, |_, _| {})
}

/// Like [`hash_at`], and calls `visit` with each key and its value, in order.
///
/// # Errors
/// As [`hash_at`].
pub fn hash_and_visit(
    view: &dyn Read,
    revision: u64,
    newest: u64,
    compacted: u64,
    mut visit: impl FnMut(&[u8], &[u8]),
) -> Result<u64> {
    let mut hash = Xxh3::new();
    hash.update(&revision.to_le_bytes());
    let mut range = RangeReader::new(view, &Bounds::everything(), revision, newest, compacted)?;
    let mut keys = 0;

    while let Some(kv) = range.next_key()? {
        keys += 1;
        visit(&kv.key, &kv.value);
        for bytes in [&kv.key, &kv.value] {
            hash.update(&(bytes.len() as u64).to_le_bytes());
            hash.update(bytes);
        }
        for number in [kv.create_revision, kv.mod_revision, kv.version] {
            hash.update(&number.to_le_bytes());
        }
    }

    if revision == newest {
        MvccState::load_counters(view)?.check_keys_found(keys)?;
    }
    Ok(hash.digest())
}
