//! Accessors by name, for old API versions, which have no generated ones. Absent, `null` and, for non-pointer Go
//! fields, zero are equivalent.
//!
//! Paths are dotted field names such as `spec.template.spec`. They cannot address map keys that contain dots, so they
//! are for struct fields only.

use kuorum_schema::{Map, Value};

static NULL: Value = Value::Null;

/// The value at `path`, `Null` where there is none.
pub fn get<'a>(object: &'a Value, path: &str) -> &'a Value {
    // Fast path: most paths are a single name.
    if !path.as_bytes().contains(&b'.') {
        return object.get(path).unwrap_or(&NULL);
    }

    let mut current = object;
    for key in path.split('.') {
        match current {
            Value::Object(map) => match map.get(key) {
                Some(value) => current = value,
                None => return &NULL,
            },
            _ => return &NULL,
        }
    }
    current
}

/// The value at `path` for writing; `None` where it is absent or `null`.
pub fn get_mut<'a>(object: &'a mut Value, path: &str) -> Option<&'a mut Value> {
    let mut current = object;
    for key in path.split('.') {
        current = current.as_object_mut()?.get_mut(key)?;
    }
    if current.is_null() { None } else { Some(current) }
}

/// The text at `path`, empty where there is none.
pub fn text<'a>(object: &'a Value, path: &str) -> &'a str {
    get(object, path).as_str().unwrap_or("")
}

/// The integer at `path`; absent where it is unset or not an integer.
pub fn int(object: &Value, path: &str) -> Option<i64> {
    get(object, path).as_i64()
}

/// The items of the list at `path`, none where it is unset.
pub fn items<'a>(object: &'a Value, path: &str) -> &'a [Value] {
    get(object, path).as_array().map_or(&[], Vec::as_slice)
}

/// Returns whether the value at `path` is present and is not `null` or an empty string, list or map.
pub fn is_set(object: &Value, path: &str) -> bool {
    match get(object, path) {
        Value::Null => false,
        Value::String(s) => !s.is_empty(),
        Value::Array(a) => !a.is_empty(),
        Value::Object(o) => !o.is_empty(),
        _ => true,
    }
}

/// The items of the list in field `key` of `object`, for writing.
pub fn items_mut<'a>(object: &'a mut Value, key: &str) -> &'a mut [Value] {
    match object.as_object_mut().and_then(|map| map.get_mut(key)) {
        Some(Value::Array(items)) => items.as_mut_slice(),
        _ => &mut [],
    }
}

/// Sets a field that is absent or `null` (a Go pointer).
pub fn set_default(object: &mut Value, key: &str, value: impl Into<Value>) {
    if let Value::Object(map) = object {
        match map.get_mut(key) {
            Some(old) if old.is_null() => *old = value.into(),
            Some(_) => {}
            None => {
                map.insert(key.to_owned(), value.into());
            }
        }
    }
}

/// Sets a string field that is absent, `null` or empty (a Go string).
pub fn set_default_text(object: &mut Value, key: &str, value: &str) {
    if let Value::Object(map) = object {
        match map.get_mut(key) {
            Some(Value::String(old)) if !old.is_empty() => {}
            Some(old @ (Value::Null | Value::String(_))) => *old = value.into(),
            Some(_) => {}
            None => {
                map.insert(key.to_owned(), value.into());
            }
        }
    }
}

/// Sets an integer field that is absent, `null` or 0 (a Go integer).
pub fn set_default_int(object: &mut Value, key: &str, value: i64) {
    if let Value::Object(map) = object {
        match map.get_mut(key) {
            Some(old) if old.is_null() || old.as_i64() == Some(0) => *old = value.into(),
            Some(_) => {}
            None => {
                map.insert(key.to_owned(), value.into());
            }
        }
    }
}

/// Sets a list or map field that is absent, `null` or empty.
pub fn set_default_if_empty(object: &mut Value, key: &str, value: impl FnOnce() -> Value) {
    if !is_set(object, key) {
        set(object, key, value());
    }
}

/// Returns the object in field `key`, creating it if it is absent or `null`. Returns `None` if `object` or the field is
/// not an object.
pub fn child<'a>(object: &'a mut Value, key: &str) -> Option<&'a mut Value> {
    let map = object.as_object_mut()?;
    if map.get(key).is_none_or(Value::is_null) {
        map.insert(key.to_owned(), Value::Object(Map::new()));
    }
    map.get_mut(key).filter(|v| v.is_object())
}

/// Returns the object in field `key` for writing. Unlike [`child`], does not create it.
pub fn existing<'a>(object: &'a mut Value, key: &str) -> Option<&'a mut Value> {
    object.as_object_mut()?.get_mut(key).filter(|v| v.is_object())
}

/// Sets a field.
pub fn set(object: &mut Value, key: &str, value: impl Into<Value>) {
    if let Value::Object(map) = object {
        map.insert(key.to_owned(), value.into());
    }
}

/// Removes a field.
pub fn remove(object: &mut Value, key: &str) -> Option<Value> {
    object.as_object_mut()?.remove(key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn defaults_respect_zero_values() {
        let mut v = json!({"s": "", "n": 0, "p": 0, "z": null});
        set_default_text(&mut v, "s", "x");
        set_default_int(&mut v, "n", 5);
        set_default(&mut v, "p", 5);
        set_default(&mut v, "z", true);
        assert_eq!(v, json!({"s": "x", "n": 5, "p": 0, "z": true}));
        assert_eq!(int(&v, "n"), Some(5));
        assert_eq!(text(&v, "q.r"), "");
    }
}
