//! The entries of a map that an expression builds, with keys of any type.

use std::collections::HashMap;

use super::Value;
use super::equality::position;
use crate::budget::{Budget, ITEM_STEPS};
use crate::error::Error;

/// Maps with at most this many entries use a linear search.
const UNINDEXED_MAX: usize = 8;

/// Entries in the order in which their keys were first inserted.
#[derive(Debug, Default)]
pub struct Entries<'a> {
    entries: Vec<(Value<'a>, Value<'a>)>,
    /// The positions of the entries by the fingerprints of their keys; empty in a small map.
    index: HashMap<u64, Vec<usize>>,
    /// The depth of the deepest key or value.
    pub(super) depth: usize,
}

impl<'a> Entries<'a> {
    pub(crate) fn as_slice(&self) -> &[(Value<'a>, Value<'a>)] {
        &self.entries
    }

    pub(crate) fn into_values(self) -> impl Iterator<Item = Value<'a>> {
        self.entries.into_iter().map(|(_, value)| value)
    }

    pub(crate) fn get(&self, key: &Value<'a>, budget: &Budget) -> Result<Option<&Value<'a>>, Error> {
        Ok(self.position(key, budget)?.map(|at| &self.entries[at].1))
    }

    /// Sets the value of a key, and returns whether the key is new.
    pub(crate) fn insert(&mut self, key: Value<'a>, value: Value<'a>, budget: &Budget) -> Result<bool, Error> {
        budget.spend_steps(2 * ITEM_STEPS)?;
        self.depth = self.depth.max(key.depth()).max(value.depth());
        if let Some(at) = self.position(&key, budget)? {
            self.entries[at].1 = value;
            return Ok(false);
        }

        self.entries.push((key, value));
        if self.entries.len() > UNINDEXED_MAX {
            let indexed = if self.index.is_empty() { 0 } else { self.entries.len() - 1 };
            for (at, (key, _)) in self.entries.iter().enumerate().skip(indexed) {
                self.index.entry(key.fingerprint(budget)?).or_default().push(at);
            }
        }
        Ok(true)
    }

    pub(crate) fn remove(&mut self, key: &Value<'a>, budget: &Budget) -> Result<(), Error> {
        let Some(at) = self.position(key, budget)? else { return Ok(()) };
        let mut kept = std::mem::take(self).entries;
        kept.remove(at);
        kept.into_iter()
            .try_for_each(|(key, value)| self.insert(key, value, budget).map(drop))
    }

    fn position(&self, key: &Value<'a>, budget: &Budget) -> Result<Option<usize>, Error> {
        if self.index.is_empty() {
            return position(&self.entries, |(known, _)| known.equals(key, budget));
        }
        let Some(candidates) = self.index.get(&key.fingerprint(budget)?) else {
            return Ok(None);
        };
        Ok(position(candidates, |at| self.entries[*at].0.equals(key, budget))?.map(|found| candidates[found]))
    }
}
