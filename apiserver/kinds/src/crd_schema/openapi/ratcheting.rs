//! Validation ratcheting: correlates new values with old ones and detects unchanged values.

use std::collections::HashMap;
use std::sync::LazyLock;

use kuorum_schema::Value;

use super::{ListKind, SchemaNode, ValuePath};

/// The empty schema, used for values that the CRD's schema does not describe.
static UNTYPED: LazyLock<SchemaNode> = LazyLock::new(SchemaNode::default);

/// The items of an old list, indexed by their map keys. Empty for other list types, whose items cannot be correlated.
#[derive(Default)]
pub struct OldItems<'a> {
    keys: &'a [String],
    items: HashMap<Vec<&'a Value>, &'a Value>,
}

impl<'a> OldItems<'a> {
    /// The old item that has the same keys as `item`.
    pub fn get(&self, item: &'a Value) -> Option<&'a Value> {
        self.items.get(&key(self.keys, item)?).copied()
    }
}

fn key<'a>(keys: &[String], item: &'a Value) -> Option<Vec<&'a Value>> {
    keys.iter().map(|key| scalar_member(item, key)).collect()
}

fn scalar_member<'a>(item: &'a Value, name: &str) -> Option<&'a Value> {
    item.get(name)
        .filter(|value| matches!(value, Value::Bool(_) | Value::Number(_) | Value::String(_)))
}

/// Returns whether a member is the root's `apiVersion` or `kind`. They are never ratcheted, because the old object was
/// converted to the request's version.
pub fn is_type_meta(parent: ValuePath<'_>, name: &str) -> bool {
    parent.is_none() && matches!(name, "apiVersion" | "kind")
}

impl SchemaNode {
    /// The schema of an object's member.
    pub fn member(&self, name: &str) -> &SchemaNode {
        self.declared_member(name).unwrap_or(&UNTYPED)
    }

    fn declared_member(&self, name: &str) -> Option<&SchemaNode> {
        self.properties.get(name).or(self.additional.as_deref())
    }

    /// The schema of a list's items.
    pub fn item(&self) -> &SchemaNode {
        self.items.as_deref().unwrap_or(&UNTYPED)
    }

    /// Indexes the old value of this list. If keys are duplicated, the first item wins.
    pub fn old_items<'a>(&'a self, old: Option<&'a Value>) -> OldItems<'a> {
        let (ListKind::Map(keys), Some(Value::Array(items))) = (&self.list, old) else {
            return OldItems::default();
        };
        OldItems {
            keys,
            items: items.iter().rev().filter_map(|item| Some((key(keys, item)?, item))).collect(),
        }
    }

    /// Returns whether two values are equal, ignoring the order of map lists. A member without a schema and an item
    /// without its keys cannot be correlated, and count as changed. Upstream: `CorrelatedObject.CachedDeepEqual`.
    pub fn is_unchanged(&self, new: &Value, old: &Value) -> bool {
        match (new, old, &self.list) {
            (Value::Object(new), Value::Object(old), _) => {
                new.len() == old.len()
                    && new.iter().all(|(name, new)| {
                        self.declared_member(name)
                            .zip(old.get(name))
                            .is_some_and(|(node, old)| node.is_unchanged(new, old))
                    })
            }
            (Value::Array(items), Value::Array(before), ListKind::Map(_)) if items.len() == before.len() => {
                let before = self.old_items(Some(old));
                items
                    .iter()
                    .all(|item| before.get(item).is_some_and(|old| self.item().is_unchanged(item, old)))
            }
            _ => new == old,
        }
    }
}
