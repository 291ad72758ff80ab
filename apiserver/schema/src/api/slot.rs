//! Writes one field of a struct.

use std::marker::PhantomData;

use super::Struct;
use crate::value::{AsKey, Key, Map, Name, Value};

/// A field of type `T`, for writing. Getting a slot changes nothing, and copies nothing that is shared.
pub struct Slot<'a, T: ?Sized> {
    parent: &'a mut Value,
    name: Name,
    /// Whether `""`, `0`, `false`, `[]` and `{}` mean unset, as they do unless the field is a pointer in Go.
    zero_is_unset: bool,
    field_type: PhantomData<T>,
}

/// The type of a slot that holds a list.
pub struct ListOf<T: ?Sized>(PhantomData<T>);

/// The type of a slot that holds a map.
pub struct MapOf<T: ?Sized>(PhantomData<T>);

impl<'a, T: ?Sized> Slot<'a, T> {
    #[inline]
    pub(super) fn new(parent: &'a mut Value, name: Name, zero_is_unset: bool) -> Self {
        Slot { parent, name, zero_is_unset, field_type: PhantomData }
    }

    /// Sets the field. `Null` removes it.
    pub fn set(self, value: impl Into<Value>) {
        self.parent.set_member(self.name, value.into());
    }

    /// Sets the field if it is unset.
    pub fn set_default(self, value: impl Into<Value>) {
        if is_unset(self.parent.member(self.name), self.zero_is_unset) {
            self.set(value);
        }
    }

    pub fn remove(self) -> Option<Value> {
        self.parent.as_object_mut()?.remove(self.name)
    }

    /// Copies the field from another struct, or removes it if that lacks it.
    pub fn copy_from(self, other: &Value) {
        self.parent.set_member(self.name, other.member(self.name).clone());
    }

    /// Returns the untyped value, unless the field is absent.
    pub fn raw(self) -> Option<&'a mut Value> {
        self.parent.get_mut(self.name).filter(|value| !value.is_null())
    }
}

impl<'a, T: Struct> Slot<'a, T> {
    /// Returns the struct, unless the field is absent.
    pub fn existing(self) -> Option<&'a mut T> {
        self.raw().filter(|value| value.is_object()).map(T::ref_cast_mut)
    }

    /// Returns the struct, which is created if the field is absent.
    pub fn or_insert(self) -> &'a mut T {
        let value = &mut self.parent[self.name];
        if !value.is_object() {
            *value = Value::Object(Map::new());
        }
        T::ref_cast_mut(value)
    }
}

impl<T: ?Sized> Slot<'_, ListOf<T>> {
    /// Appends an item. The list is created if the field is absent.
    pub fn push(self, item: impl Into<Value>) {
        match &mut self.parent[self.name] {
            Value::Array(items) => items.push(item.into()),
            other => *other = vec![item.into()].into(),
        }
    }
}

impl<'a, T: Struct + 'a> Slot<'a, ListOf<T>> {
    pub fn items(self) -> impl Iterator<Item = &'a mut T> {
        self.raw()
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
            .map(T::ref_cast_mut)
    }

    pub fn retain(self, mut keep: impl FnMut(&T) -> bool) {
        if let Some(items) = self.raw().and_then(Value::as_array_mut) {
            items.retain(|item| keep(T::ref_cast(item)));
        }
    }
}

impl<'a, T: ?Sized> Slot<'a, MapOf<T>> {
    /// Returns the map, unless the field is absent.
    pub fn existing(self) -> Option<&'a mut Map> {
        self.raw()?.as_object_mut()
    }

    /// Sets an entry. The map is created if the field is absent.
    pub fn insert(self, key: impl Into<Key>, value: impl Into<Value>) {
        self.parent[self.name][key.into()] = value.into();
    }

    pub fn remove_key(self, key: impl AsKey) -> Option<Value> {
        self.parent.member(self.name).get(&key)?;
        self.existing()?.remove(key)
    }
}

fn is_unset(value: &Value, zero_is_unset: bool) -> bool {
    value.is_null() || (zero_is_unset && (!value.is_set() || *value == 0 || *value == false))
}
