//! Turns a decoded object into what clients see, without printing it.

use super::is_omitted_when_unset;
use crate::model::unset::{is_kept_empty, is_unset, zero_value};
use crate::model::{Field, Node, ScalarKind, Schema};
use crate::value::{Array, Map, Value};

/// Returns what parsing the output of [`encode`](super::encode()) would: `value` with the zero values that Go
/// serializes. Patches and applies start from this form. The parts of a stored object already have that text, and stay
/// unparsed.
pub fn serialized(value: &Value, schema: &Schema) -> Value {
    match (value, value.source(), schema.node()) {
        (_, Some(source), _) if source.is_untyped() => value.clone(),
        (Value::Object(_), Some(source), _) => Value::Object(Map::stored(source.untyped())),
        (_, Some(source), _) => Value::Array(Array::stored(source.untyped())),
        (Value::Object(members), _, Node::Object(object)) if !object.custom => Value::Object(
            object
                .fields()
                .iter()
                .filter_map(|field| Some((field.key.clone(), member(members, field)?)))
                .collect(),
        ),
        (Value::Object(members), _, Node::Map(map)) => Value::Object(
            members
                .iter()
                .map(|(key, value)| (key.clone(), serialized(value, map.values())))
                .collect(),
        ),
        (Value::Array(items), _, Node::List(list)) => items.iter().map(|item| serialized(item, list.items())).collect(),
        (Value::Object(_), _, Node::Union(union)) => serialized(value, union.object()),
        _ => value.clone(),
    }
}

/// Returns a field of a struct, or `None` if Go omits it.
fn member(members: &Map, field: &Field) -> Option<Value> {
    let schema = field.schema();
    match members
        .get(&field.key)
        .filter(|value| !is_unset(field, value) || is_kept_empty(field, value))
    {
        Some(value) => Some(serialized(value, schema)),
        None if is_omitted_when_unset(field) => None,
        None if field.pointer() || matches!(schema.node(), Node::Scalar(ScalarKind::Bytes)) => Some(Value::Null),
        None => Some(serialized(&zero_value(schema), schema)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{self, stored};
    use crate::{catalog, json};

    #[test]
    fn equals_the_parsed_encoding() {
        let schema = catalog().kind("", "v1", "Pod").unwrap();
        let container = json!({"name": "c", "livenessProbe": {"grpc": {}, "tcpSocket": {}}});
        for pod in [json!({}), json!({"spec": {"containers": [container]}, "status": {"containerStatuses": [{}]}})] {
            let mut json = Vec::new();
            codec::encode(&pod, &schema, &mut json);
            let expected = codec::parse(&json).unwrap();
            let lazy = stored::decode(&stored::Document::new(String::from_utf8(json).unwrap()), &schema).unwrap();
            assert_eq!(serialized(&pod, &schema), expected);
            assert_eq!(serialized(&lazy, &schema), expected);
        }
    }
}
