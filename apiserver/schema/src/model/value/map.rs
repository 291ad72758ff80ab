//! A struct or map value.

use std::hash::{Hash, Hasher};

use super::members::{IntoIter, Iter, IterMut, Members};
use super::shared::Shared;
use super::{AsKey, Key, Value};
use crate::model::lazy::Source;

/// The members of a struct or map, sorted by key as Go prints them. It is used like a `BTreeMap`, but a clone shares
/// the members.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Map(pub(super) Shared<Members>);

impl Map {
    pub const fn new() -> Self {
        Map(Shared::EMPTY)
    }

    pub(crate) fn stored(source: Source) -> Self {
        Map(Shared::stored(source))
    }

    /// Builds a struct whose fields in `empty` are visible only to [`Value::as_sent`].
    pub(crate) fn with_empty(members: Members, empty: Members) -> Self {
        Map(Shared::with_empty(members, empty))
    }

    /// Forgets the text of a stored map, so that it is printed in the order of its keys.
    pub(crate) fn forget_text(&mut self) {
        self.0.get_mut();
    }

    pub fn len(&self) -> usize {
        self.0.get().len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub fn get(&self, key: impl AsKey) -> Option<&Value> {
        self.get_key_value(key).map(|(_, value)| value)
    }

    #[inline]
    pub fn get_key_value(&self, key: impl AsKey) -> Option<(&Key, &Value)> {
        self.0.get().get(key)
    }

    pub fn contains_key(&self, key: impl AsKey) -> bool {
        self.get(key).is_some()
    }

    /// The map stays shared if it lacks the key.
    pub fn get_mut(&mut self, key: impl AsKey) -> Option<&mut Value> {
        self.get(&key)?;
        self.0.get_mut().get_mut(key)
    }

    /// The map stays shared if it lacks the key.
    pub fn remove(&mut self, key: impl AsKey) -> Option<Value> {
        self.get(&key)?;
        self.0.get_mut().remove(key)
    }

    pub fn insert(&mut self, key: impl Into<Key>, value: Value) -> Option<Value> {
        self.0.get_mut().insert(key.into(), value)
    }

    pub fn entry(&mut self, key: impl Into<Key>) -> Entry<'_> {
        Entry { map: self, key: key.into() }
    }

    pub fn retain(&mut self, keep: impl FnMut(&Key, &mut Value) -> bool) {
        self.0.get_mut().retain(keep);
    }

    pub fn clear(&mut self) {
        *self = Map::new();
    }

    #[inline]
    pub fn iter(&self) -> Iter<'_> {
        self.0.get().iter()
    }

    pub fn iter_mut(&mut self) -> IterMut<'_> {
        self.0.get_mut().iter_mut()
    }

    pub fn keys(&self) -> impl Iterator<Item = &Key> + Clone {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &Value> + Clone {
        self.iter().map(|(_, value)| value)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut Value> {
        self.iter_mut().map(|(_, value)| value)
    }
}

/// A member that may not exist yet.
pub struct Entry<'a> {
    map: &'a mut Map,
    key: Key,
}

impl<'a> Entry<'a> {
    pub fn or_insert(self, default: Value) -> &'a mut Value {
        self.or_insert_with(|| default)
    }

    pub fn or_insert_with(self, default: impl FnOnce() -> Value) -> &'a mut Value {
        let (value, is_new) = self.map.0.get_mut().slot(self.key);
        if is_new {
            *value = default();
        }
        value
    }
}

impl From<Members> for Map {
    fn from(members: Members) -> Self {
        Map(Shared::built(members))
    }
}

/// Reads a member. An absent one is `Null`.
impl<K: AsKey> std::ops::Index<K> for Map {
    type Output = Value;

    fn index(&self, key: K) -> &Value {
        self.get(key).unwrap_or(&super::NULL)
    }
}

impl Hash for Map {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.iter().for_each(|member| member.hash(state));
    }
}

impl std::fmt::Debug for Map {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: Into<Key>> Extend<(K, Value)> for Map {
    fn extend<I: IntoIterator<Item = (K, Value)>>(&mut self, members: I) {
        for (key, value) in members {
            self.insert(key, value);
        }
    }
}

impl<K: Into<Key>> FromIterator<(K, Value)> for Map {
    fn from_iter<I: IntoIterator<Item = (K, Value)>>(members: I) -> Self {
        let mut map = Map::new();
        map.extend(members);
        map
    }
}

impl IntoIterator for Map {
    type Item = (Key, Value);
    type IntoIter = IntoIter;

    fn into_iter(self) -> IntoIter {
        self.0.into_inner().into_members()
    }
}

impl<'a> IntoIterator for &'a Map {
    type Item = (&'a Key, &'a Value);
    type IntoIter = Iter<'a>;

    #[inline]
    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

impl<'a> IntoIterator for &'a mut Map {
    type Item = (&'a Key, &'a mut Value);
    type IntoIter = IterMut<'a>;

    fn into_iter(self) -> IterMut<'a> {
        self.iter_mut()
    }
}
