//! What is left of a patch after upstream's merge, which consumes its directives. Error messages show this form.

use super::lists::first_indices;
use super::lookup::{self, ListField};
use super::{PATCH, RETAIN_KEYS, SET_ORDER, without_directives};
use crate::model::Schema;
use crate::{Map, Value};

/// Returns the remainder of `patch` after it was merged into `original`, an object of type `schema`.
pub(super) fn of_map(original: &Value, patch: &Map, schema: &Schema) -> Map {
    if let Some(directive) = patch.get(PATCH) {
        let mut rest = patch.clone();
        rest.retain(|key, _| key != PATCH || directive != "replace");
        return rest;
    }

    let is_consumed = |key: &str| {
        key == RETAIN_KEYS || key.starts_with(SET_ORDER) || patch.contains_key(format!("{SET_ORDER}/{key}"))
    };
    let rest = patch.iter().filter(|(key, _)| !is_consumed(key));
    rest.map(|(key, change)| {
        (key.clone(), of_field(&original[key], key, change, schema).unwrap_or_else(|| change.clone()))
    })
    .collect()
}

/// Returns `None` if the merge leaves `change` as it is.
fn of_field(original: &Value, name: &str, change: &Value, parent: &Schema) -> Option<Value> {
    match (original, change) {
        (Value::Object(_), Value::Object(change)) => {
            let field = parent.field(name).filter(|field| !field.patch_strategy().replace)?;
            Some(Value::Object(of_map(original, change, field.schema())))
        }
        (Value::Array(original), Value::Array(change)) => {
            let field = lookup::list_field(parent, name).ok().filter(|field| field.merge)?;
            Some(of_list(original, change, &field))
        }
        // The object gets a copy of a new list, so the patch keeps the items that are directives.
        (_, Value::Array(items)) => Some(
            items
                .iter()
                .map(|item| without_directives(item).unwrap_or_else(|| item.clone()))
                .collect(),
        ),
        _ => without_directives(change),
    }
}

fn of_list(original: &[Value], change: &[Value], field: &ListField<'_>) -> Value {
    // Each item of the object is visited once, however often the patch repeats its key.
    let mut indices = first_indices(original, field.merge_key);
    let of_item = |item: &Value| match (indices.remove(&item[field.merge_key]), item) {
        (Some(index), Value::Object(fields)) => Value::Object(of_map(&original[index], fields, field.items)),
        _ => item.clone(),
    };
    change.iter().map(of_item).collect()
}
