//! Finds the plaintext that a state still has of keys that are now encrypted, so that a snapshot can leave it out
//! (`docs/decisions/storage.md`). It remains in the change log, and then in the dead rows of the engine's files.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use kuorum_proto::Prefix;

use super::row::{Object, Value};
use super::{Bounds, MvccState, RangeReader, Result, blob, clean, key, prefix_end};
use crate::engine::{Batch, Engine, Error, Read};

/// What the values of all encryption providers start with.
const ENCRYPTED_PREFIX: &[u8] = b"k8s:enc:";
/// Takes the place of a past value. No provider can decrypt it, so readers of every release report the version as
/// unreadable. Without the row, they would conclude that the object did not exist.
const WITHHELD: &[u8] = b"k8s:enc:withheld:v1:plaintext from before the encryption:";

/// The ranges of keys in which every current value is encrypted. Each reaches from one key with plaintext to the next,
/// so that it includes deleted keys.
#[derive(Default)]
pub struct EncryptedRanges {
    ranges: Vec<Bounds>,
    clusters: BTreeSet<Prefix>,
    /// The first possible key after the last one with plaintext.
    next_start: Vec<u8>,
}

/// An undo row with plaintext.
struct PastValue {
    key: Vec<u8>,
    replaced_at: u64,
    object: Object,
}

impl EncryptedRanges {
    /// Call this with every current key, in order.
    pub fn visit(&mut self, key: &[u8], value: &[u8]) {
        self.clusters.extend(Prefix::identified_by(key));
        let open = self.ranges.last_mut().filter(|range| range.start == self.next_start);
        if value.starts_with(ENCRYPTED_PREFIX) {
            if open.is_none() {
                self.ranges
                    .push(Bounds { start: self.next_start.clone(), ..Bounds::everything() });
            }
            return;
        }

        if let Some(range) = open {
            range.end = key.to_vec();
        }
        key.clone_into(&mut self.next_start);
        self.next_start.push(0);
    }

    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Returns the ranges of the rows that hold values of these keys, in order.
    pub fn rows(&self) -> Vec<Range<Vec<u8>>> {
        let ranges = self.ranges.iter().flat_map(|range| key::value_ranges(&range.start, &range.end));
        let mut rows = Vec::from_iter(ranges.map(|(start, end)| start..end));
        rows.sort_by(|a, b| a.start.cmp(&b.start));
        rows
    }

    /// Takes the plaintext of the re-encrypted resources out of the change log. Only a private copy may be changed so.
    ///
    /// A value that was deleted after its resource's last re-encryption stays, and so do those of a resource that still
    /// has plaintext. They may be what an operator saves the snapshot for, to undo a deletion.
    ///
    /// # Errors
    /// Storage failures.
    pub fn withhold_past_plaintext(&self, engine: &dyn Engine) -> Result<()> {
        let state = MvccState::load_counters(engine)?;
        while clean(engine, state.compact_revision)? {}

        for range in &self.ranges {
            let reencrypted = self.last_reencryptions(engine, &state, range)?;
            for (resource, revision) in reencrypted {
                let keys = Bounds::new(&resource, &prefix_end(&resource).unwrap_or_default());
                for_each_past_plaintext(engine, &keys, |past| {
                    if past.replaced_at <= revision {
                        engine.write(withhold(past))?;
                    }
                    Ok(())
                })?;
            }
        }
        Ok(())
    }

    /// Returns the last revision that has replaced plaintext by ciphertext, for each resource that lies within `range`.
    fn last_reencryptions(&self, view: &dyn Read, state: &MvccState, range: &Bounds) -> Result<BTreeMap<Vec<u8>, u64>> {
        let mut revisions = BTreeMap::new();
        for_each_past_plaintext(view, range, |past| {
            let Some(resource) = self.resource_within(range, &past.key) else {
                return Ok(());
            };

            let key = Bounds::single(&past.key);
            let mut next = RangeReader::new(view, &key, past.replaced_at, state.revision, state.compact_revision)?;
            if next.next_key()?.is_some_and(|next| next.value.starts_with(ENCRYPTED_PREFIX)) {
                let last = revisions.entry(resource.to_vec()).or_insert(0);
                *last = past.replaced_at.max(*last);
            }
            Ok(())
        })?;
        Ok(revisions)
    }

    /// Returns the `PREFIX/GROUP/RESOURCE/` of `key`, if `range` has all keys that start with it.
    fn resource_within<'a>(&self, range: &Bounds, key: &'a [u8]) -> Option<&'a [u8]> {
        let relative = Prefix::owner(&self.clusters, key)?.as_bytes().len();
        let last_slash = (relative..key.len()).filter(|at| key[*at] == b'/').nth(1)?;
        let resource = &key[..=last_slash];
        (range.start.as_slice() <= resource && prefix_end(resource)? <= range.end).then_some(resource)
    }
}

fn for_each_past_plaintext(
    view: &dyn Read,
    keys: &Bounds,
    mut visit: impl FnMut(PastValue) -> Result<()>,
) -> Result<()> {
    let (start, end) = key::undo_range(&keys.start, &keys.end);
    let mut rows = view.cursor(&start, &end)?;
    while let Some((row_key, row)) = rows.current()? {
        let parts = key::undo_parts(row_key).zip(Object::decode(row.to_vec()));
        let ((key, replaced_at), object) = parts.ok_or_else(|| Error::bad_row("undo", row_key))?;
        if !blob::value_of(view, &key, object.clone())?.starts_with(ENCRYPTED_PREFIX) {
            visit(PastValue { key, replaced_at, object })?;
        }
        rows.advance()?;
    }
    Ok(())
}

fn withhold(PastValue { key, replaced_at, object }: PastValue) -> Batch {
    let mut batch = Batch::default();
    if object.has_blob() {
        batch.delete(&key::blob(&key, object.meta.mod_revision));
    }

    let mut row = Vec::new();
    Object { value: Value::Inline(Bytes::from_static(WITHHELD)), ..object }.encode(&mut row);
    batch.put(&key::undo(&key, replaced_at), &row);
    batch
}
