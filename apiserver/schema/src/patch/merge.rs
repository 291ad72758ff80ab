//! JSON merge patch (RFC 7386), compatible with upstream's library.
//!
//! One deviation from the RFC is kept: when a list in the patch replaces an object, the `null` members of its items are
//! preserved.

use crate::{Map, Value};

use super::numbers::NumberLiterals;
use super::{PATCH_DEPTH_MAX, PatchError};
use crate::codec::document;
use crate::gofmt::json_kind;

/// A decoded merge patch.
#[derive(Clone, Debug, PartialEq)]
pub struct MergePatch {
    fields: Map,
    numbers: NumberLiterals,
    /// Errors that `fieldValidation=Strict` rejects and `Warn` reports: `duplicate field "data.k"`.
    pub strict_errors: Vec<String>,
}

/// Decodes `patch` and applies it to `doc`.
pub fn apply(doc: &Value, patch: &[u8]) -> Result<Value, PatchError> {
    MergePatch::decode(patch)?.apply(doc.clone())
}

impl MergePatch {
    /// Decodes a patch, which must be an object.
    pub fn decode(patch: &[u8]) -> Result<Self, PatchError> {
        let bad_request = |message: String| PatchError::BadRequest(format!("error decoding patch: {message}"));
        let document = document::parse(patch).map_err(bad_request)?;
        let fields = match document.value {
            Value::Object(fields) => fields,
            Value::Null => return Err(PatchError::BadRequest("Invalid JSON Patch".to_owned())),
            other => {
                let kind = json_kind(&other);
                return Err(bad_request(format!(
                    "json: cannot unmarshal {kind} into Go value of type map[string]interface {{}}"
                )));
            }
        };

        let strict_errors = document
            .duplicates
            .iter()
            .map(|path| format!("duplicate field {path:?}"))
            .collect();
        Ok(MergePatch { fields, numbers: NumberLiterals::find(patch), strict_errors })
    }

    /// Whether the patch does nothing.
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// Serializes the patched document.
    pub fn print(&self, patched: &Value) -> Vec<u8> {
        let mut json = Vec::with_capacity(1024);
        self.numbers.print(patched, &mut json);
        json
    }

    /// Merges the patch into `doc`. Anything but an object is replaced.
    pub fn apply(&self, doc: Value) -> Result<Value, PatchError> {
        let mut fields = match doc {
            Value::Object(fields) => fields,
            _ => Map::new(),
        };
        merge(&mut fields, &self.fields, PATCH_DEPTH_MAX)?;
        Ok(Value::Object(fields))
    }
}

/// Merges `patch` into `doc`, descending at most `levels` levels.
fn merge(doc: &mut Map, patch: &Map, levels: usize) -> Result<(), PatchError> {
    let levels = levels.checked_sub(1).ok_or_else(too_deep)?;
    doc.forget_text();
    for (name, value) in patch {
        if value.is_null() {
            doc.remove(name);
            continue;
        }

        match (doc.get_mut(name), value) {
            (Some(Value::Object(current)), Value::Object(change)) => merge(current, change, levels)?,
            (Some(current @ Value::Object(_)), _) => *current = value.clone(),
            (Some(current), _) => *current = without_nulls(value),
            (None, _) => {
                doc.insert(name.clone(), without_nulls(value));
            }
        }
    }
    Ok(())
}

fn too_deep() -> PatchError {
    PatchError::BadRequest(format!("error decoding patch: {}", crate::codec::too_deep(PATCH_DEPTH_MAX)))
}

/// A copy without the `null` members of objects; `null` items of lists stay.
///
/// Recursion is bounded by the depth of the patch, which the parser checked.
fn without_nulls(value: &Value) -> Value {
    match value {
        Value::Object(fields) => Value::Object(
            fields
                .iter()
                .filter(|(_, v)| !v.is_null())
                .map(|(k, v)| (k.clone(), without_nulls(v)))
                .collect(),
        ),
        Value::Array(items) => Value::Array(items.iter().map(without_nulls).collect()),
        _ => value.clone(),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::json;
    use proptest::prelude::*;

    fn check(doc: Value, patch: &str) -> Value {
        apply(&doc, patch.as_bytes()).unwrap()
    }

    #[test]
    fn rfc_examples_apply() {
        for (doc, patch, result) in [
            (json!({"a":"b"}), r#"{"a":"c"}"#, json!({"a":"c"})),
            (json!({"a":"b"}), r#"{"b":"c"}"#, json!({"a":"b","b":"c"})),
            (json!({"a":"b"}), r#"{"a":null}"#, json!({})),
            (json!({"a":"b","b":"c"}), r#"{"a":null}"#, json!({"b":"c"})),
            (json!({"a":["b"]}), r#"{"a":"c"}"#, json!({"a":"c"})),
            (json!({"a":"c"}), r#"{"a":["b"]}"#, json!({"a":["b"]})),
            (json!({"a":{"b":"c"}}), r#"{"a":{"b":"d","c":null}}"#, json!({"a":{"b":"d"}})),
            (json!({"a":[{"b":"c"}]}), r#"{"a":[1]}"#, json!({"a":[1]})),
            (json!(["a", "b"]), r#"{"a":1}"#, json!({"a":1})),
            (json!({"e":null}), r#"{"a":1}"#, json!({"e":null,"a":1})),
            (json!([1, 2]), r#"{"a":"b","c":null}"#, json!({"a":"b"})),
            (json!({}), r#"{"a":{"bb":{"ccc":null}}}"#, json!({"a":{"bb":{}}})),
        ] {
            assert_eq!(check(doc.clone(), patch), result, "{doc} {patch}");
        }
    }

    #[test]
    fn floats_stay_as_they_were_written() {
        assert_eq!(check(json!({}), r#"{"a":51.248178375505404}"#).to_string(), r#"{"a":51.248178375505404}"#);
    }

    #[test]
    fn nulls_in_lists() {
        assert_eq!(check(json!({}), r#"{"a":[null,{"b":null,"c":1}]}"#), json!({"a":[null,{"c":1}]}));
        assert_eq!(check(json!({"a":{}}), r#"{"a":[{"b":null}]}"#), json!({"a":[{"b":null}]}));
    }

    #[test]
    fn malformed_patches_have_upstream_messages() {
        let error = |patch: &str| MergePatch::decode(patch.as_bytes()).unwrap_err().to_string();
        assert_eq!(error("null"), "Invalid JSON Patch");
        assert_eq!(error(""), "error decoding patch: unexpected end of JSON input");
        assert_eq!(
            error("[]"),
            "error decoding patch: json: cannot unmarshal array into Go value of type map[string]interface {}"
        );
        assert_matches!(
            MergePatch::decode(("{\"a\":".repeat(5000) + "1" + &"}".repeat(5000)).as_bytes()),
            Err(PatchError::BadRequest(_))
        );
    }

    #[test]
    fn duplicate_fields_are_recorded_and_the_last_one_wins() {
        let patch = MergePatch::decode(br#"{"data":{"k":"1","k":"2"},"l":[{"a":1,"a":2}]}"#).unwrap();
        assert_eq!(patch.strict_errors, [r#"duplicate field "data.k""#, r#"duplicate field "l[0].a""#]);
        assert_eq!(patch.apply(json!({})).unwrap(), json!({"data":{"k":"2"},"l":[{"a":2}]}));
    }

    fn any_json() -> impl Strategy<Value = Value> {
        let leaf =
            prop_oneof![Just(Value::Null), any::<bool>().prop_map(Value::from), any::<i8>().prop_map(Value::from)];
        leaf.prop_recursive(4, 24, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                prop::collection::btree_map("[ab]", inner, 0..4)
                    .prop_map(|map| Value::Object(map.into_iter().collect())),
            ]
        })
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            let _ = MergePatch::decode(&bytes);
        }

        #[test]
        fn applying_again_changes_nothing_more(doc in any_json(), patch in any_json()) {
            if let Ok(patch) = MergePatch::decode(patch.to_string().as_bytes()) {
                // The first time, a list that replaces an object keeps the nulls of its items.
                let twice = patch.apply(patch.apply(doc).unwrap()).unwrap();
                prop_assert_eq!(patch.apply(twice.clone()).unwrap(), twice);
            }
        }
    }
}
