//! An element of a field path: a struct or map member, or a list item. Upstream: `PathElement`.
//!
//! Serialized as `f:<name>`, `k:{"<key field>":<value>,…}` (key fields sorted by name), `v:<value>` or `i:<index>`.

use std::cmp::Ordering;
use std::fmt;

use crate::bug::OrReportBug;
use crate::{Map, Number, Value};

use crate::codec;
use crate::gofmt;
use crate::value::Str;

/// A path element, parsed from its serialized form.
#[derive(Debug, Clone, PartialEq)]
pub enum PathElement<'k> {
    /// A field of a struct or an entry of a map.
    Field(&'k str),
    /// An item of a keyed list: its key fields, sorted by name.
    Key(Map),
    /// An item of a set.
    Value(Value),
    /// An item of a list without keys.
    Index(i64),
}

impl<'k> PathElement<'k> {
    /// Parses a serialized element. Returns `Ok(None)` for an unknown element type, which callers skip.
    ///
    /// # Errors
    /// The text is not a path element. The message is upstream's where it has one.
    pub fn parse(text: &'k str) -> Result<Option<Self>, String> {
        let (Some(prefix), Some(b':')) = (text.as_bytes().first(), text.as_bytes().get(1)) else {
            return Err(if text.len() < 2 {
                "key must be 2 characters long:".to_owned()
            } else {
                format!("missing colon: {text}")
            });
        };

        let rest = text.get(2..).unwrap_or_default();
        let json = || serde_json::from_str::<Value>(rest).map_err(|error| error.to_string());
        Ok(Some(match prefix {
            b'f' => PathElement::Field(rest),
            b'v' => PathElement::Value(json()?),
            b'k' => match json()? {
                Value::Object(fields) => PathElement::Key(fields),
                _ => return Err(format!("not a key: {text}")),
            },
            b'i' => PathElement::Index(rest.parse().map_err(|_| format!("not an index: {text}"))?),
            _ => return Ok(None),
        }))
    }

    /// Returns the canonical serialized form.
    pub fn serialize(&self) -> String {
        match self {
            PathElement::Field(name) => field_key(name).into(),
            PathElement::Key(fields) => item_key_from_fields(fields.iter().map(|(name, value)| (name.as_str(), value))),
            PathElement::Value(value) => value_key(value),
            PathElement::Index(index) => format!("i:{index}"),
        }
    }

    fn rank(&self) -> u8 {
        match self {
            PathElement::Field(_) => 0,
            PathElement::Key(_) => 1,
            PathElement::Value(_) => 2,
            PathElement::Index(_) => 3,
        }
    }

    /// The order in which sets are printed: fields, keys, values, indices; numbers by their value.
    pub fn compare(&self, other: &PathElement<'_>) -> Ordering {
        match (self, other) {
            (PathElement::Field(a), PathElement::Field(b)) => a.cmp(b),
            (PathElement::Key(a), PathElement::Key(b)) => compare_fields(a, b),
            (PathElement::Value(a), PathElement::Value(b)) => compare_values(a, b),
            (PathElement::Index(a), PathElement::Index(b)) => a.cmp(b),
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

/// Formats the element for error messages: `.spec`, `[name="a"]`, `[="x"]`, `[0]`.
impl fmt::Display for PathElement<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PathElement::Field(name) => write!(f, ".{name}"),
            PathElement::Key(fields) => {
                f.write_str("[")?;
                for (at, (name, value)) in fields.iter().enumerate() {
                    let comma = if at > 0 { "," } else { "" };
                    write!(f, "{comma}{name}={}", format_value(value))?;
                }
                f.write_str("]")
            }
            PathElement::Value(value) => write!(f, "[={}]", format_value(value)),
            PathElement::Index(index) => write!(f, "[{index}]"),
        }
    }
}

/// The key of a field or map entry in a set.
pub(crate) fn field_key(name: &str) -> Str {
    let mut key = Str::const_new("f:");
    key.push_str(name);
    key
}

/// The key of an item of a set.
pub(crate) fn value_key(value: &Value) -> String {
    let mut text = b"v:".to_vec();
    print_in_key(value, &mut text);
    String::from_utf8(text).or_report_bug()
}

/// The key of an item of a keyed list, from its key fields in the order of their names.
pub(crate) fn item_key_from_fields<'a>(fields: impl Iterator<Item = (&'a str, &'a Value)>) -> String {
    let mut text = Vec::with_capacity(48);
    text.extend_from_slice(b"k:{");
    for (at, (name, value)) in fields.enumerate() {
        if at > 0 {
            text.push(b',');
        }
        codec::print_text(name, &mut text);
        text.push(b':');
        print_in_key(value, &mut text);
    }

    text.push(b'}');
    String::from_utf8(text).or_report_bug()
}

/// Prints JSON as upstream's encoder of keys does, which pads an exponent to two digits.
fn print_in_key(value: &Value, text: &mut Vec<u8>) {
    codec::print_with(value, text, &|value: &Value, text: &mut Vec<u8>| {
        let tiny = value.as_f64().filter(|number| number.abs() < 1e-6);
        tiny.inspect(|number| text.extend_from_slice(gofmt::format_float(*number).as_bytes()))
            .is_some()
    });
}

/// Formats a value for error messages.
fn format_value(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::String(text) => gofmt::quote(text),
        Value::Array(items) => format!("[{}]", items.iter().map(format_value).collect::<Vec<_>>().join(",")),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| format!("{name}={}", format_value(value)))
            .collect(),
        other => gofmt::format_value(other),
    }
}

fn compare_fields(a: &Map, b: &Map) -> Ordering {
    let fields = a
        .iter()
        .zip(b)
        .map(|((x, v), (y, w))| x.cmp(y).then_with(|| compare_values(v, w)));
    fields
        .into_iter()
        .find(|order| order.is_ne())
        .unwrap_or_else(|| a.len().cmp(&b.len()))
}

/// A total order over values of any type: numbers, strings, booleans, lists, maps, null.
fn compare_values(a: &Value, b: &Value) -> Ordering {
    fn rank(value: &Value) -> u8 {
        match value {
            Value::Number(_) => 0,
            Value::String(_) => 1,
            Value::Bool(_) => 2,
            Value::Array(_) => 3,
            Value::Object(_) => 4,
            Value::Null => 5,
        }
    }

    match (a, b) {
        (Value::Number(a), Value::Number(b)) => compare_numbers(a, b),
        (Value::String(a), Value::String(b)) => a.cmp(b),
        (Value::Bool(a), Value::Bool(b)) => a.cmp(b),
        (Value::Array(a), Value::Array(b)) => {
            let items = a.iter().zip(b).map(|(x, y)| compare_values(x, y));
            items
                .into_iter()
                .find(|order| order.is_ne())
                .unwrap_or_else(|| a.len().cmp(&b.len()))
        }
        (Value::Object(a), Value::Object(b)) => compare_fields(a, b),
        _ => rank(a).cmp(&rank(b)),
    }
}

fn compare_numbers(a: &Number, b: &Number) -> Ordering {
    match (a.as_i64(), b.as_i64()) {
        (Some(a), Some(b)) => a.cmp(&b),
        _ => a.as_f64().unwrap_or_default().total_cmp(&b.as_f64().unwrap_or_default()),
    }
}
