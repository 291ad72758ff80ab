//! Conversions from Rust's types to values, and comparisons with them.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Array, AsKey, Key, Map, Members, Name, Number, Str, Value};

/// Converts by reference, for [`json!`](crate::json).
pub trait ToValue {
    fn to_value(&self) -> Value;
}

impl Value {
    /// Builds an object for [`json!`](crate::json). It is not generic, so that each use of the macro compiles quickly.
    #[doc(hidden)]
    pub fn from_members(pairs: &mut [(&str, Value)]) -> Value {
        let mut members = Members::for_fields(pairs.len());
        for (key, value) in pairs {
            members.insert(Key::from(*key), value.take());
        }
        Value::Object(members.into())
    }
}

macro_rules! conversions {
    ($($($from:ty),+ => |$value:ident| $convert:expr;)*) => {$($(
        impl From<$from> for Value {
            #[inline]
            fn from($value: $from) -> Value {
                $convert
            }
        }

        impl ToValue for $from {
            fn to_value(&self) -> Value {
                Clone::clone(self).into()
            }
        }
    )+)*};
}

conversions! {
    bool => |value| Value::Bool(value);
    i8, i16, i32, i64, u8, u16, u32, u64, usize => |number| Value::Number(number.into());
    f64 => |number| Number::from_f64(number).map_or(Value::Null, Value::Number);
    Number => |number| Value::Number(number);
    Str => |text| Value::String(text);
    String, Cow<'_, str> => |text| Value::String(text.into());
    Key, Name => |key| key.as_str().into();
    Array => |items| Value::Array(items);
    Map => |members| Value::Object(members);
}

impl From<&str> for Value {
    #[inline]
    fn from(text: &str) -> Value {
        Value::String(text.into())
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Value {
        value.map_or(Value::Null, Into::into)
    }
}

impl<T: Into<Value>> From<Vec<T>> for Value {
    fn from(items: Vec<T>) -> Value {
        items.into_iter().collect()
    }
}

impl<T: ToValue> From<&[T]> for Value {
    fn from(items: &[T]) -> Value {
        items.to_value()
    }
}

impl<T: Into<Value>> FromIterator<T> for Value {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Value {
        Value::Array(items.into_iter().map(Into::into).collect())
    }
}

impl<K: Into<Key>, V: Into<Value>> FromIterator<(K, V)> for Value {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(members: I) -> Value {
        Value::Object(members.into_iter().map(|(key, value)| (key, value.into())).collect())
    }
}

impl ToValue for Value {
    fn to_value(&self) -> Value {
        self.clone()
    }
}

impl ToValue for str {
    fn to_value(&self) -> Value {
        self.into()
    }
}

impl<T: ToValue> ToValue for Option<T> {
    fn to_value(&self) -> Value {
        self.as_ref().map_or(Value::Null, T::to_value)
    }
}

impl<K: AsKey, V: ToValue> ToValue for BTreeMap<K, V> {
    fn to_value(&self) -> Value {
        self.iter().map(|(key, value)| (key.to_key(), value.to_value())).collect()
    }
}

impl<T: ToValue, const N: usize> ToValue for [T; N] {
    fn to_value(&self) -> Value {
        self.as_slice().to_value()
    }
}

macro_rules! sequences {
    ($($sequence:ty),*) => {$(
        impl<T: ToValue> ToValue for $sequence {
            fn to_value(&self) -> Value {
                self.iter().map(T::to_value).collect()
            }
        }
    )*};
}

sequences!([T], Vec<T>, BTreeSet<T>);

macro_rules! pointers {
    ($($pointer:ty),*) => {$(
        impl<T: ToValue + ?Sized> ToValue for $pointer {
            fn to_value(&self) -> Value {
                T::to_value(self)
            }
        }
    )*};
}

pointers!(&T, &mut T, Box<T>, Arc<T>);

macro_rules! comparisons {
    ($($($other:ty),+ => |$value:ident, $operand:ident| $equal:expr;)*) => {$($(
        impl PartialEq<$other> for Value {
            fn eq(&self, $operand: &$other) -> bool {
                let $value = self;
                $equal
            }
        }
    )+)*};
}

comparisons! {
    str, &str, String => |value, text| value.as_str() == Some(text);
    bool => |value, flag| value.as_bool() == Some(*flag);
    i32, i64, u16, u32, u64, usize => |value, number| value.as_number() == Some(&Number::from(*number));
    f64 => |value, number| value.as_f64() == Some(*number);
}

macro_rules! comparisons_by_reference {
    ($($other:ty),*) => {$(
        impl PartialEq<$other> for &Value {
            fn eq(&self, other: &$other) -> bool {
                **self == *other
            }
        }
    )*};
}

comparisons_by_reference!(bool, i32, i64, u64);
