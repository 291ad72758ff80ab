//! Parses JSON without a schema, such as the body of a patch. It gives Go's error messages, records duplicate fields
//! and limits the depth.

use std::cell::RefCell;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::decode_any;
use crate::value::{Key, Members, Number, Value};

/// Maximum number of duplicate fields that are recorded, as in upstream's decoder.
const DUPLICATES_MAX: usize = 100;
/// Maximum length of a recorded path. Otherwise every error could repeat the document's longest key.
const PATH_BYTES_MAX: usize = 1024;

/// A parsed JSON document.
pub(crate) struct Document {
    /// The parsed value. The last of several duplicate fields wins.
    pub value: Value,
    /// The paths of duplicate fields, in the order of the text: `data.k`, `[0].value`.
    pub duplicates: Vec<String>,
}

/// Parses `json`. The error is the text Go's decoder gives.
pub(crate) fn parse(json: &[u8]) -> Result<Document, String> {
    parse_strictly(json).map_or_else(|| parse_leniently(json), Ok)
}

/// Parses strictly valid JSON. Returns `None` for anything else.
pub(crate) fn parse_strictly(json: &[u8]) -> Option<Document> {
    let parse = |tracks_path| {
        let context = Context { tracks_path, ..Context::default() };
        let mut deserializer = serde_json::Deserializer::from_slice(json);
        let value = Seed { context: &context }.deserialize(&mut deserializer).ok()?;
        deserializer.end().ok()?;
        Some(Document { value, duplicates: context.duplicates.into_inner() })
    };

    // Duplicates are rare, and tracking their paths costs more than parsing.
    parse(false).and_then(|document| {
        if document.duplicates.is_empty() {
            Some(document)
        } else {
            parse(true)
        }
    })
}

/// Falls back to the typed decoder, which accepts the same input as Go (unpaired surrogates, invalid UTF-8, more than
/// 128 levels) and rejects the rest with Go's messages. It is only the fallback because it does not record duplicates
/// in untyped values.
fn parse_leniently(json: &[u8]) -> Result<Document, String> {
    let value = decode_any(json).map_err(|error| error.to_string())?;
    Ok(Document { value, duplicates: Vec::new() })
}

#[derive(Default)]
struct Context {
    tracks_path: bool,
    /// The current path, as concatenated `.name` and `[index]` segments.
    path: RefCell<String>,
    duplicates: RefCell<Vec<String>>,
}

impl Context {
    /// Runs `inner` with `step` appended to the path.
    fn with_segment<T>(&self, step: fmt::Arguments<'_>, inner: impl FnOnce() -> T) -> T {
        if !self.tracks_path {
            return inner();
        }
        let before = self.path.borrow().len();

        // Writing to a string cannot fail.
        _ = fmt::Write::write_fmt(&mut *self.path.borrow_mut(), step);
        let result = inner();
        self.path.borrow_mut().truncate(before);
        result
    }

    fn record_duplicate(&self, name: &str) {
        let mut duplicates = self.duplicates.borrow_mut();
        if duplicates.len() < DUPLICATES_MAX {
            let path = self.path.borrow();
            let dot = if path.is_empty() { "" } else { "." };
            if path.len() + name.len() <= PATH_BYTES_MAX {
                duplicates.push(format!("{path}{dot}{name}"));
            }
        }
    }
}

#[derive(Clone, Copy)]
struct Seed<'c> {
    context: &'c Context,
}

impl<'de> DeserializeSeed<'de> for Seed<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Seed<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(Value::from(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(Value::from(value))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(Number::from_f64(value).map_or(Value::Null, Value::Number))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = self
            .context
            .with_segment(format_args!("[{}]", items.len()), || seq.next_element_seed(self))?
        {
            items.push(item);
        }
        Ok(items.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut fields = Members::default();
        while let Some(name) = map.next_key::<Key>()? {
            if fields.get(&name).is_some() {
                self.context.record_duplicate(&name);
            }

            let dot = if self.context.path.borrow().is_empty() { "" } else { "." };
            let value = self
                .context
                .with_segment(format_args!("{dot}{name}"), || map.next_value_seed(self))?;
            fields.insert(name, value);
        }
        Ok(Value::Object(fields.into()))
    }
}
