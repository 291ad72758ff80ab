//! Computes the fields that differ between two versions of an object. Upstream: `TypedValue.Compare`.

use std::cell::Cell;
use std::cmp::Ordering;
use std::collections::BTreeMap;

use crate::{Map, Value};

use super::all_fields::{ItemOrder, all_fields};
use super::relation::{
    FieldPosition, Form, Relation, TypeUse, deduced, is_omitted_empty_list, item_key, item_type, member_or_zero,
    member_type,
};
use super::set::{FieldSet, SetNode};
use super::tracker::is_custom;
use crate::codec::fields_v1::element::field_key;
use crate::model::{Object, Schema};
use crate::value::Key;

/// The difference between two versions of an object. Untracked fields (identity, system metadata) are excluded.
#[derive(Debug, Default, Clone, PartialEq)]
pub struct Comparison {
    /// Added or modified fields.
    pub changed: FieldSet,
    /// Removed fields.
    pub removed: FieldSet,
}

impl Comparison {
    pub fn is_empty(&self) -> bool {
        self.changed.is_empty() && self.removed.is_empty()
    }
}

/// Compares two objects of a type. Absent fields that Go always prints count as present, with their zero values.
/// Items of keyed lists and sets that have no key count as absent.
pub fn compare(schema: &Schema, old: &Value, new: &Value) -> Comparison {
    compare_checking_keys(schema, Form::Decoded, old, new).0
}

/// Like [`compare`], for objects in [`Form::Serialized`].
pub(super) fn compare_serialized(schema: &Schema, old: &Value, new: &Value) -> Comparison {
    compare_checking_keys(schema, Form::Serialized, old, new).0
}

/// Like [`compare`], but also returns whether every visited list item has a key.
pub(super) fn compare_checking_keys(schema: &Schema, form: Form, old: &Value, new: &Value) -> (Comparison, bool) {
    let is_built_in = !is_custom(schema);
    let order = if is_built_in { ItemOrder::ByElement } else { ItemOrder::ByText };
    let walker = CompareWalker {
        is_built_in,
        order,
        form,
        every_item_has_a_key: Cell::new(true),
    };
    let diff = walker.compare_values(TypeUse::new(schema), FieldPosition::Root, old, new);
    let changed = FieldSet::from_tree(diff.changed.children);
    let comparison = Comparison { changed, removed: FieldSet::from_tree(diff.removed.children) };
    (comparison, walker.every_item_has_a_key.get())
}

struct CompareWalker {
    is_built_in: bool,
    order: ItemOrder,
    form: Form,
    every_item_has_a_key: Cell<bool>,
}

#[derive(Default)]
struct Diff {
    changed: SetNode,
    removed: SetNode,
}

impl Diff {
    fn leaf(changed: bool) -> Diff {
        Diff {
            changed: if changed { SetNode::leaf() } else { SetNode::default() },
            removed: SetNode::default(),
        }
    }

    fn is_empty(&self) -> bool {
        self.changed.is_empty() && self.removed.is_empty()
    }

    fn add_child<K: Into<Key>>(&mut self, child: Diff, key: impl Fn() -> K) {
        child.changed.insert_into(&mut self.changed.children, &key);
        child.removed.insert_into(&mut self.removed.children, &key);
    }
}

pub(super) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.is_empty(),
        _ => false,
    }
}

/// Equality in which 1 and 1.0 are the same.
pub(super) fn equal(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Number(x), Value::Number(y)) => x == y || x.as_f64() == y.as_f64() && (x.is_f64() || y.is_f64()),
        _ if a.is_shared_with(b) => true,
        (Value::Array(a), Value::Array(b)) => a.len() == b.len() && a.iter().zip(b.iter()).all(|(a, b)| equal(a, b)),
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|((x, a), (y, b))| x == y && equal(a, b))
        }
        _ => a == b,
    }
}

/// Upstream compares the lists in a built-in atomic value with `reflect.DeepEqual`, which tells empty from nil.
fn has_sent_empty_in_list(value: &Value) -> bool {
    match value {
        Value::Object(members) => !value.is_stored() && members.values().any(has_sent_empty_in_list),
        _ => value.has_sent_empty(),
    }
}

static NO_MEMBERS: Map = Map::new();

fn members(value: &Value) -> &Map {
    value.as_object().unwrap_or(&NO_MEMBERS)
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Visits the union of the keys of two sorted maps, with the value from each side.
fn zip<'a>(old: &'a Map, new: &'a Map, mut visit: impl FnMut(&'a Key, Option<&'a Value>, Option<&'a Value>)) {
    let mut a = old.iter().peekable();
    let mut b = new.iter().peekable();
    loop {
        let order = match (a.peek(), b.peek()) {
            (Some((x, _)), Some((y, _))) => x.cmp(y),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => return,
        };

        match order {
            Ordering::Less => {
                if let Some((key, value)) = a.next() {
                    visit(key, Some(value), None);
                }
            }
            Ordering::Greater => {
                if let Some((key, value)) = b.next() {
                    visit(key, None, Some(value));
                }
            }
            Ordering::Equal => {
                if let (Some((key, old)), Some((_, new))) = (a.next(), b.next()) {
                    visit(key, Some(old), Some(new));
                }
            }
        }
    }
}

/// Returns a struct member as Go would serialize it, or `None` if Go omits it.
fn serialized_member<'v>(object: &Object, name: &str, value: Option<&'v Value>) -> Option<&'v Value> {
    value
        .filter(|value| !is_omitted_empty_list(object, name, value))
        .or_else(|| member_or_zero(object, &NO_MEMBERS, name))
}

impl CompareWalker {
    /// Compares a value that is present, though possibly null, in both versions.
    fn compare_values(&self, typed: TypeUse<'_>, position: FieldPosition, old: &Value, new: &Value) -> Diff {
        if old.is_shared_with(new) {
            return Diff::default();
        }

        let container = |value: &Value| matches!(value, Value::Null | Value::Object(_) | Value::Array(_));
        match typed.relation() {
            // Go serializes a struct even if it is empty, so null is compared like a struct.
            Relation::Struct(object) if (old.is_object() || new.is_object()) && container(old) && container(new) => {
                if old.is_object() != new.is_object() && members(old).is_empty() && members(new).is_empty() {
                    return Diff::leaf(true);
                }
                self.compare_structs(object, position, old, new)
            }
            Relation::Map(_) | Relation::Set | Relation::Keyed(_) if is_empty(old) && is_empty(new) => {
                Diff::leaf(old != new)
            }
            Relation::Map(values) if container(old) && container(new) => {
                self.compare_maps(TypeUse::new(values), members(old), members(new))
            }
            relation @ (Relation::Set | Relation::Keyed(_)) if container(old) && container(new) => {
                self.compare_items(relation, items(old), items(new))
            }
            Relation::Deduced if old.is_object() && new.is_object() => {
                if is_empty(old) && is_empty(new) {
                    return Diff::default();
                }
                self.compare_maps(deduced(), members(old), members(new))
            }
            Relation::Deduced if old.is_object() != new.is_object() => {
                // The value changed its type. The entries of the side that is a map count individually as well, and
                // only they count if the other side is null.
                let mut diff = Diff::leaf(!(old.is_null() || new.is_null()) || (is_empty(old) && is_empty(new)));
                diff.removed.children = self.all_fields(typed, FieldPosition::Other, old).into_children();
                diff.changed.children = self.all_fields(typed, FieldPosition::Other, new).into_children();
                diff
            }
            _ => Diff::leaf(!equal(old, new) || (self.is_built_in && has_sent_empty_in_list(new))),
        }
    }

    fn compare_structs(&self, object: &Object, position: FieldPosition, old: &Value, new: &Value) -> Diff {
        let mut diff = Diff::default();
        let old = members(old);
        let new = members(new);

        // A field that is absent in both is the same in both.
        zip(old, new, |name, before, after| {
            if !position.is_tracked(name) {
                return;
            }

            let typed = member_type(object, name);
            let (before, after) = match self.form {
                Form::Decoded => (serialized_member(object, name, before), serialized_member(object, name, after)),
                Form::Serialized => (before, after),
            };
            let child = self.compare_optional(typed, position.child(name), before, after);
            diff.add_child(child, || field_key(name));
        });
        diff
    }

    fn compare_maps(&self, values: TypeUse<'_>, old: &Map, new: &Map) -> Diff {
        let mut diff = Diff::default();
        zip(old, new, |name, before, after| {
            let child = self.compare_optional(values, FieldPosition::Other, before, after);
            diff.add_child(child, || field_key(name));
        });
        diff
    }

    fn compare_optional(
        &self,
        typed: TypeUse<'_>,
        position: FieldPosition,
        old: Option<&Value>,
        new: Option<&Value>,
    ) -> Diff {
        match (old, new) {
            (Some(old), Some(new)) => self.compare_values(typed, position, old, new),
            (None, Some(new)) => Diff {
                changed: self.all_fields(typed, position, new),
                removed: SetNode::default(),
            },
            (Some(old), None) => Diff {
                changed: SetNode::default(),
                removed: self.all_fields(typed, position, old),
            },
            (None, None) => Diff::default(),
        }
    }

    /// Groups the items of a list by path element. Each group is in list order.
    fn group_by_element<'v>(&self, relation: Relation<'_>, items: &'v [Value]) -> BTreeMap<String, Vec<&'v Value>> {
        let mut groups: BTreeMap<String, Vec<&Value>> = BTreeMap::new();
        for item in items {
            match item_key(relation, item) {
                Ok(key) => groups.entry(key).or_default().push(item),
                Err(_) => self.every_item_has_a_key.set(false),
            }
        }
        groups
    }

    fn compare_items(&self, relation: Relation<'_>, old: &[Value], new: &[Value]) -> Diff {
        if old == new {
            return Diff::default();
        }

        let typed = item_type(relation);
        let before = self.group_by_element(relation, old);
        let mut after = self.group_by_element(relation, new);
        let mut diff = Diff::default();
        for (key, old) in before {
            let new = after.remove(&key).unwrap_or_default();
            diff.add_child(self.compare_same_key(typed, &old, &new), || key.clone());
        }

        for (key, new) in after {
            diff.add_child(self.compare_same_key(typed, &[], &new), || key.clone());
        }
        diff
    }

    /// Compares the old and new items of one key. Duplicates are owned as a unit, through the path element alone.
    fn compare_same_key(&self, typed: TypeUse<'_>, old: &[&Value], new: &[&Value]) -> Diff {
        match (old, new) {
            ([], []) => Diff::default(),
            // Most items of a long list stay as they are.
            ([old], [new]) if old == new => Diff::default(),
            ([_] | [], [_] | []) => {
                self.compare_optional(typed, FieldPosition::Other, old.first().copied(), new.first().copied())
            }
            ([_, _, ..], [_, _, ..]) => {
                let same = |(old, new): (&&Value, &&Value)| {
                    self.compare_values(typed, FieldPosition::Other, old, new).is_empty()
                };
                Diff::leaf(old.len() != new.len() || !old.iter().zip(new).all(same))
            }
            ([_, _, ..], _) => {
                let mut diff = self.compare_optional(typed, FieldPosition::Other, None, new.first().copied());
                diff.removed.is_member = true;
                diff
            }
            (_, _) => {
                let mut diff = self.compare_optional(typed, FieldPosition::Other, old.first().copied(), None);
                diff.changed.is_member = true;
                diff
            }
        }
    }

    /// Returns all fields of a value that exists in only one version.
    fn all_fields(&self, typed: TypeUse<'_>, position: FieldPosition, value: &Value) -> SetNode {
        let (node, every_item_has_a_key) = all_fields(typed, position, value, self.order, self.form);
        self.every_item_has_a_key
            .set(self.every_item_has_a_key.get() && every_item_has_a_key);
        node
    }
}
