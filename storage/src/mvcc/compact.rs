//! Chooses how far to compact, and deletes the rows that a replicated compaction made unreadable. Each member
//! deletes them in the background, off the apply path. No read uses these rows, so the timing is not observable.

use super::row::EventRow;
use super::{MvccState, blob, key};
use crate::engine::{Batch, Engine, Error, Read, Result};

/// Maximum events per batch. A batch takes a few milliseconds, so it never delays apply for long.
pub const CLEAN_EVENTS_MAX: usize = 2_048;

/// Deletes up to about [`CLEAN_EVENTS_MAX`] event rows at or below `compact_revision`, with their undo rows and
/// blobs. Returns whether more remain.
pub fn clean(engine: &dyn Engine, compact_revision: u64) -> Result<bool> {
    let cleaned = match engine.get(key::CLEANED)? {
        Some(row) => {
            u64::from_le_bytes(row.as_slice().try_into().map_err(|_| Error::bad_row("cleaned", key::CLEANED))?)
        }
        None => 0,
    };
    if cleaned >= compact_revision {
        return Ok(false);
    }

    let mut batch = Batch::default();
    let mut reached = compact_revision;
    let mut more = false;

    {
        let mut seen = 0;
        let mut last = 0;
        let mut cursor = engine.cursor(&key::event(cleaned + 1, 0), &key::event(compact_revision + 1, 0))?;

        while let Some((row_key, row)) = cursor.current()? {
            let revision = key::event_revision(row_key).ok_or_else(|| Error::bad_row("event", row_key))?;
            // A batch ends only between revisions, because the progress is saved as a revision.
            if seen >= CLEAN_EVENTS_MAX && revision != last {
                reached = last;
                more = true;
                break;
            }

            let row = EventRow::decode(row).ok_or_else(|| Error::bad_row("event", row_key))?;
            if row.prev_revision != 0 {
                batch.delete(&key::undo(&row.key, revision));
            }

            blob::delete_replaced(&row, &mut batch);
            seen += 1;
            last = revision;
            cursor.advance()?;
        }
    }

    // The range starts where the last one ended. Range tombstones that overlap cost RocksDB's readers quadratic time.
    batch.delete_range(&key::event(cleaned + 1, 0), &key::event(reached + 1, 0));
    batch.put(key::CLEANED, &reached.to_le_bytes());
    engine.write(batch)?;
    Ok(more)
}

/// Deletes the whole change log, with the blobs to which only it refers.
pub fn delete_change_log(view: &dyn Read, batch: &mut Batch) -> Result<()> {
    let events_start = key::event(0, 0);
    let events_end = key::event(u64::MAX, u32::MAX);
    let mut cursor = view.cursor(&events_start, &events_end)?;
    while let Some((row_key, row)) = cursor.current()? {
        blob::delete_replaced(&EventRow::decode(row).ok_or_else(|| Error::bad_row("event", row_key))?, batch);
        cursor.advance()?;
    }

    let (undo_start, undo_end) = key::undo_table();
    batch.delete_range(&events_start, &events_end);
    batch.delete_range(&undo_start, &undo_end);
    Ok(())
}

/// Returns the oldest revision whose compaction is certain to leave at most `keep_bytes` of the change log.
pub fn compaction_target(view: &dyn Read, keep_bytes: u64) -> Result<u64> {
    let state = MvccState::load_counters(view)?;
    let floor = state.change_log_bytes.saturating_sub(keep_bytes);
    if floor <= state.change_log_floor {
        return Ok(state.compact_revision);
    }

    // Event rows hold the cumulative size of the change log, so a binary search finds the revision.
    let mut low = state.compact_revision + 1;
    let mut high = state.revision;
    let mut target = high;

    while low < high {
        let middle = low.midpoint(high);
        let Some((row_key, row)) = view.first(&key::event(middle, 0), &key::event(high, 0))? else {
            high = middle;
            continue;
        };
        let row = EventRow::decode(&row).ok_or_else(|| Error::bad_row("event", &row_key))?;

        // This is above `middle` where revisions were skipped.
        let revision = key::event_revision(&row_key).ok_or_else(|| Error::bad_row("event", &row_key))?;
        if row.change_log_bytes >= floor {
            target = revision;
            high = middle;
        } else {
            low = revision + 1;
        }
    }
    Ok(target)
}
