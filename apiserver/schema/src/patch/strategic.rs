//! Strategic merge patch: a merge patch that uses the object's schema to merge lists by key.
//!
//! Directives in the patch control the merge further: `$patch` (replace, delete), `$deleteFromPrimitiveList/x`,
//! `$setElementOrder/x` and `$retainKeys`. Mirrors apimachinery's `strategicpatch`, including its corner cases, but
//! iterates over maps in key order where Go's order is random. Custom resources have no patch strategies, and the
//! caller responds with 415 for them.

mod lists;
mod lookup;
mod remainder;
mod restore;

use std::collections::HashSet;

use crate::{Map, Value};

use super::PatchError;
use crate::codec::document;
use crate::gofmt;
use crate::gofmt::json_kind;
use crate::model::Schema;
use lookup::ListField;
pub use restore::convert;

const PATCH: &str = "$patch";
const RETAIN_KEYS: &str = "$retainKeys";
const DELETE_FROM_LIST: &str = "$deleteFromPrimitiveList";
const SET_ORDER: &str = "$setElementOrder";

/// A decoded strategic merge patch.
#[derive(Clone, Debug, PartialEq)]
pub struct StrategicPatch {
    fields: Map,
    /// Errors that `fieldValidation=Strict` rejects and `Warn` reports: `duplicate field "data.k"`.
    pub strict_errors: Vec<String>,
}

/// Decodes `patch` and applies it to `doc`, an object of type `schema`.
pub fn apply(doc: &Value, patch: &[u8], schema: &Schema) -> Result<Value, PatchError> {
    StrategicPatch::decode(patch)?.apply(doc.clone(), schema)
}

impl StrategicPatch {
    /// Decodes a patch, which must be an object; `null` does nothing.
    pub fn decode(patch: &[u8]) -> Result<Self, PatchError> {
        let document = document::parse(patch).map_err(PatchError::BadRequest)?;
        let fields = match document.value {
            Value::Object(fields) => fields,
            Value::Null => Map::new(),
            other => {
                let kind = json_kind(&other);
                return Err(PatchError::BadRequest(format!(
                    "json: cannot unmarshal {kind} into Go value of type map[string]interface {{}}"
                )));
            }
        };

        let strict_errors = document
            .duplicates
            .iter()
            .map(|path| format!("duplicate field {path:?}"))
            .collect();
        Ok(StrategicPatch { fields, strict_errors })
    }

    /// Whether the patch does nothing.
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// Merges the patch into `doc`, an object of type `schema`. The result may not fit the type: see [`convert`].
    pub fn apply(&self, doc: Value, schema: &Schema) -> Result<Value, PatchError> {
        let mut fields = match doc {
            Value::Object(fields) => fields,
            _ => Map::new(),
        };
        merge_map(&mut fields, &self.fields, schema)?;
        Ok(Value::Object(fields))
    }

    /// Formats the patch of `doc` for "patch: Invalid value" errors: `map[spec:map[replicas:three]]`.
    pub fn to_go_string(&self, doc: &Value, schema: &Schema) -> String {
        gofmt::format_map(&remainder::of_map(doc, &self.fields, schema))
    }
}

/// Merges `patch` into `original`, an object of type `schema`. Upstream: `mergeMap`.
///
/// Recursion follows the patch, whose depth the parser has bounded.
fn merge_map(original: &mut Map, patch: &Map, schema: &Schema) -> Result<(), PatchError> {
    match patch.get(PATCH) {
        None => {}
        Some(directive) if directive == "replace" => {
            *original = patch
                .iter()
                .filter(|(k, _)| *k != PATCH)
                .map(|(k, v)| (k.clone(), v.clone()))
                .collect();
            return Ok(());
        }
        Some(directive) if directive == "delete" => {
            original.clear();
            return Ok(());
        }
        Some(directive) => return Err(unknown_directive(directive, patch)),
    }

    if let Some(keys) = patch.get(RETAIN_KEYS) {
        retain_keys(original, patch, keys)?;
    }

    let mut ordered = Vec::new();
    for (key, order) in patch.iter().filter(|(key, _)| key.starts_with(SET_ORDER)) {
        ordered.extend(set_order(original, patch, key, order, schema)?);
    }

    for (key, change) in patch {
        if key == RETAIN_KEYS || key.starts_with(SET_ORDER) || ordered.contains(&key.as_str()) {
            continue;
        }

        let action = if key.starts_with(DELETE_FROM_LIST) {
            Action::DeleteFromList
        } else {
            Action::Merge
        };
        let name = match action {
            Action::DeleteFromList => directive_field(key, DELETE_FROM_LIST)
                .ok_or_else(|| PatchError::BadRequest("invalid patch format of primitive list".to_owned()))?,
            Action::Merge => key,
        };
        if change.is_null() {
            original.remove(name);
            continue;
        }
        merge_field(original, name, change, action, schema)?;
    }
    Ok(())
}

/// What a patch does with the value of a field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Merge,
    /// The value lists the scalars to delete.
    DeleteFromList,
}

/// Merges one non-null field.
fn merge_field(
    original: &mut Map,
    name: &str,
    change: &Value,
    action: Action,
    schema: &Schema,
) -> Result<(), PatchError> {
    let deleting = action == Action::DeleteFromList;
    match (original.get_mut(name), change) {
        (Some(Value::Object(current)), Value::Object(change)) => {
            let field = lookup::field(schema, name)?;
            if field.patch_strategy().replace {
                *current = change.clone();
                return Ok(());
            }
            merge_map(current, change, field.schema())
        }
        (Some(Value::Array(current)), Value::Array(change)) => {
            let field = lookup::list_field(schema, name)?;
            *current = merge_list(std::mem::take(current).into_vec(), change, &field, action)?.into();
            Ok(())
        }
        // There is nothing to delete from.
        (None, _) if deleting => Ok(()),
        (Some(current), _) if deleting && gofmt::type_name(current) != gofmt::type_name(change) => Ok(()),
        _ => {
            match without_directives(change) {
                Some(value) => original.insert(name.to_owned(), value),
                None => original.remove(name),
            };
            Ok(())
        }
    }
}

/// Merges or replaces the list `original`, according to the field's patch strategy. Upstream: `mergeSliceHandler`.
fn merge_list(
    original: Vec<Value>,
    change: &[Value],
    field: &ListField<'_>,
    action: Action,
) -> Result<Vec<Value>, PatchError> {
    if field.merge || action == Action::DeleteFromList {
        lists::merge(original, change, field, action)
    } else {
        Ok(change.to_vec())
    }
}

/// Applies `$retainKeys`, which removes all other fields of the original. The patch must not set a field that it does
/// not retain. Upstream: `applyRetainKeysDirective`.
fn retain_keys(original: &mut Map, patch: &Map, keys: &Value) -> Result<(), PatchError> {
    let malformed = || PatchError::BadRequest("invalid patch format of retainKeys".to_owned());
    let keys: HashSet<&str> = keys
        .as_array()
        .ok_or_else(malformed)?
        .iter()
        .filter_map(Value::as_str)
        .collect();
    for (key, value) in patch {
        let is_directive = key == RETAIN_KEYS || key.starts_with(DELETE_FROM_LIST) || key.starts_with(SET_ORDER);
        if !is_directive && !value.is_null() && !keys.contains(key.as_str()) {
            return Err(malformed());
        }
    }

    original.retain(|key, _| keys.contains(key.as_str()));
    Ok(())
}

/// Applies `$setElementOrder/x`: merges the patch's list `x`, if any, and orders the result. Returns the name of the
/// field, which needs no further merging.
fn set_order<'p>(
    original: &mut Map,
    patch: &'p Map,
    key: &'p str,
    order: &Value,
    schema: &Schema,
) -> Result<Option<&'p str>, PatchError> {
    let order = as_list(order)?;
    let name = directive_field(key, SET_ORDER)
        .ok_or_else(|| PatchError::BadRequest("invalid patch format of setElementOrder list".to_owned()))?;
    let current = original.get(name).map(as_list).transpose()?;
    let change = patch.get(name).map(as_list).transpose()?;
    let field = lookup::list_field(schema, name)?;
    lists::check_order(change.unwrap_or_default(), order, field.merge_key)?;

    let merged = match (current, change) {
        (None, None) => return Ok(None),
        (Some(current), None) => current.to_vec(),
        (None, Some(change)) => change.iter().filter_map(without_directives_keeping_nulls).collect(),
        (Some(current), Some(change)) => merge_list(current.to_vec(), change, &field, Action::Merge)?,
    };
    let merged =
        lists::apply_order(merged, order, current.unwrap_or_default(), change.unwrap_or_default(), field.merge_key)?;
    original.insert(name.to_owned(), Value::from(merged));
    Ok(Some(name))
}

/// The `x` of `$prefix/x`.
fn directive_field<'k>(key: &'k str, prefix: &str) -> Option<&'k str> {
    key.strip_prefix(prefix)?.strip_prefix('/')
}

/// Returns a copy for insertion as a new field, without `null` members and directives. Returns `None` if `value` is
/// itself a directive.
fn without_directives(value: &Value) -> Option<Value> {
    strip_directives(value, Nulls::Drop)
}

fn without_directives_keeping_nulls(value: &Value) -> Option<Value> {
    strip_directives(value, Nulls::Keep)
}

/// What becomes of the members of a patch that are `null`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Nulls {
    Drop,
    Keep,
}

fn strip_directives(value: &Value, nulls: Nulls) -> Option<Value> {
    match value {
        Value::Object(fields) if fields.contains_key(PATCH) => None,
        Value::Object(fields) => {
            let kept = fields.iter().filter(|(_, field)| nulls == Nulls::Keep || !field.is_null());
            Some(Value::Object(
                kept.filter_map(|(k, v)| Some((k.clone(), strip_directives(v, nulls)?)))
                    .collect(),
            ))
        }
        Value::Array(items) => {
            Some(Value::Array(items.iter().filter_map(|item| strip_directives(item, nulls)).collect()))
        }
        _ => Some(value.clone()),
    }
}

fn as_list(value: &Value) -> Result<&[Value], PatchError> {
    match value {
        Value::Array(items) => Ok(items),
        other => Err(PatchError::Internal(format!(
            "expected a []interface {{}}, but received a {}",
            gofmt::type_name(other)
        ))),
    }
}

fn unknown_directive(directive: &Value, patch: &Map) -> PatchError {
    PatchError::Internal(format!(
        "unknown patch type: {} in map: {}",
        gofmt::format_value(directive),
        gofmt::format_map(patch)
    ))
}

#[cfg(test)]
mod tests;
