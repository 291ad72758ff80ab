//! Reads the current versions of keys.

use super::row::{Meta, Object, Value};
use super::{Bounds, blob, key};
use crate::engine::{Cursor, Error, Read, Result};

/// A key, its metadata and its value.
pub type Entry<'a> = (&'a [u8], Meta, &'a [u8]);

/// A key without its value.
pub struct KeyStat<'a> {
    pub key: &'a [u8],
    pub meta: Meta,
    pub value_bytes: usize,
}

/// Returns a key's metadata and the size of its value, without reading a blob.
pub fn stat(view: &dyn Read, user_key: &[u8]) -> Result<Option<(Meta, usize)>> {
    let row_key = key::current(user_key);
    let Some(row) = view.get(&row_key)? else { return Ok(None) };
    let (meta, value) = Object::split(&row).ok_or_else(|| Error::bad_row("object", &row_key))?;
    Ok(Some((meta, value.size())))
}

/// A position among the current objects, in key order. It copies no value but blobs.
pub struct ObjectCursor<'a> {
    view: &'a dyn Read,
    rows: Box<dyn Cursor + 'a>,
    blob: Vec<u8>,
}

impl<'a> ObjectCursor<'a> {
    /// Starts on the first key in `bounds`.
    pub fn new(view: &'a dyn Read, bounds: &Bounds) -> Result<Self> {
        let rows = view.cursor(&key::current(&bounds.start), &key::current(&bounds.end))?;
        Ok(Self { view, rows, blob: Vec::new() })
    }

    /// Returns `None` past the end.
    pub fn current(&mut self) -> Result<Option<Entry<'_>>> {
        let Some((row_key, row)) = self.rows.current()? else {
            return Ok(None);
        };

        let (meta, value) = Object::split(row).ok_or_else(|| Error::bad_row("object", row_key))?;
        let user_key = key::current_user(row_key);
        let value = match value {
            Value::Inline(value) => value,
            Value::Blob { .. } => {
                self.blob = blob::read(self.view, user_key, meta)?;
                &self.blob
            }
        };
        Ok(Some((user_key, meta, value)))
    }

    /// Like [`Self::current`], but reads no blob.
    pub fn current_stat(&mut self) -> Result<Option<KeyStat<'_>>> {
        let Some((row_key, row)) = self.rows.current()? else {
            return Ok(None);
        };
        let (meta, value) = Object::split(row).ok_or_else(|| Error::bad_row("object", row_key))?;
        Ok(Some(KeyStat {
            key: key::current_user(row_key),
            meta,
            value_bytes: value.size(),
        }))
    }

    pub fn advance(&mut self) -> Result<()> {
        self.rows.advance()
    }
}
