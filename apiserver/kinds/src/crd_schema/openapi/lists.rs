//! Uniqueness checks for set and map lists.

use std::collections::HashMap;

use kuorum_schema::{Map, Value};

use super::check::ValuePath;
use super::{ListKind, SchemaNode};
use crate::field::{Errors, FieldError};
use crate::path::Path;

/// Validates every list in `value`.
pub fn validate(node: &SchemaNode, value: &Value, field_path: ValuePath<'_>, errors: &mut Errors) {
    match value {
        Value::Object(members) => {
            for (schema, value, path) in node.members(members, field_path) {
                validate(schema, value, Some(&path), errors);
            }
        }
        Value::Array(items) => {
            let root = Path::new("");
            let path = field_path.unwrap_or(&root);
            match &node.list {
                ListKind::Atomic => {}
                ListKind::Set => {
                    for i in duplicate_indexes(items) {
                        errors.push(FieldError::duplicate(path.index(i), &items[i]));
                    }
                }
                ListKind::Map(keys) => validate_map_list(items, keys, path, errors),
            }

            if let Some(schema) = &node.items {
                for (i, item) in items.iter().enumerate() {
                    validate(schema, item, Some(&path.index(i)), errors);
                }
            }
        }
        _ => {}
    }
}

fn validate_map_list(items: &[Value], names: &[String], path: &Path, errors: &mut Errors) {
    if let Some((i, item)) = items.iter().enumerate().find(|(_, item)| !item.is_null() && !item.is_object()) {
        let detail = "must be an object for an array of list-type map";
        errors.push(FieldError::invalid(path.index(i), item, detail));
        return;
    }

    let key = |item: &Value| -> Value {
        let set = names.iter().filter_map(|name| Some((name.clone(), item.get(name)?.clone())));
        set.collect::<Map>().into()
    };
    let keys: Vec<Value> = items.iter().map(key).collect();
    for i in duplicate_indexes(&keys) {
        errors.push(FieldError::duplicate(path.index(i), &keys[i]));
    }
}

/// Returns the index of each value's second occurrence.
fn duplicate_indexes(values: &[Value]) -> Vec<usize> {
    let mut times = HashMap::with_capacity(values.len());
    let mut second = Vec::new();
    for (i, value) in values.iter().enumerate() {
        let seen = times.entry(value).or_insert(0);
        *seen += 1;
        if *seen == 2 {
            second.push(i);
        }
    }
    second
}
