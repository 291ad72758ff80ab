//! What accessors return: scalars, and typed views of lists and maps.

use std::marker::PhantomData;

use super::Struct;
use crate::value::{AsKey, ToValue, Value};

/// Reads a value as the type of its field. A value of another type reads as unset.
pub trait FromValue<'a> {
    fn from_value(value: &'a Value) -> Self;
}

macro_rules! scalars {
    ($($scalar:ty: $read:ident),*) => {$(
        impl<'a> FromValue<'a> for $scalar {
            #[inline]
            fn from_value(value: &'a Value) -> Self {
                value.$read().unwrap_or_default()
            }
        }

        impl<'a> FromValue<'a> for Option<$scalar> {
            #[inline]
            fn from_value(value: &'a Value) -> Self {
                value.$read()
            }
        }
    )*};
}

scalars!(&'a str: as_str, bool: as_bool, i64: as_i64, f64: as_f64);

impl<'a> FromValue<'a> for &'a Value {
    #[inline]
    fn from_value(value: &'a Value) -> Self {
        value
    }
}

impl<'a, T: Struct> FromValue<'a> for &'a T {
    #[inline]
    fn from_value(value: &'a Value) -> Self {
        T::ref_cast(value)
    }
}

/// A list whose items are read as `T`.
pub struct Items<'a, T>(&'a Value, PhantomData<T>);

/// A map whose values are read as `T`.
pub struct Entries<'a, T>(&'a Value, PhantomData<T>);

macro_rules! collections {
    ($($collection:ident),*) => {$(
        impl<'a, T> $collection<'a, T> {
            pub fn of(value: &'a Value) -> Self {
                $collection(value, PhantomData)
            }

            /// Returns the untyped value, which is `Null` if the field is unset.
            pub fn raw(self) -> &'a Value {
                self.0
            }

            pub fn is_empty(self) -> bool {
                !self.0.is_set()
            }
        }

        impl<'a, T> FromValue<'a> for $collection<'a, T> {
            #[inline]
            fn from_value(value: &'a Value) -> Self {
                Self::of(value)
            }
        }

        impl<T> Clone for $collection<'_, T> {
            fn clone(&self) -> Self {
                *self
            }
        }

        impl<T> Copy for $collection<'_, T> {}

        /// An unset field equals an empty one.
        impl<T> PartialEq for $collection<'_, T> {
            fn eq(&self, other: &Self) -> bool {
                self.0 == other.0 || (self.is_empty() && other.is_empty())
            }
        }

        impl<T> ToValue for $collection<'_, T> {
            fn to_value(&self) -> Value {
                self.0.clone()
            }
        }
    )*};
}

collections!(Items, Entries);

pub type ItemsIter<'a, T> = std::iter::Map<std::slice::Iter<'a, Value>, fn(&'a Value) -> T>;

impl<'a, T: FromValue<'a>> Items<'a, T> {
    pub fn as_slice(self) -> &'a [Value] {
        self.0.as_array().map_or(&[], Vec::as_slice)
    }

    pub fn len(self) -> usize {
        self.as_slice().len()
    }

    pub fn iter(self) -> ItemsIter<'a, T> {
        self.as_slice().iter().map(T::from_value)
    }

    pub fn get(self, index: usize) -> Option<T> {
        self.as_slice().get(index).map(T::from_value)
    }

    pub fn first(self) -> Option<T> {
        self.get(0)
    }
}

impl Items<'_, &str> {
    pub fn contains(self, text: &str) -> bool {
        self.0.as_array().is_some_and(|items| items.iter().any(|item| item == text))
    }
}

impl<'a, T: FromValue<'a>> IntoIterator for Items<'a, T> {
    type Item = T;
    type IntoIter = ItemsIter<'a, T>;

    fn into_iter(self) -> ItemsIter<'a, T> {
        self.iter()
    }
}

impl<'a, T: FromValue<'a>> Entries<'a, T> {
    pub fn len(self) -> usize {
        self.0.as_object().map_or(0, |members| members.len())
    }

    /// Iterates in the order of the keys.
    pub fn iter(self) -> impl Iterator<Item = (&'a str, T)> + Clone {
        self.0
            .as_object()
            .into_iter()
            .flatten()
            .map(|(key, value)| (key.as_str(), T::from_value(value)))
    }

    pub fn keys(self) -> impl Iterator<Item = &'a str> + Clone {
        self.iter().map(|(key, _)| key)
    }

    pub fn get(self, key: impl AsKey) -> Option<T> {
        self.0.get(key).map(T::from_value)
    }

    pub fn contains_key(self, key: impl AsKey) -> bool {
        self.0.get(key).is_some()
    }
}
