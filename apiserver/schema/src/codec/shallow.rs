//! Reads valid JSON one level at a time, by offsets. A caller that walks a document in this way holds no tree of it,
//! which can take a hundred times as much memory as the text.

use std::ops::Range;

use crate::json_text::reader::Reader;
use crate::json_text::skip;
use crate::model::lazy::untyped_number;
use crate::value::{Array, Key, Map, Value};

/// A value whose members or items have not been read.
pub(crate) enum Shallow {
    Map,
    List,
    /// A scalar, or an empty map or list.
    Leaf(Value),
}

/// Reads the value at the offset `at`. Whatever is not JSON is null.
pub(crate) fn value(json: &str, at: usize) -> Shallow {
    let mut reader = reader_at(json, at);
    let leaf = match reader.peek() {
        open @ (b'{' | b'[') => {
            reader.advance();
            match (open, reader.peek()) {
                (_, b'}') => Some(Value::Object(Map::new())),
                (_, b']') => Some(Value::Array(Array::default())),
                (b'{', _) => return Shallow::Map,
                _ => return Shallow::List,
            }
        }
        b'"' => reader.string().ok().map(|text| Value::from(&*text)),
        b't' => Some(Value::Bool(true)),
        b'f' => Some(Value::Bool(false)),
        _ => reader.number().and_then(untyped_number).ok().map(Value::Number),
    };
    Shallow::Leaf(leaf.unwrap_or_default())
}

/// Returns the keys of the map at the offset `at`, each with the offset of its value.
pub(crate) fn members(json: &str, at: usize) -> Vec<(Key, usize)> {
    let mut reader = reader_at(json, at);
    let mut members = Vec::new();
    let _ = reader.expect(b'{');
    while reader.next_element(b'}', members.is_empty()).unwrap_or(false)
        && let Ok(key) = reader.key()
        && let Some(value) = skip_value(&mut reader)
    {
        members.push((Key::from(&*key), value.start));
    }
    members
}

/// Returns the next item of a list. `at` is the offset of the list, or the end of the previous item.
pub(crate) fn next_item(json: &str, at: usize) -> Option<Range<usize>> {
    let mut reader = reader_at(json, at);
    let is_first = reader.expect(b'[').is_ok();
    reader.next_element(b']', is_first).ok()?.then(|| skip_value(&mut reader))?
}

fn reader_at(json: &str, at: usize) -> Reader<'_> {
    let mut reader = Reader::new(json);
    reader.advance_by(at);
    reader
}

fn skip_value(reader: &mut Reader<'_>) -> Option<Range<usize>> {
    let first = reader.peek();
    let start = reader.position();
    match first {
        b'{' | b'[' => reader.advance_by(skip::container_len(reader.rest().as_bytes())?),
        _ => reader.skip(0).ok()?,
    }
    Some(start..reader.position())
}
