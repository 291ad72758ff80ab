//! Merges an apply configuration into an object, and removes field sets from an object.

use std::collections::{HashMap, HashSet};

use crate::{Map, Value};

use super::compare::{equal, is_empty};
use super::relation::{Relation, TypeUse, deduced, item_key, member_type};
use super::set::{FieldSet, Tree, is_member, set_member};
use crate::codec::fields_v1::element::field_key;
use crate::model::{Node, Schema};
use crate::value::Key;

/// Merges `config` into `live`, both of type `schema`. The configuration's values win and nothing is removed. The
/// result may contain explicit nulls, and the configuration's values are not canonicalized. Upstream:
/// `TypedValue.Merge`.
pub fn merge(schema: &Schema, live: &Value, config: &Value) -> Value {
    merge_values(TypeUse::new(schema), live, config)
}

fn merge_values(typed: TypeUse<'_>, live: &Value, config: &Value) -> Value {
    let relation = typed.relation();
    if is_empty(live) && is_empty(config) {
        return config.clone();
    }

    match (relation, live, config) {
        (Relation::Struct(object), Value::Object(_) | Value::Null, Value::Object(_) | Value::Null) => {
            merge_maps(live, config, |name| member_type(object, name))
        }
        (Relation::Map(values), Value::Object(_) | Value::Null, Value::Object(_) | Value::Null) => {
            merge_maps(live, config, |_| TypeUse::new(values))
        }
        (Relation::Deduced, Value::Object(_), Value::Object(_) | Value::Null) => {
            merge_maps(live, config, |_| deduced())
        }
        (Relation::Set | Relation::Keyed(_), Value::Array(_) | Value::Null, Value::Array(_) | Value::Null) => {
            merge_lists(relation, live, config)
        }
        _ => config.clone(),
    }
}

fn merge_maps<'s>(live: &Value, config: &Value, typed: impl Fn(&Key) -> TypeUse<'s>) -> Value {
    let mut members = live.as_object().cloned().unwrap_or_default();
    for (name, value) in config.as_object().into_iter().flatten() {
        let before = live.get(name);
        let value = before.map_or_else(|| value.clone(), |before| merge_values(typed(name), before, value));
        // A map that the configuration does not change stays shared with the live object.
        if !before.is_some_and(|before| equal(before, &value)) {
            members.insert(name, value);
        }
    }
    Value::Object(members)
}

/// Returns the items that have a key, paired with their keys.
fn keyed_items<'v>(relation: Relation<'_>, list: &'v Value) -> Vec<(String, &'v Value)> {
    let items = list.as_array().into_iter().flatten();
    items.filter_map(|item| Some((item_key(relation, item).ok()?, item))).collect()
}

/// Returns the position of each key, or `None` for duplicate items, which are replaced rather than merged.
fn positions_by_key<'k>(items: &'k [(String, &Value)]) -> HashMap<&'k str, Option<usize>> {
    let mut positions = HashMap::with_capacity(items.len());
    for (at, (key, _)) in items.iter().enumerate() {
        positions
            .entry(key.as_str())
            .and_modify(|first| *first = None)
            .or_insert(Some(at));
    }
    positions
}

/// Merges two associative lists. Items keep their live order, except that shared items follow the configuration's
/// order.
fn merge_lists(relation: Relation<'_>, live: &Value, config: &Value) -> Value {
    let typed = if let Relation::Keyed(list) = relation {
        TypeUse::new(list.items())
    } else {
        deduced()
    };

    let left = keyed_items(relation, live);
    let right = keyed_items(relation, config);
    let in_left = positions_by_key(&left);
    let in_right = positions_by_key(&right);
    if in_left.len() == left.len() && left.iter().map(|(key, _)| key).eq(right.iter().map(|(key, _)| key)) {
        return left
            .iter()
            .zip(&right)
            .map(|((_, live), (_, config))| merge_values(typed, live, config))
            .collect();
    }

    let mut shared = right
        .iter()
        .map(|(key, _)| key)
        .filter(|key| in_left.contains_key(key.as_str()));
    let mut next_shared = shared.next();
    let mut done: HashSet<&str> = HashSet::new();
    let mut out = Vec::with_capacity(left.len().max(right.len()));
    let join = |key: &str, config: &Value| match in_left.get(key).copied().flatten() {
        Some(at) => merge_values(typed, left[at].1, config),
        None => config.clone(),
    };

    let mut l = 0;
    let mut r = 0;
    while l < left.len() || r < right.len() {
        if let (Some((left_key, _)), Some((right_key, value))) = (left.get(l), right.get(r)) {
            if left_key == right_key {
                done.insert(right_key);
                out.push(join(right_key, value));
                l += 1;
                r += 1;
                next_shared = shared.next();
                continue;
            }

            if in_right.contains_key(left_key.as_str()) && next_shared.is_some_and(|next| next != left_key) {
                // The item is in both lists and is emitted at its position in the configuration.
                l += 1;
                continue;
            }
        }

        if let Some((key, value)) = left.get(l) {
            if !in_right.contains_key(key.as_str()) {
                out.push((*value).clone());
                l += 1;
                continue;
            }

            if done.contains(key.as_str()) {
                l += 1;
            }
        }

        if let Some((key, value)) = right.get(r) {
            done.insert(key);
            out.push(join(key, value));
            r += 1;
            if next_shared == Some(key) {
                next_shared = shared.next();
            }
        }
    }
    Value::from(out)
}

/// Removes the members of `set` from `value`. An emptied container stays unless it is a member itself, and becomes
/// `null` where [`nulls_emptied`] holds. Upstream: `TypedValue.RemoveItems`.
pub fn remove(schema: &Schema, value: Value, set: &FieldSet) -> Value {
    if set.is_empty() {
        return value;
    }
    remove_fields(TypeUse::new(schema), value, set.as_tree())
}

fn remove_fields(typed: TypeUse<'_>, value: Value, set: &Tree) -> Value {
    let relation = typed.relation();
    match (relation, value) {
        (Relation::Struct(_) | Relation::Map(_) | Relation::Deduced, Value::Object(members)) => {
            let mut kept = Map::new();
            for (name, value) in members {
                let node = set.get(field_key(&name));
                let Some(value) = remove_from_child(|| child_type(relation, &name), value, node) else {
                    continue;
                };

                let is_nulled = node.is_some() && is_empty(&value) && nulls_emptied(typed.schema, &name);
                kept.insert(name, if is_nulled { Value::Null } else { value });
            }
            Value::Object(kept)
        }
        (Relation::Set | Relation::Keyed(_), Value::Array(items)) => {
            let typed = || {
                if let Relation::Keyed(list) = relation {
                    TypeUse::new(list.items())
                } else {
                    deduced()
                }
            };
            let kept = items.into_iter().filter_map(|item| {
                let node = item_key(relation, &item).ok().and_then(|key| set.get(&key));
                remove_from_child(typed, item, node)
            });
            Value::Array(kept.collect())
        }
        // An atomic value is emptied as a whole.
        (_, Value::Array(_)) => Value::Array(Default::default()),
        (_, Value::Object(_)) => Value::Object(Map::new()),
        (_, value) => value,
    }
}

/// Returns whether a member of a custom resource is nullable or has a default, which then replaces the `null`. Upstream
/// turns every emptied container into `null`, except in 1.36.0 to 1.36.2, and then rejects the other members.
fn nulls_emptied(parent: &Schema, name: &Key) -> bool {
    match parent.node() {
        Node::Object(object) if object.custom => object
            .field(name)
            .is_some_and(|field| field.keeps_null || field.default().is_some()),
        Node::Map(map) => map.pointer_values && !map.drops_null,
        _ => false,
    }
}

/// Removes the fields of the set node `node` from a map entry or list item. Returns `None` if the whole value is
/// removed.
fn remove_from_child<'s>(typed: impl FnOnce() -> TypeUse<'s>, value: Value, node: Option<&Value>) -> Option<Value> {
    match node {
        Some(node) if is_member(node) => None,
        Some(Value::Object(children)) => Some(remove_fields(typed(), value, children)),
        _ => Some(value),
    }
}

/// Replaces each emptied list or map in `pruned` with `null` where the configuration has `null`. An empty struct would
/// lack its required fields.
pub(super) fn clear_nulled(typed: TypeUse<'_>, config: &Value, pruned: &mut Value) {
    // Parts without a null stay shared with the live object.
    if !contains_null(config) {
        return;
    }

    match (typed.relation(), config, pruned) {
        (_, Value::Null, pruned) if is_empty(pruned) => *pruned = Value::Null,
        (relation, Value::Object(config), Value::Object(members)) => {
            for (name, config) in config {
                if let Some(member) = members.get_mut(name) {
                    clear_nulled(child_type(relation, name), config, member);
                }
            }
        }
        (relation @ Relation::Keyed(list), _, Value::Array(items)) => {
            let configured: HashMap<String, &Value> = keyed_items(relation, config).into_iter().collect();
            for item in items.iter_mut() {
                if let Some(config) = item_key(relation, item).ok().and_then(|key| configured.get(&key)) {
                    clear_nulled(TypeUse::new(list.items()), config, item);
                }
            }
        }
        _ => {}
    }
}

fn contains_null(value: &Value) -> bool {
    match value {
        Value::Object(members) => members.iter().any(|(_, member)| contains_null(member)),
        Value::Array(items) => items.iter().any(contains_null),
        _ => value.is_null(),
    }
}

fn child_type<'s>(relation: Relation<'s>, name: &Key) -> TypeUse<'s> {
    match relation {
        Relation::Struct(object) => member_type(object, name),
        Relation::Map(values) => TypeUse::new(values),
        _ => deduced(),
    }
}

/// Adds every struct field that has members below it, so that a field is removed together with its last child.
/// Upstream: `EnsureNamedFieldsAreMembers`.
pub(super) fn with_named_fields(schema: &Schema, set: &FieldSet) -> FieldSet {
    let mut tree = set.as_tree().clone();
    add_named_fields(Some(schema), &mut tree);
    FieldSet::from_tree(tree)
}

fn add_named_fields(schema: Option<&Schema>, tree: &mut Tree) {
    for (key, node) in tree.iter_mut() {
        let Value::Object(children) = node else { continue };
        if children.is_empty() {
            continue;
        }

        let name = key.strip_prefix("f:");
        let (next, declared) = match (schema.map(Schema::node), name) {
            (Some(Node::Object(object)), Some(name)) => {
                let field = object.field(name);
                (field.map(|field| &**field.schema()), field.is_some())
            }
            (Some(Node::Map(map)), Some(_)) => (Some(&**map.values()), false),
            (Some(Node::List(list)), None) => (Some(&**list.items()), false),
            _ => (None, false),
        };

        if declared {
            set_member(children, true);
        }
        add_named_fields(next, children);
    }
}
