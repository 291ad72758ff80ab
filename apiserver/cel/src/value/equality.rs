//! Value equality and the operations built on it. Values can share structure, so every traversal is charged.

use std::cmp::Ordering;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use super::{Entries, List, Map, Value, go};
use crate::budget::{Budget, ITEM_STEPS};
use crate::error::Error;
use crate::schema::{DYNAMIC, Kind, ListKind, escape, field_by_json_name};

static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// `Iterator::position` with a test that can fail.
pub(crate) fn position<T>(
    items: impl IntoIterator<Item = T>,
    mut test: impl FnMut(T) -> Result<bool, Error>,
) -> Result<Option<usize>, Error> {
    items
        .into_iter()
        .enumerate()
        .find_map(|(at, item)| test(item).map(|found| found.then_some(at)).transpose())
        .transpose()
}

/// `Iterator::all` with a test that can fail.
pub(crate) fn all<T>(
    items: impl IntoIterator<Item = T>,
    mut test: impl FnMut(T) -> Result<bool, Error>,
) -> Result<bool, Error> {
    Ok(position(items, |item| Ok(!test(item)?))?.is_none())
}

impl<'a> Value<'a> {
    /// Implements `==`. Numbers compare by value, and sets ignore order.
    pub(crate) fn equals(&self, other: &Value<'a>, budget: &Budget) -> Result<bool, Error> {
        budget.spend_steps(self.read_steps() + other.read_steps())?;
        Ok(match (self, other) {
            (Value::Null, Value::Null) | (Value::Optional(None), Value::Optional(None)) => true,
            (Value::String(a), Value::String(b)) => **a == **b,
            (Value::List(a), Value::List(b)) => a.equals(b, budget)?,
            (Value::Map(a), Value::Map(b)) | (Value::Struct(_, a), Value::Struct(_, b)) => a.equals(b, budget)?,
            (Value::Type(a), Value::Type(b)) | (Value::Format(a), Value::Format(b)) => a == b,
            (Value::Optional(Some(a)), Value::Optional(Some(b))) => a.equals(b, budget)?,
            (Value::Invalid(reason), _) => return Err(Error::new(&**reason)),
            (Value::Url(a), Value::Url(b)) => a == b,
            (Value::Cidr(a), Value::Cidr(b)) => a == b,
            _ => self.compare(other) == Some(Ordering::Equal),
        })
    }

    /// A hash that equal values share, except for Go structs that write one quantity in two notations.
    pub(super) fn fingerprint(&self, budget: &Budget) -> Result<u64, Error> {
        budget.spend_steps(4 * self.read_steps())?;
        // Sets and maps are equal in any order.
        let add = |sum: u64, part: Value<'a>| Ok::<_, Error>(sum.wrapping_add(part.fingerprint(budget)?));
        Ok(match self {
            Value::String(text) => HASHER.hash_one(&**text),
            Value::Bytes(bytes) => HASHER.hash_one(bytes),
            Value::Time(time, _) => HASHER.hash_one(time.seconds),
            Value::Duration(nanos) => HASHER.hash_one(nanos),
            Value::Optional(Some(value)) => value.fingerprint(budget)?,
            Value::List(list) => list.iter().try_fold(0, add)?,
            Value::Map(map) => map.entries().flat_map(<[_; 2]>::from).try_fold(0, add)?,
            // Adding zero turns -0 into 0.
            other => other.number().map_or(0, |number| HASHER.hash_one((number + 0.0).to_bits())),
        })
    }
}

impl<'a> Map<'a> {
    fn equals(&self, other: &Map<'a>, budget: &Budget) -> Result<bool, Error> {
        if self.len() != other.len() {
            return Ok(false);
        }
        if let Some(result) = go::structs_equal(self, other, budget) {
            return result;
        }

        // Expressions cannot read the members that an object's schema does not declare, but `self == oldSelf` must
        // notice when they change (upstream's `unstructuredMap.Equal`).
        if let (Map::Json { members, schema }, Map::Json { members: others, .. }) = (self, other)
            && let Kind::Object(fields) = &schema.kind
        {
            return all(*members, |(name, value)| {
                let schema = field_by_json_name(fields, name).map_or(&DYNAMIC, |(_, field)| &*field.schema);
                let Some(other) = others.get(name) else { return Ok(false) };
                Value::from_json(value, schema).equals(&Value::from_json(other, schema), budget)
            });
        }

        all(self.entries(), |(key, value)| {
            other.get(&key, budget)?.map_or(Ok(false), |other| value.equals(&other, budget))
        })
    }
}

impl<'a> List<'a> {
    pub(crate) fn contains(&self, value: &Value<'a>, budget: &Budget) -> Result<bool, Error> {
        Ok(position(self.iter(), |item| item.equals(value, budget))?.is_some())
    }

    /// Implements `self + other`. Sets and map lists keep each item once, at its first position.
    pub(crate) fn join(&self, other: &List<'a>, budget: &Budget) -> Result<Value<'a>, Error> {
        budget.spend_steps((self.len() + other.len()) as u64 * ITEM_STEPS)?;
        let items = self.iter().chain(other.iter());
        Ok(Value::List(match self.kind() {
            kind @ ListKind::Atomic => List::built(items.collect(), kind),
            kind => List::built(self.by_identity(items, budget)?.into_values().collect(), kind),
        }))
    }

    fn kind(&self) -> &'a ListKind {
        match self {
            List::Json { kind, .. } | List::Built { kind, .. } => kind,
            List::Go { .. } => &ListKind::Atomic,
        }
    }

    fn equals(&self, other: &List<'a>, budget: &Budget) -> Result<bool, Error> {
        if self.len() != other.len() {
            return Ok(false);
        }
        let in_order = all(self.iter().zip(other.iter()), |(a, b)| a.equals(&b, budget))?;
        if in_order || *self.kind() == ListKind::Atomic {
            return Ok(in_order);
        }

        let others = self.by_identity(other.iter(), budget)?;
        all(self.iter(), |item| {
            others
                .get(&self.identity(&item, budget)?, budget)?
                .map_or(Ok(false), |other| item.equals(other, budget))
        })
    }

    fn by_identity(&self, items: impl Iterator<Item = Value<'a>>, budget: &Budget) -> Result<Entries<'a>, Error> {
        let mut entries = Entries::default();
        for item in items {
            entries.insert(self.identity(&item, budget)?, item, budget)?;
        }
        Ok(entries)
    }

    /// Returns an item's identity: its keys in a map list, otherwise the item itself.
    fn identity(&self, item: &Value<'a>, budget: &Budget) -> Result<Value<'a>, Error> {
        let (ListKind::Map(keys), Value::Map(fields)) = (self.kind(), item) else {
            return Ok(item.clone());
        };

        let value = |key: &String| {
            let name = Value::text(escape(key).unwrap_or_else(|| key.clone()));
            fields.get(&name, budget).map(Value::optional)
        };
        Ok(Value::list(keys.iter().map(value).collect::<Result<Vec<_>, _>>()?))
    }
}
