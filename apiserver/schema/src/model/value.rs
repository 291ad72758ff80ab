//! The object model: one tree for built-in kinds and custom resources, in JSON and protobuf alike.
//!
//! Lists and maps are shared between clones and copied on write, so an update costs what it changes. The lists and maps
//! of a stored object stay unparsed until they are read ([`codec::stored`](crate::codec::stored)). Rules access the
//! fields of built-in types through [`api`](crate::api).

mod array;
mod convert;
mod key;
mod macros;
mod map;
mod members;
mod serialization;
mod shared;

use std::ops::{Index, IndexMut};

pub use array::Array;
pub use convert::ToValue;
pub use key::{AsKey, Key, Name, name};
pub use map::{Entry, Map};
pub use members::IntoIter;
pub(crate) use members::Members;
pub use serde_json::Number;
pub use serialization::{from_value, to_value};

use super::lazy::Source;

/// A string value. Up to 24 bytes need no allocation.
pub type Str = compact_str::CompactString;

/// An object, or any part of one.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub enum Value {
    #[default]
    Null,
    Bool(bool),
    Number(Number),
    String(Str),
    Array(Array),
    Object(Map),
}

static NULL: Value = Value::Null;

impl Value {
    /// Returns a member of an object.
    #[inline]
    pub fn get(&self, key: impl AsKey) -> Option<&Value> {
        self.as_object()?.get(key)
    }

    pub fn get_mut(&mut self, key: impl AsKey) -> Option<&mut Value> {
        self.as_object_mut()?.get_mut(key)
    }

    /// Returns a field of a built-in type, or `Null` if it is absent.
    pub fn member(&self, name: Name) -> &Value {
        self.get(name).unwrap_or(&NULL)
    }

    /// Like indexing, but a list, map or byte string that the request sent empty is returned instead of `Null`. Go
    /// tells those from nil until the object is stored. They take no part in equality, iteration or encoding.
    pub fn as_sent(&self, key: impl AsKey) -> &Value {
        let empty = || Some(self.as_object()?.0.empty_members()?.get(&key)?.1);
        self.get(&key).or_else(empty).unwrap_or(&NULL)
    }

    /// Returns whether [`Value::as_sent`] reveals a field at any depth. For Go's `reflect.DeepEqual`, the value then
    /// differs from every stored one.
    pub fn has_sent_empty(&self) -> bool {
        match self {
            _ if self.is_stored() => false,
            Value::Object(members) => {
                let mut empty = members.0.empty_members().into_iter().flat_map(Members::iter);
                empty.any(|(key, _)| !members.contains_key(key)) || members.values().any(Value::has_sent_empty)
            }
            Value::Array(items) => items.iter().any(Value::has_sent_empty),
            _ => false,
        }
    }

    /// Sets a field of a built-in type, or removes it if `value` is `Null`.
    pub fn set_member(&mut self, name: Name, value: Value) {
        if !value.is_null() {
            self[name] = value;
        } else if let Value::Object(members) = self {
            members.remove(name);
        }
    }

    /// Returns the value at a JSON pointer (RFC 6901).
    pub fn pointer(&self, pointer: &str) -> Option<&Value> {
        pointer_tokens(pointer)?.try_fold(self, |value, token| match value {
            Value::Array(items) => items.get(token.parse::<usize>().ok()?),
            _ => value.get(token),
        })
    }

    pub fn pointer_mut(&mut self, pointer: &str) -> Option<&mut Value> {
        pointer_tokens(pointer)?.try_fold(self, |value, token| match value {
            Value::Array(items) => items.get_mut(token.parse::<usize>().ok()?),
            _ => value.get_mut(token),
        })
    }

    /// Replaces the value with `Null`, and returns it.
    pub fn take(&mut self) -> Value {
        std::mem::take(self)
    }

    /// Returns whether this list or map is an unmodified part of a stored object, which has been defaulted and
    /// validated before.
    pub fn is_stored(&self) -> bool {
        self.source().is_some()
    }

    /// Returns whether two lists or maps are known to be equal without visiting their contents.
    pub fn is_shared_with(&self, other: &Value) -> bool {
        match (self, other) {
            (Value::Array(a), Value::Array(b)) => a.0.is_shared_with(&b.0),
            (Value::Object(a), Value::Object(b)) => a.0.is_shared_with(&b.0),
            _ => false,
        }
    }

    /// Returns the JSON of a value that [`Value::is_stored`].
    pub fn stored_json(&self) -> Option<&str> {
        self.source().map(Source::text)
    }

    #[inline]
    pub(crate) fn source(&self) -> Option<&Source> {
        match self {
            Value::Array(items) => items.0.source(),
            Value::Object(members) => members.0.source(),
            _ => None,
        }
    }

    /// Attaches to a list or map the text from which it was parsed.
    pub(crate) fn with_source(self, source: Source) -> Value {
        match self {
            Value::Array(items) => Value::Array(Array(items.0.with_source(source))),
            Value::Object(members) => Value::Object(Map(members.0.with_source(source))),
            scalar => scalar,
        }
    }

    /// Returns whether the value is neither `null` nor an empty string, list or map.
    #[inline]
    pub fn is_set(&self) -> bool {
        match self {
            Value::Null => false,
            Value::String(text) => !text.is_empty(),
            Value::Array(items) => !items.is_empty(),
            Value::Object(members) => !members.is_empty(),
            Value::Bool(_) | Value::Number(_) => true,
        }
    }

    #[inline]
    pub fn as_object(&self) -> Option<&Map> {
        if let Value::Object(members) = self { Some(members) } else { None }
    }

    #[inline]
    pub fn as_object_mut(&mut self) -> Option<&mut Map> {
        if let Value::Object(members) = self { Some(members) } else { None }
    }

    #[inline]
    pub fn as_array(&self) -> Option<&Vec<Value>> {
        if let Value::Array(items) = self { Some(items) } else { None }
    }

    pub fn as_array_mut(&mut self) -> Option<&mut Vec<Value>> {
        if let Value::Array(items) = self { Some(items) } else { None }
    }

    #[inline]
    pub fn as_str(&self) -> Option<&str> {
        if let Value::String(text) = self { Some(text) } else { None }
    }

    #[inline]
    pub fn as_bool(&self) -> Option<bool> {
        if let Value::Bool(value) = self { Some(*value) } else { None }
    }

    #[inline]
    pub fn as_number(&self) -> Option<&Number> {
        if let Value::Number(number) = self { Some(number) } else { None }
    }

    #[inline]
    pub fn as_i64(&self) -> Option<i64> {
        self.as_number()?.as_i64()
    }

    pub fn as_u64(&self) -> Option<u64> {
        self.as_number()?.as_u64()
    }

    pub fn as_f64(&self) -> Option<f64> {
        self.as_number()?.as_f64()
    }

    #[inline]
    pub fn is_null(&self) -> bool {
        matches!(self, Value::Null)
    }

    pub fn is_boolean(&self) -> bool {
        matches!(self, Value::Bool(_))
    }

    pub fn is_number(&self) -> bool {
        matches!(self, Value::Number(_))
    }

    pub fn is_string(&self) -> bool {
        matches!(self, Value::String(_))
    }

    pub fn is_array(&self) -> bool {
        matches!(self, Value::Array(_))
    }

    pub fn is_object(&self) -> bool {
        matches!(self, Value::Object(_))
    }
}

fn pointer_tokens(pointer: &str) -> Option<impl Iterator<Item = String>> {
    let mut tokens = pointer.split('/');
    (tokens.next() == Some("")).then(|| tokens.map(|token| token.replace("~1", "/").replace("~0", "~")))
}

/// Reads a member. An absent one is `Null`.
impl<K: AsKey> Index<K> for Value {
    type Output = Value;

    fn index(&self, key: K) -> &Value {
        self.get(key).unwrap_or(&NULL)
    }
}

/// Writes a member. Anything but an object is replaced with one.
impl<K: AsKey> IndexMut<K> for Value {
    fn index_mut(&mut self, key: K) -> &mut Value {
        match self {
            Value::Object(members) => members.entry(key.to_key()).or_insert(Value::Null),
            other => {
                *other = Value::Object(Map::new());
                &mut other[key]
            }
        }
    }
}

/// Reads an item. An absent one is `Null`.
impl Index<usize> for Value {
    type Output = Value;

    fn index(&self, index: usize) -> &Value {
        self.as_array().and_then(|items| items.get(index)).unwrap_or(&NULL)
    }
}

/// Writes an item. Like a slice, this panics if there is none.
impl IndexMut<usize> for Value {
    fn index_mut(&mut self, index: usize) -> &mut Value {
        &mut self.as_array_mut().map(Vec::as_mut_slice).unwrap_or_default()[index]
    }
}

#[cfg(test)]
mod tests;
