//! The sorted members of a map.

use std::collections::{BTreeMap, btree_map};

use super::shared::Contents;
use super::{AsKey, Key, Value};
use crate::model::lazy::Source;

/// Inserting into a vector takes linear time, so larger maps, whose size clients choose, are trees.
const FEW_MAX: usize = 32;

#[derive(Clone)]
pub(crate) enum Members {
    Few(Vec<(Key, Value)>),
    Many(BTreeMap<Key, Value>),
}

impl Members {
    /// Reserves room for the usual share of a struct's `fields`.
    pub fn for_fields(fields: usize) -> Self {
        Members::Few(Vec::with_capacity(fields.min(12)))
    }

    pub fn len(&self) -> usize {
        match self {
            Members::Few(members) => members.len(),
            Members::Many(members) => members.len(),
        }
    }

    #[inline]
    pub fn get(&self, key: impl AsKey) -> Option<(&Key, &Value)> {
        match self {
            Members::Few(members) => members.iter().find(|(candidate, _)| candidate.matches(&key)).map(by_reference),
            Members::Many(members) => members.get_key_value(key.text()),
        }
    }

    pub fn get_mut(&mut self, key: impl AsKey) -> Option<&mut Value> {
        match self {
            Members::Few(members) => members
                .iter_mut()
                .find(|(candidate, _)| candidate.matches(&key))
                .map(|(_, value)| value),
            Members::Many(members) => members.get_mut(key.text()),
        }
    }

    /// Returns the value of `key`, which is `Null` if the key is new, and whether it is.
    pub fn slot(&mut self, key: Key) -> (&mut Value, bool) {
        if let Members::Few(members) = self
            && members.len() >= FEW_MAX
        {
            *self = Members::Many(std::mem::take(members).into_iter().collect());
        }

        match self {
            Members::Few(members) => {
                // Keys mostly arrive in order.
                let at = members
                    .iter()
                    .rposition(|(candidate, _)| *candidate <= key)
                    .map_or(0, |at| at + 1);
                if at > 0 && members[at - 1].0 == key {
                    return (&mut members[at - 1].1, false);
                }

                members.insert(at, (key, Value::Null));
                (&mut members[at].1, true)
            }
            Members::Many(members) => match members.entry(key) {
                btree_map::Entry::Occupied(entry) => (entry.into_mut(), false),
                btree_map::Entry::Vacant(entry) => (entry.insert(Value::Null), true),
            },
        }
    }

    pub fn insert(&mut self, key: Key, value: Value) -> Option<Value> {
        let (slot, is_new) = self.slot(key);
        if is_new {
            *slot = value;
            return None;
        }
        Some(std::mem::replace(slot, value))
    }

    pub fn remove(&mut self, key: impl AsKey) -> Option<Value> {
        match self {
            Members::Few(members) => {
                let at = members.iter().position(|(candidate, _)| candidate.matches(&key))?;
                Some(members.remove(at).1)
            }
            Members::Many(members) => members.remove(key.text()),
        }
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&Key, &mut Value) -> bool) {
        match self {
            Members::Few(members) => members.retain_mut(|(key, value)| keep(key, value)),
            Members::Many(members) => members.retain(keep),
        }
    }

    #[inline]
    pub fn iter(&self) -> Iter<'_> {
        match self {
            Members::Few(members) => Either::Few(members.iter()),
            Members::Many(members) => Either::Many(members.iter()),
        }
    }

    pub fn iter_mut(&mut self) -> IterMut<'_> {
        match self {
            Members::Few(members) => Either::Few(members.iter_mut()),
            Members::Many(members) => Either::Many(members.iter_mut()),
        }
    }

    pub fn into_members(self) -> IntoIter {
        match self {
            Members::Few(members) => Either::Few(members.into_iter()),
            Members::Many(members) => Either::Many(members.into_iter()),
        }
    }
}

impl Default for Members {
    fn default() -> Self {
        Members::Few(Vec::new())
    }
}

impl PartialEq for Members {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl Contents for Members {
    fn empty() -> &'static Self {
        static EMPTY: Members = Members::Few(Vec::new());
        &EMPTY
    }

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn parse(source: &Source) -> Self {
        source.members()
    }
}

/// An iterator over either representation.
#[derive(Clone)]
pub enum Either<F, M> {
    Few(F),
    Many(M),
}

pub type Iter<'a> = Either<std::slice::Iter<'a, (Key, Value)>, btree_map::Iter<'a, Key, Value>>;
pub type IterMut<'a> = Either<std::slice::IterMut<'a, (Key, Value)>, btree_map::IterMut<'a, Key, Value>>;
pub type IntoIter = Either<std::vec::IntoIter<(Key, Value)>, btree_map::IntoIter<Key, Value>>;

#[inline]
fn by_reference((key, value): &(Key, Value)) -> (&Key, &Value) {
    (key, value)
}

fn by_mutable_reference((key, value): &mut (Key, Value)) -> (&Key, &mut Value) {
    (key, value)
}

macro_rules! iterator {
    ($iterator:ty, $item:ty, $from_pair:expr $(, $lifetime:lifetime)?) => {
        impl<$($lifetime)?> Iterator for $iterator {
            type Item = $item;

            #[inline]
            fn next(&mut self) -> Option<$item> {
                match self {
                    Either::Few(members) => members.next().map($from_pair),
                    Either::Many(members) => members.next(),
                }
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                match self {
                    Either::Few(members) => members.size_hint(),
                    Either::Many(members) => members.size_hint(),
                }
            }
        }
    };
}

iterator!(Iter<'a>, (&'a Key, &'a Value), by_reference, 'a);
iterator!(IterMut<'a>, (&'a Key, &'a mut Value), by_mutable_reference, 'a);
iterator!(IntoIter, (Key, Value), std::convert::identity);
