//! Zero value handling. Go cannot distinguish an explicit zero from an absent field unless the field is a pointer.

use crate::model::{Field, Node, Omit, ScalarKind, Schema};
use crate::value::{Map, Members, Value};

/// Returns the zero value to which `null` decodes in a list or map of non-pointer elements.
pub(crate) fn zero_value(schema: &Schema) -> Value {
    match &schema.node {
        Node::Object(_) => Value::Object(Map::new()),
        // Nil bytes come back empty from upstream's storage.
        Node::Scalar(ScalarKind::String | ScalarKind::Bytes) => "".into(),
        Node::Scalar(ScalarKind::Bool) => Value::Bool(false),
        Node::Scalar(ScalarKind::Int32 | ScalarKind::Int64 | ScalarKind::Float64) | Node::IntOrString => {
            Value::Number(0.into())
        }
        Node::Scalar(ScalarKind::Quantity) => "0".into(),
        _ => Value::Null,
    }
}

/// Returns whether `value` is indistinguishable from an unset field in Go.
pub(crate) fn is_unset(field: &Field, value: &Value) -> bool {
    if field.pointer {
        return value.is_null() && !field.keeps_null;
    }

    let schema = field.schema();
    match (value, &schema.node) {
        (Value::Null, _) => true,
        (_, Node::Any(_) | Node::Union(_)) => false,
        (Value::String(_), Node::IntOrString) => false,
        (Value::String(text), Node::Scalar(ScalarKind::Quantity)) => text == "0",
        (Value::String(text), _) => text.is_empty(),
        (Value::Bool(value), _) => !value,
        (Value::Number(number), _) => number.as_i64() == Some(0),
        (Value::Array(items), _) => items.is_empty(),
        (Value::Object(members), _) => members.is_empty(),
    }
}

/// Returns whether `value` is an explicit `[]` or `{}` in a field that Go prints as `null` when unset. Its writer owns
/// the field.
pub(crate) fn is_kept_empty(field: &Field, value: &Value) -> bool {
    field.omit == Omit::Never
        && match (value, &field.schema().node) {
            (Value::Array(items), Node::List(_)) => items.is_empty(),
            (Value::Object(members), Node::Map(_)) => members.is_empty(),
            _ => false,
        }
}

/// Returns whether decoding keeps `value` in the field.
pub(crate) fn is_kept(field: &Field, value: &Value) -> bool {
    !is_unset(field, value) || is_kept_empty(field, value) || field.is_omitted_empty_list(value)
}

/// Returns whether decoding drops `value` although it is not nil in Go, or has a field that is not.
pub(crate) fn is_dropped_empty(field: &Field, value: &Value) -> bool {
    let can_be_nil = || matches!(field.schema().node, Node::List(_) | Node::Map(_) | Node::Scalar(ScalarKind::Bytes));
    !value.is_set() && !is_kept(field, value) && (can_be_nil() || value.has_sent_empty())
}

/// Stores a field's value, unless decoding drops it.
pub(crate) fn set_field(members: &mut Members, field: &Field, value: Value) {
    if is_kept(field, &value) {
        members.insert(field.key.clone(), value);
    }
}

/// Stores a field that has occurred before. A struct or map is merged into the earlier value, as in Go.
pub(crate) fn set_repeated_field(members: &mut Members, field: &Field, value: Option<Value>) {
    let Some(value) = value else {
        let scalar = matches!(field.schema().node, Node::Scalar(_) | Node::Object(_)) && !field.pointer;
        if !scalar {
            members.remove(&field.key);
        }
        return;
    };
    if !is_kept(field, &value) {
        if !matches!(value, Value::Object(_)) {
            members.remove(&field.key);
        }
        return;
    }

    let mergeable = matches!(field.schema().node, Node::Object(_) | Node::Map(_));
    if let (true, Some(Value::Object(old)), Value::Object(new)) = (mergeable, members.get_mut(&field.key), &value) {
        merge(old, new);
        return;
    }
    members.insert(field.key.clone(), value);
}

fn merge(old: &mut Map, new: &Map) {
    for (key, value) in new {
        match (old.get_mut(key), value) {
            (Some(Value::Object(old)), Value::Object(new)) => merge(old, new),
            _ => {
                old.insert(key.clone(), value.clone());
            }
        }
    }
}
