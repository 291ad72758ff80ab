//! Validation ratcheting: correlates new values with old ones and detects unchanged values.

use std::collections::HashMap;
use std::sync::LazyLock;

use kuorum_schema::Value;

use super::{ListKind, SchemaNode};

/// The empty schema, used for values that the CRD's schema does not describe.
static UNTYPED: LazyLock<SchemaNode> = LazyLock::new(SchemaNode::default);

/// The items of an old list, indexed by their map keys. Empty for other list types, whose items cannot be correlated.
#[derive(Default)]
pub struct OldItems<'a> {
    keys: &'a [String],
    items: HashMap<Vec<Option<&'a Value>>, &'a Value>,
}

impl<'a> OldItems<'a> {
    /// The old item that has the same keys as `item`.
    pub fn get(&self, item: &'a Value) -> Option<&'a Value> {
        self.items.get(&key(self.keys, item)).copied()
    }
}

fn key<'a>(keys: &[String], item: &'a Value) -> Vec<Option<&'a Value>> {
    keys.iter().map(|key| item.get(key)).collect()
}

impl SchemaNode {
    /// The schema of an object's member.
    pub fn member(&self, name: &str) -> &SchemaNode {
        self.properties.get(name).or(self.additional.as_deref()).unwrap_or(&UNTYPED)
    }

    /// The schema of a list's items.
    pub fn item(&self) -> &SchemaNode {
        self.items.as_deref().unwrap_or(&UNTYPED)
    }

    /// Indexes the old value of this list. If keys are duplicated, the first item wins.
    pub fn old_items<'a>(&'a self, old: Option<&'a Value>) -> OldItems<'a> {
        let (ListKind::Map(keys), Some(Value::Array(items))) = (&self.list, old) else { return OldItems::default() };
        OldItems { keys, items: items.iter().rev().map(|item| (key(keys, item), item)).collect() }
    }

    /// Returns whether two values are equal, ignoring the order of map lists. Upstream:
    /// `CorrelatedObject.CachedDeepEqual`.
    pub fn is_unchanged(&self, new: &Value, old: &Value) -> bool {
        match (new, old) {
            (Value::Object(new), Value::Object(old)) => {
                let unchanged = |(name, new): (&kuorum_schema::value::Key, &Value)| {
                    old.get(name).is_some_and(|old| self.member(name).is_unchanged(new, old))
                };
                new.len() == old.len() && new.iter().all(unchanged)
            }
            (Value::Array(items), Value::Array(before)) if items.len() == before.len() && items != before => {
                let before = self.old_items(Some(old));
                items.iter().all(|item| before.get(item).is_some_and(|old| self.item().is_unchanged(item, old)))
            }
            _ => new == old,
        }
    }
}
