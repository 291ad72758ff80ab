//! Walks the current version of each key, without copying it.

use super::row::{Meta, Object};
use super::{Bounds, key};
use crate::engine::{Cursor, Error, Read, Result};

/// A key, its metadata and its value.
pub type Entry<'a> = (&'a [u8], Meta, &'a [u8]);

/// A position among the current objects, in key order.
pub struct ObjectCursor<'a>(Box<dyn Cursor + 'a>);

impl<'a> ObjectCursor<'a> {
    /// Starts on the first key in `bounds`.
    pub fn new(view: &'a dyn Read, bounds: &Bounds) -> Result<Self> {
        view.cursor(&key::current(&bounds.start), &key::current(&bounds.end)).map(Self)
    }

    /// Returns `None` past the end.
    pub fn current(&mut self) -> Result<Option<Entry<'_>>> {
        let Some((row_key, row)) = self.0.current()? else { return Ok(None) };
        let (meta, value) = Object::split(row).ok_or_else(|| Error::bad_row("object", row_key))?;
        Ok(Some((key::current_user(row_key), meta, value)))
    }

    pub fn advance(&mut self) -> Result<()> {
        self.0.advance()
    }
}
