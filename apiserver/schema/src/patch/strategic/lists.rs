//! Merges lists by key and orders the result.
//!
//! Items from the patch follow the patch's order (or `$setElementOrder`). Items that only the object has keep their
//! relative order. The two groups are interleaved by their positions in the object.

use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};

use crate::{Map, Value};

use super::super::PatchError;
use super::super::json::json_length;
use super::lookup::ListField;
use super::{Action, PATCH, SET_ORDER, merge_map, unknown_directive};
use crate::gofmt;

/// Patch items that share a key are merged into the same item repeatedly, each time at the cost of its size. That work
/// is limited to this multiple of the size of both lists.
const REPEAT_FACTOR_MAX: usize = 16;

/// Merges `change` into `original`, or removes its scalars. Upstream: `mergeSlice`.
pub(super) fn merge(
    original: Vec<Value>,
    change: &[Value],
    field: &ListField<'_>,
    action: Action,
) -> Result<Vec<Value>, PatchError> {
    if original.is_empty() && change.is_empty() {
        return Ok(original);
    }

    if !items_are_objects(&original, change)? {
        if action == Action::DeleteFromList {
            let deleted: HashSet<&Value> = change.iter().collect();
            return Ok(original.into_iter().filter(|item| !deleted.contains(item)).collect());
        }

        let mut seen = HashSet::new();
        let merged = original
            .iter()
            .chain(change)
            .filter(|item| seen.insert(*item))
            .cloned()
            .collect();
        return interleave(merged, change, &original, field.merge_key, ItemType::Scalar);
    }

    let key = field.merge_key;
    if key.is_empty() {
        return Err(PatchError::Internal("cannot merge lists without merge key for struct".to_owned()));
    }

    let (original, change) = apply_directives(original, change, key)?;
    let mut merged = original.clone();
    let mut index_by_key = first_indices(&merged, key);
    let budget = LazyCell::new(|| {
        REPEAT_FACTOR_MAX * original.iter().chain(change.iter().copied()).map(json_length).sum::<usize>()
    });

    let mut seen = HashSet::new();
    let mut repeated_bytes = 0;
    for item in &change {
        let fields = as_object(item)?;
        let value = key_value(fields, key)?;
        let is_repeated = !seen.insert(value);

        match index_by_key.get(value) {
            Some(&at) => {
                if is_repeated {
                    repeated_bytes += json_length(&merged[at]);
                    if repeated_bytes > *budget {
                        return Err(PatchError::TooLarge(format!(
                            "items with the same {key} exceed the limit of {REPEAT_FACTOR_MAX} times the size of their list"
                        )));
                    }
                }

                if let Value::Object(current) = &mut merged[at] {
                    merge_map(current, fields, field.items)?;
                }
            }
            None => {
                index_by_key.insert(value.clone(), merged.len());
                merged.push((*item).clone());
            }
        }
    }

    let change: Vec<Value> = change.iter().copied().cloned().collect();
    interleave(merged, &change, &original, key, ItemType::Object)
}

/// Orders a merged list according to `$setElementOrder`.
pub(super) fn apply_order(
    merged: Vec<Value>,
    order: &[Value],
    original: &[Value],
    change: &[Value],
    key: &str,
) -> Result<Vec<Value>, PatchError> {
    if original.is_empty() && change.is_empty() {
        return Err(PatchError::Internal("no elements in any of the given slices".to_owned()));
    }

    let objects = items_are_objects(original, change)?;
    if !key.is_empty()
        && let Some(at) = order.iter().position(|item| !item.is_object())
    {
        return Err(PatchError::Internal(format!("value for key {at} is not a map")));
    }

    let item_type = if objects { ItemType::Object } else { ItemType::Scalar };
    interleave(merged, order, original, key, item_type)
}

/// Rejects a patch unless its items all appear in the `$setElementOrder` list, in the same order. Upstream:
/// `validatePatchWithSetOrderList`.
pub(super) fn check_order(change: &[Value], order: &[Value], key: &str) -> Result<(), PatchError> {
    if change.is_empty() || order.is_empty() {
        return Ok(());
    }

    let mut remaining_order = order.iter();
    for item in change {
        if !key.is_empty() {
            let fields = as_object(item)?;
            if fields.contains_key(PATCH) {
                continue;
            }
        }

        let mut found = false;
        for order_item in remaining_order.by_ref() {
            found = match key {
                "" => item == order_item,
                _ => key_value(as_object(item)?, key)? == key_value(as_object(order_item)?, key)?,
            };
            if found {
                break;
            }
        }

        if !found {
            return Err(PatchError::Internal(format!(
                "The order in patch list:\n{}\n doesn't match {SET_ORDER} list:\n{}\n",
                gofmt::format_list(change),
                gofmt::format_list(order)
            )));
        }
    }
    Ok(())
}

/// Applies the directive items of `change`. Returns the resulting list and the remaining items. Upstream:
/// `mergeSliceWithSpecialElements`.
fn apply_directives<'c>(
    original: Vec<Value>,
    change: &'c [Value],
    key: &str,
) -> Result<(Vec<Value>, Vec<&'c Value>), PatchError> {
    let mut plain = Vec::with_capacity(change.len());
    let mut deleted = HashSet::new();
    let mut replace = false;

    for item in change {
        let fields = as_object(item)?;
        match fields.get(PATCH) {
            None => plain.push(item),
            Some(directive) if directive == "delete" => {
                deleted.insert(key_value(fields, key)?);
            }
            Some(directive) if directive == "replace" => replace = true,
            Some(directive) if directive == "merge" => {
                return Err(PatchError::Internal("merging lists cannot yet be specified in the patch".to_owned()));
            }
            Some(directive) => return Err(unknown_directive(directive, fields)),
        }
    }

    if replace {
        return Ok((plain.into_iter().cloned().collect(), Vec::new()));
    }

    let mut kept = original;
    if !deleted.is_empty() {
        kept.retain(|item| !item.get(key).is_some_and(|value| deleted.contains(value)));
    }
    Ok((kept, plain))
}

/// What a list holds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ItemType {
    Scalar,
    Object,
}

/// Splits `merged` into the items in `order` and the others, sorts the former by `order` and the latter by `original`,
/// and merges both by their positions in `original`. Upstream: `normalizeElementOrder`.
fn interleave(
    merged: Vec<Value>,
    order: &[Value],
    original: &[Value],
    key: &str,
    item_type: ItemType,
) -> Result<Vec<Value>, PatchError> {
    if item_type == ItemType::Object {
        for item in merged.iter().chain(order).chain(original) {
            key_value(as_object(item)?, key)?;
        }
    }

    // Scalars are their own identity. So are objects when there is no merge key, as in Go.
    let key = if item_type == ItemType::Object { key } else { "" };
    let in_order = first_indices(order, key);
    let in_original = first_indices(original, key);
    let position = |map: &HashMap<Value, usize>, item: &Value| identity(item, key).and_then(|id| map.get(id)).copied();
    let (mut patch_items, mut server_only): (Vec<Value>, Vec<Value>) =
        merged.into_iter().partition(|item| position(&in_order, item).is_some());
    patch_items.sort_by_cached_key(|item| position(&in_order, item));

    if server_only.iter().all(|item| position(&in_original, item).is_some()) {
        server_only.sort_by_cached_key(|item| position(&in_original, item));
    } else {
        // Some items are in neither list. Go's comparison ranks each of them before its predecessor, so its sort moves
        // each to the front.
        let (mut known, mut unknown): (Vec<Value>, Vec<Value>) =
            server_only.into_iter().partition(|item| position(&in_original, item).is_some());
        known.sort_by_cached_key(|item| position(&in_original, item));
        unknown.reverse();
        unknown.append(&mut known);
        server_only = unknown;
    }

    let mut all = Vec::with_capacity(patch_items.len() + server_only.len());
    let mut patch_items = patch_items.into_iter().peekable();
    let mut server_only = server_only.into_iter().peekable();
    while let (Some(left), Some(right)) = (server_only.peek(), patch_items.peek()) {
        let before = match (position(&in_original, left), position(&in_original, right)) {
            (Some(left), Some(right)) => left < right,
            _ => false,
        };
        all.extend(if before { server_only.next() } else { patch_items.next() });
    }

    all.extend(server_only);
    all.extend(patch_items);
    Ok(all)
}

/// Maps each item's identity to the index of its first occurrence.
pub(super) fn first_indices(items: &[Value], key: &str) -> HashMap<Value, usize> {
    let mut indices = HashMap::with_capacity(items.len());
    for (at, item) in items.iter().enumerate() {
        if let Some(id) = identity(item, key) {
            indices.entry(id.clone()).or_insert(at);
        }
    }
    indices
}

/// Returns an item's identity: the value of its merge key, or the item itself.
fn identity<'v>(item: &'v Value, key: &str) -> Option<&'v Value> {
    if key.is_empty() { Some(item) } else { item.get(key) }
}

/// Returns whether the items of two lists are objects. All items must have the same type, which must not be a list.
fn items_are_objects(left: &[Value], right: &[Value]) -> Result<bool, PatchError> {
    let mut items = left.iter().chain(right);
    let Some(first) = items.next() else { return Ok(false) };
    if first.is_array() {
        return Err(PatchError::Unprocessable("lists of lists are not supported".to_owned()));
    }

    let kind = gofmt::type_name(first);
    if first.is_null() || items.any(|item| gofmt::type_name(item) != kind) {
        return Err(PatchError::Internal(format!(
            "list element types are not identical: [{} {}]",
            gofmt::format_list(left),
            gofmt::format_list(right)
        )));
    }
    Ok(first.is_object())
}

fn as_object(item: &Value) -> Result<&Map, PatchError> {
    item.as_object().ok_or_else(|| {
        PatchError::Internal(format!("expected a map[string]interface {{}}, but received a {}", gofmt::type_name(item)))
    })
}

fn key_value<'v>(fields: &'v Map, key: &str) -> Result<&'v Value, PatchError> {
    fields.get(key).ok_or_else(|| {
        PatchError::Internal(format!("map: {} does not contain declared merge key: {key}", gofmt::format_map(fields)))
    })
}
