//! Equality of objects as upstream's validation sees it. Upstream: `apiequality.Semantic`.

use kuorum_schema::Value;

/// Equality that treats absence, `null` and empty lists and maps as equal. An empty string is significant, because the
/// decoder has already dropped those that Go treats as unset.
pub fn equal(a: &Value, b: &Value) -> bool {
    equal_ignoring(is_empty, a, b)
}

/// Like [`equal`], but an empty object is significant, as it is behind a Go pointer (`emptyDir: {}`).
pub fn deep_equal(a: &Value, b: &Value) -> bool {
    equal_ignoring(|value| value.is_null() || value.as_array().is_some_and(Vec::is_empty), a, b)
}

fn equal_ignoring(ignorable: fn(&Value) -> bool, a: &Value, b: &Value) -> bool {
    match (a, b) {
        _ if a.is_shared_with(b) => true,
        (Value::Object(x), Value::Object(y)) => {
            x.iter().all(|(k, v)| equal_ignoring(ignorable, v, &y[k]))
                && y.iter().all(|(k, v)| x.contains_key(k) || ignorable(v))
        }
        (Value::Array(x), Value::Array(y)) => {
            x.len() == y.len() && x.iter().zip(y).all(|(v, w)| equal_ignoring(ignorable, v, w))
        }
        _ => a == b || (ignorable(a) && ignorable(b)),
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(a) => a.is_empty(),
        Value::Object(o) => o.values().all(is_empty),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn empty_and_absent_are_equal() {
        assert!(equal(&json!({"a": {}, "b": null, "c": 1}), &json!({"c": 1, "d": []})));
        assert!(!equal(&json!({"c": 1}), &json!({"c": 1, "d": [0]})));
        assert!(!equal(&json!({"labels": {"a": ""}}), &json!({})));
    }

    #[test]
    fn empty_objects_and_strings_are_significant() {
        for (value, ignorable) in [(json!(null), true), (json!([]), true), (json!({}), false), (json!(""), false)] {
            let with = json!({"a": {"b": value}});
            assert_eq!(
                (deep_equal(&with, &json!({"a": {}})), deep_equal(&json!({"a": {}}), &with)),
                (ignorable, ignorable),
                "{with}"
            );
            assert!(deep_equal(&with, &with));
        }
    }
}
