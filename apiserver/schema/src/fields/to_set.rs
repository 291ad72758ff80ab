//! Computes the field set of an apply configuration, which its applier then owns.

use std::collections::BTreeSet;

use crate::Value;

use super::relation::{FieldPosition, Relation, TypeUse, deduced, item_key, item_type, member_type};
use super::set::{FieldSet, SetNode};
use crate::codec::fields_v1::element::field_key;
use crate::model::Schema;

/// Returns every leaf and list item in `value`, an object of type `schema`. Unlike a comparison, this includes only the
/// contents of structs, maps and lists, not the containers themselves. Upstream: `TypedValue.ToFieldSet`.
pub fn to_field_set(schema: &Schema, value: &Value) -> FieldSet {
    FieldSet::from_tree(collect_fields(TypeUse::new(schema), FieldPosition::Root, value).children)
}

/// Like [`to_field_set`], but includes the object's identity and system metadata, which have no owner.
pub(super) fn to_unfiltered_field_set(schema: &Schema, value: &Value) -> FieldSet {
    FieldSet::from_tree(collect_fields(TypeUse::new(schema), FieldPosition::Other, value).children)
}

fn collect_fields(typed: TypeUse<'_>, position: FieldPosition, value: &Value) -> SetNode {
    let mut branch = SetNode::default();
    match (typed.relation(), value) {
        (Relation::Struct(object), Value::Object(members)) => {
            for (name, value) in members {
                if position.is_tracked(name) {
                    let mut child = collect_fields(member_type(object, name), position.child(name), value);
                    child.is_member |= is_empty_map(value) || object.field(name).is_none();
                    child.is_member &= position.child(name) != FieldPosition::Metadata;
                    child.insert_into(&mut branch.children, || field_key(name));
                }
            }
        }
        (relation @ (Relation::Map(_) | Relation::Deduced), Value::Object(members)) => {
            let values = if let Relation::Map(values) = relation {
                TypeUse::new(values)
            } else {
                deduced()
            };
            for (name, value) in members {
                let mut child = collect_fields(values, FieldPosition::Other, value);
                child.is_member = true;
                child.insert_into(&mut branch.children, || field_key(name));
            }
        }
        (relation @ (Relation::Set | Relation::Keyed(_)), Value::Array(items)) => {
            let typed = item_type(relation);
            let mut seen = BTreeSet::new();
            for item in items {
                let Ok(key) = item_key(relation, item) else { continue };
                // Items with the same key are owned as a unit.
                let mut child = if seen.insert(key.clone()) {
                    collect_fields(typed, FieldPosition::Other, item)
                } else {
                    SetNode::leaf()
                };
                child.is_member = true;
                child.insert_into(&mut branch.children, || key);
            }
        }
        (Relation::Struct(_) | Relation::Map(_) | Relation::Set | Relation::Keyed(_), _) => {}
        (Relation::Leaf | Relation::Deduced, _) => branch.is_member = true,
    }
    branch
}

fn is_empty_map(value: &Value) -> bool {
    value.is_null() || value.as_object().is_some_and(crate::Map::is_empty)
}
