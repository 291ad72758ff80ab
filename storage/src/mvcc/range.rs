//! The keys of a range as they were at one revision: current rows, with newer changes undone.

use std::cmp::Ordering;

use kuorum_proto::v1::KeyValue;

use super::row::Object;
use super::{Error, Result, blob, key};
use crate::engine::{Cursor, Error as EngineError, Read};

/// `[start, end)` of user keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bounds {
    pub start: Vec<u8>,
    pub end: Vec<u8>,
}

impl Bounds {
    /// Creates bounds with the wire semantics: an empty `end` selects the single key `start`.
    pub fn new(start: &[u8], end: &[u8]) -> Self {
        if end.is_empty() { Self::single(start) } else { Self { start: start.to_vec(), end: end.to_vec() } }
    }

    pub fn single(key: &[u8]) -> Self {
        let mut end = key.to_vec();
        end.push(0);
        Self { start: key.to_vec(), end }
    }

    pub fn everything() -> Self {
        Self { start: Vec::new(), end: vec![0xff; super::KEY_BYTES_MAX + 1] }
    }
}

/// Walks a range at one revision. All reads must come from one view.
pub struct RangeReader<'a> {
    view: &'a dyn Read,
    revision: u64,
    current: Box<dyn Cursor + 'a>,
    /// `None` when the revision is the newest: there is nothing to undo.
    undo: Option<UndoCursor<'a>>,
}

impl<'a> RangeReader<'a> {
    /// `newest` and `compacted` are the revisions of the view.
    ///
    /// # Errors
    /// A revision outside `compacted..=newest`. The compact revision itself can still be read.
    pub fn new(view: &'a dyn Read, bounds: &Bounds, revision: u64, newest: u64, compacted: u64) -> Result<Self> {
        if revision > newest {
            return Err(Error::Future { requested: revision, current: newest });
        }
        if revision < compacted {
            return Err(Error::Compacted { requested: revision, compacted });
        }
        let current = view.cursor(&key::current(&bounds.start), &key::current(&bounds.end))?;
        let undo = if revision == newest { None } else { Some(UndoCursor::new(view, bounds, revision)?) };
        Ok(Self { view, revision, current, undo })
    }

    /// The next key, in order.
    pub fn next_key(&mut self) -> Result<Option<KeyValue>> {
        loop {
            let undone = self.undo.as_ref().and_then(|u| u.pending.as_ref()).map(|(user_key, _)| user_key.as_slice());
            let current = self.current.current()?;
            let order = match (undone, &current) {
                (None, None) => return Ok(None),
                (None, Some(_)) => Ordering::Greater,
                (Some(_), None) => Ordering::Less,
                (Some(undone), Some((row_key, _))) => undone.cmp(key::current_user(row_key)),
            };
            let candidate = if let (Ordering::Greater, Some((row_key, row))) = (order, current) {
                let object = Object::decode(row.to_vec()).ok_or_else(|| EngineError::bad_row("object", row_key))?;
                let candidate = (key::current_user(row_key).to_vec(), object);
                self.current.advance()?;
                Some(candidate)
            } else {
                if order.is_eq() {
                    self.current.advance()?;
                }
                match &mut self.undo {
                    Some(undo) => undo.take(self.revision)?,
                    None => None,
                }
            };
            // A key with a later mod revision did not exist then.
            if let Some((user_key, object)) = candidate.filter(|(_, object)| object.meta.mod_revision <= self.revision)
            {
                let (meta, value) = (object.meta, blob::value_of(self.view, &user_key, object)?);
                return Ok(Some(meta.key_value(user_key.into(), value)));
            }
        }
    }
}

/// Yields, for each key changed after a revision, the undo row of the oldest such change. That row is the key's state
/// at the revision.
struct UndoCursor<'a> {
    rows: Box<dyn Cursor + 'a>,
    pending: Option<(Vec<u8>, Object)>,
}

impl<'a> UndoCursor<'a> {
    fn new(view: &'a dyn Read, bounds: &Bounds, revision: u64) -> Result<Self> {
        let (start, end) = key::undo_range(&bounds.start, &bounds.end);
        let mut cursor = Self { rows: view.cursor(&start, &end)?, pending: None };
        cursor.seek_change_after(revision)?;
        Ok(cursor)
    }

    /// Moves to the first row, from here on, of a change after the revision.
    fn seek_change_after(&mut self, revision: u64) -> Result<()> {
        while let Some((row_key, row)) = self.rows.current()? {
            let (user_key, changed) = key::undo_parts(row_key).ok_or_else(|| EngineError::bad_row("undo", row_key))?;
            if changed > revision {
                let object = Object::decode(row.to_vec()).ok_or_else(|| EngineError::bad_row("undo", row_key))?;
                self.pending = Some((user_key, object));
                return Ok(());
            }
            self.rows.advance()?;
        }
        Ok(())
    }

    /// Returns the current key's previous state and advances to the next key.
    fn take(&mut self, revision: u64) -> Result<Option<(Vec<u8>, Object)>> {
        let Some((user_key, object)) = self.pending.take() else { return Ok(None) };
        while let Some((row_key, _)) = self.rows.current()? {
            let (other, _) = key::undo_parts(row_key).ok_or_else(|| EngineError::bad_row("undo", row_key))?;
            if other != user_key {
                break;
            }
            self.rows.advance()?;
        }
        self.seek_change_after(revision)?;
        Ok(Some((user_key, object)))
    }
}
