//! The keys of a range as they were at one revision: current rows, with newer changes undone.

use std::cmp::Ordering;
use std::collections::VecDeque;

use kuorum_proto::v1::KeyValue;

use super::row::Object;
use super::{Error, Result, blob, key};
use crate::engine::{Cursor, Error as EngineError, Read};

/// A read at an old revision proceeds in windows of current rows, and scans only the undo rows of one window at a time.
/// Without that bound, each page of a list would pass all older undo rows and tombstones up to the end of the range.
pub(super) const WINDOW_KEYS_MAX: usize = 512;
const WINDOW_BYTES_MAX: usize = 256 << 10;

/// `[start, end)` of user keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bounds {
    pub start: Vec<u8>,
    pub end: Vec<u8>,
}

impl Bounds {
    /// Creates bounds with the wire semantics: an empty `end` selects the single key `start`.
    pub fn new(start: &[u8], end: &[u8]) -> Self {
        if end.is_empty() {
            Self::single(start)
        } else {
            Self { start: start.to_vec(), end: end.to_vec() }
        }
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
    /// At the newest revision there is nothing to undo.
    is_newest: bool,
    /// The current rows that remain of the window.
    window: VecDeque<(Vec<u8>, Object)>,
    /// The undo rows of the window.
    undo: Option<UndoCursor<'a>>,
    /// The part of the range after the window.
    rest: Option<Bounds>,
}

/// A key of a range. Its blob, if it has one, has not been read.
pub struct RangeEntry<'a> {
    view: &'a dyn Read,
    key: Vec<u8>,
    object: Object,
}

impl RangeEntry<'_> {
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// The size of the key and the value.
    pub fn data_bytes(&self) -> usize {
        self.key.len() + self.object.value.size()
    }

    /// Reads the value.
    pub fn load(self) -> Result<KeyValue> {
        let meta = self.object.meta;
        let value = blob::value_of(self.view, &self.key, self.object)?;
        Ok(meta.key_value(self.key.into(), value))
    }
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
        Ok(Self {
            view,
            revision,
            current,
            is_newest: revision == newest,
            window: VecDeque::new(),
            undo: None,
            rest: Some(bounds.clone()),
        })
    }

    /// The next key, in order, with its value.
    pub fn next_key(&mut self) -> Result<Option<KeyValue>> {
        self.next_entry()?.map(RangeEntry::load).transpose()
    }

    /// The next key, in order.
    pub fn next_entry(&mut self) -> Result<Option<RangeEntry<'a>>> {
        while let Some((key, object)) = self.next_candidate()? {
            // A key with a later mod revision did not exist then.
            if object.meta.mod_revision <= self.revision {
                return Ok(Some(RangeEntry { view: self.view, key, object }));
            }
        }
        Ok(None)
    }

    fn next_candidate(&mut self) -> Result<Option<(Vec<u8>, Object)>> {
        if self.is_newest {
            return self.next_current();
        }

        loop {
            if let Some(candidate) = self.next_in_window()? {
                return Ok(Some(candidate));
            }
            let Some(rest) = self.rest.take() else { return Ok(None) };
            self.open_window(rest)?;
        }
    }

    fn next_current(&mut self) -> Result<Option<(Vec<u8>, Object)>> {
        let Some((row_key, row)) = self.current.current()? else {
            return Ok(None);
        };
        let object = Object::decode(row.to_vec()).ok_or_else(|| EngineError::bad_row("object", row_key))?;
        let user_key = key::current_user(row_key).to_vec();
        self.current.advance()?;
        Ok(Some((user_key, object)))
    }

    /// Merges the window's current and undo rows. An undo row replaces the current row of its key.
    fn next_in_window(&mut self) -> Result<Option<(Vec<u8>, Object)>> {
        let Some(undo) = &mut self.undo else { return Ok(None) };
        let order = match (&undo.pending, self.window.front()) {
            (None, _) => Ordering::Greater,
            (Some(_), None) => Ordering::Less,
            (Some((undone, _)), Some((current, _))) => undone.cmp(current),
        };

        if order.is_gt() {
            return Ok(self.window.pop_front());
        }
        if order.is_eq() {
            self.window.pop_front();
        }
        undo.take(self.revision)
    }

    /// Moves the window to the start of `bounds`.
    fn open_window(&mut self, mut bounds: Bounds) -> Result<()> {
        let mut bytes = 0;
        while self.window.len() < WINDOW_KEYS_MAX && bytes < WINDOW_BYTES_MAX {
            let Some((user_key, object)) = self.next_current()? else { break };
            bytes += if object.has_blob() { 0 } else { object.value.size() };
            self.window.push_back((user_key, object));
        }

        if let Some((row_key, _)) = self.current.current()? {
            let start = key::current_user(row_key).to_vec();
            let end = std::mem::replace(&mut bounds.end, start.clone());
            self.rest = Some(Bounds { start, end });
        }
        self.undo = Some(UndoCursor::new(self.view, &bounds, self.revision)?);
        Ok(())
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
        let Some((user_key, object)) = self.pending.take() else {
            return Ok(None);
        };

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
