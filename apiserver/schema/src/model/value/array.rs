//! A list value.

use std::hash::{Hash, Hasher};
use std::ops::{Deref, DerefMut};

use super::Value;
use super::shared::{Contents, Shared};
use crate::model::lazy::Source;

/// The items of a list. It is used like a `Vec`, but a clone shares the items.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Array(pub(super) Shared<Vec<Value>>);

impl Array {
    pub const fn new() -> Self {
        Array(Shared::EMPTY)
    }

    pub(crate) fn stored(source: Source) -> Self {
        Array(Shared::stored(source))
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn into_vec(self) -> Vec<Value> {
        self.0.into_inner()
    }
}

impl Contents for Vec<Value> {
    fn empty() -> &'static Self {
        static EMPTY: Vec<Value> = Vec::new();
        &EMPTY
    }

    fn is_empty(&self) -> bool {
        self.as_slice().is_empty()
    }

    fn parse(source: &Source) -> Self {
        source.items()
    }
}

impl Deref for Array {
    type Target = Vec<Value>;

    #[inline]
    fn deref(&self) -> &Vec<Value> {
        self.0.get()
    }
}

impl DerefMut for Array {
    fn deref_mut(&mut self) -> &mut Vec<Value> {
        self.0.get_mut()
    }
}

impl Hash for Array {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_slice().hash(state);
    }
}

impl std::fmt::Debug for Array {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.as_slice().fmt(f)
    }
}

impl From<Vec<Value>> for Array {
    fn from(items: Vec<Value>) -> Self {
        Array(Shared::built(items))
    }
}

impl FromIterator<Value> for Array {
    fn from_iter<I: IntoIterator<Item = Value>>(items: I) -> Self {
        Vec::from_iter(items).into()
    }
}

impl IntoIterator for Array {
    type Item = Value;
    type IntoIter = std::vec::IntoIter<Value>;

    fn into_iter(self) -> Self::IntoIter {
        self.into_vec().into_iter()
    }
}

impl<'a> IntoIterator for &'a Array {
    type Item = &'a Value;
    type IntoIter = std::slice::Iter<'a, Value>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a> IntoIterator for &'a mut Array {
    type Item = &'a mut Value;
    type IntoIter = std::slice::IterMut<'a, Value>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}
