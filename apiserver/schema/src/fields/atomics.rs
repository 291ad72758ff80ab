//! Finds the atomic values that an apply configuration would replace as a whole.

use crate::Value;

use super::relation::{Relation, TypeUse};
use crate::Schema;

/// The paths of the atomic lists, maps and structs that `config` sets.
pub fn atomic_paths(schema: &Schema, config: &Value) -> Vec<String> {
    let mut paths = Vec::new();
    collect(&TypeUse::new(schema), config, "", &mut paths);
    paths
}

fn collect(typed: &TypeUse<'_>, value: &Value, path: &str, paths: &mut Vec<String>) {
    match (typed.relation(), value) {
        (Relation::Leaf, Value::Object(_) | Value::Array(_)) => paths.push(path.to_owned()),
        (Relation::Struct(object), Value::Object(members)) => {
            for (name, member) in members {
                if let Some(field) = object.field(name) {
                    collect(&TypeUse::from_field(field), member, &format!("{path}.{name}"), paths);
                }
            }
        }
        (Relation::Keyed(list), Value::Array(items)) => {
            for (at, item) in items.iter().enumerate() {
                collect(&TypeUse::new(list.items()), item, &format!("{path}[{at}]"), paths);
            }
        }
        _ => {}
    }
}
