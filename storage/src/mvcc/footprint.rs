//! What each key counts against the quota and how often it was written, from one pass over its current and undo rows.

use super::apply::ROW_OVERHEAD_BYTES;
use super::row::{EventRow, Meta, Object};
use super::{Bounds, Error, MvccState, PrefixEnds, Result, key};
use crate::engine::{Error as EngineError, Read};

/// One key's share of the store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Footprint {
    /// False for a deleted key, of which only the change log remains.
    pub exists: bool,
    pub bytes: u64,
    pub change_log_bytes: u64,
    pub writes: u64,
}

impl Footprint {
    /// Counts the event row of a create, which is the one change that leaves no undo row.
    fn add_create(&mut self, key_bytes: u64, meta: Meta, compacted: u64, since: u64) {
        if meta.version == 1 && meta.mod_revision > compacted {
            self.change_log_bytes += ROW_OVERHEAD_BYTES + key_bytes;
            self.writes += u64::from(meta.mod_revision > since);
        }
    }
}

/// A change of a key at `revision`, with the metadata and size of the value that it replaced.
struct Undo {
    key: Vec<u8>,
    revision: u64,
    meta: Meta,
    value_bytes: u64,
}

/// Calls `visit` for each key in `bounds` that exists or is in the change log, in order, until it returns false. Writes
/// are counted after the revision `since`, as far as they are neither compacted nor before one of the `ends`. Returns
/// the view's counters.
pub fn footprints(
    view: &dyn Read,
    bounds: &Bounds,
    since: u64,
    ends: &PrefixEnds,
    mut visit: impl FnMut(&[u8], Footprint) -> bool,
) -> Result<MvccState> {
    let state = MvccState::load_counters(view)?;
    let mut current = view.cursor(&key::current(&bounds.start), &key::current(&bounds.end))?;
    let (undo_start, undo_end) = key::undo_range(&bounds.start, &bounds.end);
    let mut undo = view.cursor(&undo_start, &undo_end)?;
    let mut next_change = || -> Result<Option<Undo>> {
        let Some((row_key, row)) = undo.current()? else { return Ok(None) };
        let parts = key::undo_parts(row_key).zip(Object::split(row));
        let ((user_key, revision), (meta, value)) = parts.ok_or_else(|| EngineError::bad_row("undo", row_key))?;
        let change = Undo {
            key: user_key,
            revision,
            meta,
            value_bytes: value.size() as u64,
        };
        undo.advance()?;
        Ok(Some(change))
    };
    let mut change = next_change()?;
    let mut user_key = Vec::new();

    loop {
        let row = current.current()?;
        let keys = [row.map(|(row_key, _)| key::current_user(row_key)), change.as_ref().map(|change| &change.key[..])];
        let Some(next) = keys.into_iter().flatten().min() else {
            return Ok(state);
        };

        next.clone_into(&mut user_key);
        let compacted = state.compact_revision.max(ends.revision(&user_key));
        let mut footprint = Footprint::default();
        let key_bytes = user_key.len() as u64;
        if let Some((row_key, row)) = row.filter(|(row_key, _)| key::current_user(row_key) == user_key) {
            let (meta, value) = Object::split(row).ok_or_else(|| EngineError::bad_row("object", row_key))?;
            footprint.exists = true;
            footprint.bytes = key_bytes + value.size() as u64;
            footprint.add_create(key_bytes, meta, compacted, since);
            current.advance()?;
        }

        while let Some(Undo { revision, meta, value_bytes, .. }) = change.take_if(|change| change.key == user_key) {
            // Compacted rows remain until they are cleaned up in the background.
            if revision > compacted {
                footprint.change_log_bytes += 2 * (ROW_OVERHEAD_BYTES + key_bytes) + value_bytes;
                footprint.writes += u64::from(revision > since);
                footprint.add_create(key_bytes, meta, compacted, since);
            }
            change = next_change()?;
        }

        if footprint != Footprint::default() && !visit(&user_key, footprint) {
            return Ok(state);
        }
    }
}

/// Calls `visit` with each key under `prefix` that existed at `revision` and was deleted after it, until it returns
/// false. No value is read.
///
/// # Errors
/// If `revision` is compacted.
pub fn deletions(view: &dyn Read, prefix: &[u8], revision: u64, mut visit: impl FnMut(Vec<u8>) -> bool) -> Result<()> {
    let compacted = MvccState::load_counters(view)?.compact_revision;
    if revision < compacted {
        return Err(Error::Compacted { requested: revision, compacted });
    }

    let mut rows = view.cursor(&key::event(revision.saturating_add(1), 0), &key::event(u64::MAX, 0))?;
    while let Some((row_key, row)) = rows.current()? {
        let row = EventRow::decode(row).ok_or_else(|| EngineError::bad_row("event", row_key))?;
        if row.delete && row.create_revision <= revision && row.key.starts_with(prefix) && !visit(row.key) {
            break;
        }
        rows.advance()?;
    }
    Ok(())
}
