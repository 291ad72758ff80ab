//! Prepares JSON for audit events: compacts it to one line, and optionally drops `metadata.managedFields`.

use kuorum_schema::Value;
use serde_json::value::RawValue;

/// Returns the document as it is recorded, or `None` if it is not valid JSON. The server's encoders write whitespace
/// only when they indent, so a single line is taken as it is.
pub fn to_recorded_json(json: &[u8], omit_managed_fields: bool) -> Option<Box<RawValue>> {
    let text = str::from_utf8(json.trim_ascii_end()).ok()?;
    if omit_managed_fields && text.contains("\"managedFields\"") {
        let mut value = kuorum_schema::codec::parse(json).ok()?;
        drop_managed_fields(&mut value);
        return serde_json::value::to_raw_value(&value).ok();
    }

    let line = if text.contains('\n') {
        String::from_utf8(compact(json)).ok()?
    } else {
        text.to_owned()
    };
    RawValue::from_string(line).ok()
}

/// Removes the whitespace between tokens. `json` must be valid.
pub fn compact(json: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(json.len());
    let mut in_string = false;
    let mut escaped = false;

    for byte in json {
        if in_string {
            in_string = escaped || *byte != b'"';
            escaped = !escaped && *byte == b'\\';
        } else if byte.is_ascii_whitespace() {
            continue;
        } else {
            in_string = *byte == b'"';
        }
        out.push(*byte);
    }
    out
}

/// Drops `managedFields` from an object, the items of a list, or the rows of a Table.
fn drop_managed_fields(value: &mut Value) {
    let drop_from = |object: &mut Value| {
        if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.remove("managedFields");
        }
    };
    drop_from(value);

    for (list, object) in [("items", None), ("rows", Some("object"))] {
        for item in value.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            match object {
                None => drop_from(item),
                Some(name) => item.get_mut(name).into_iter().for_each(drop_from),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_one_line() {
        let pretty = b"{\n  \"a\": \"x y\\\" \\\\\",\n  \"b\": [1, 2]\n}\n";
        assert_eq!(to_recorded_json(pretty, false).unwrap().get(), r#"{"a":"x y\" \\","b":[1,2]}"#);
        assert!(to_recorded_json(b"not json", false).is_none());
        assert!(to_recorded_json(b"{\"a\":1} {", false).is_none());
    }

    #[test]
    fn managed_fields_are_dropped_from_objects_lists_and_tables() {
        let table = [
            (r#"{"metadata":{"managedFields":[1],"name":"a"}}"#, r#"{"metadata":{"name":"a"}}"#),
            (r#"{"items":[{"metadata":{"managedFields":[1]}}]}"#, r#"{"items":[{"metadata":{}}]}"#),
            (r#"{"rows":[{"object":{"metadata":{"managedFields":[1]}}}]}"#, r#"{"rows":[{"object":{"metadata":{}}}]}"#),
            (r#"{"data":{"managedFields":"1"}}"#, r#"{"data":{"managedFields":"1"}}"#),
        ];
        for (given, want) in table {
            assert_eq!(to_recorded_json(given.as_bytes(), true).unwrap().get(), want);
            assert_eq!(to_recorded_json(given.as_bytes(), false).unwrap().get(), given);
        }
    }
}
