//! What a change counts against the quota of a prefix. An object is charged what its deletion will add to the change
//! log, so that deletes, which are never rejected, cannot raise the sum of the two.

use super::apply::ROW_OVERHEAD_BYTES;
use super::row::{Meta, Object};
use super::{Bounds, MvccState, ObjectCursor, key};
use crate::engine::{Error, Read, Result};

/// The effect of one change of a key.
#[derive(Debug, Clone, Copy, Default)]
pub struct Charge {
    /// The bytes of the new object, and of the one that it replaces.
    pub added: u64,
    pub removed: u64,
    /// The bytes that the compaction of `revision` frees.
    pub change_log: u64,
    pub revision: u64,
}

impl Charge {
    /// Returns the charge for a change from a value of `before` bytes to one of `after` bytes.
    pub fn new(key: &[u8], revision: u64, before: Option<usize>, after: Option<usize>) -> Self {
        let row = ROW_OVERHEAD_BYTES + key.len() as u64;

        // The deletion of an object will write an event row, and an undo row with its value.
        let object_bytes = |value_bytes: usize| 2 * row + value_bytes as u64;
        let removed = before.map_or(0, object_bytes);
        let added = after.map_or(0, object_bytes);

        // A create adds only an event row to the change log. Any other change moves the old object there.
        Self { added, removed, change_log: removed.max(row), revision }
    }
}

/// Calls `visit` with charges that add up to the objects and the change log in `bounds`, in no particular order.
pub fn charges(view: &dyn Read, bounds: &Bounds, mut visit: impl FnMut(&[u8], Charge)) -> Result<()> {
    let compacted = MvccState::load_counters(view)?.compact_revision;

    // A create leaves no undo row. Its event row is therefore counted with the first version of the object, wherever
    // that is now.
    let mut visit_version = |key: &[u8], meta: Meta, charge: Charge| {
        visit(key, charge);
        if meta.version == 1 && meta.mod_revision > compacted {
            visit(key, Charge::new(key, meta.mod_revision, None, None));
        }
    };

    let mut current = ObjectCursor::new(view, bounds)?;
    while let Some(stat) = current.current_stat()? {
        let create = Charge::new(stat.key, 0, None, Some(stat.value_bytes));
        visit_version(stat.key, stat.meta, Charge { change_log: 0, ..create });
        current.advance()?;
    }

    let (start, end) = key::undo_range(&bounds.start, &bounds.end);
    let mut undo = view.cursor(&start, &end)?;
    while let Some((row_key, row)) = undo.current()? {
        let parts = key::undo_parts(row_key).zip(Object::split(row));
        let ((key, revision), (meta, value)) = parts.ok_or_else(|| Error::bad_row("undo", row_key))?;
        // Compacted rows remain until they are cleaned up in the background.
        if revision > compacted {
            let change = Charge::new(&key, revision, Some(value.size()), None);
            visit_version(&key, meta, Charge { removed: 0, ..change });
        }
        undo.advance()?;
    }
    Ok(())
}
