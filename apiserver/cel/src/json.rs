//! Converts CEL values to JSON, for the results of mutations and claim mappings.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_schema::Value as Json;

use crate::budget::Budget;
use crate::value::Value;

/// Values share their parts, so a cheap expression can describe an enormous or a very deep document.
const BYTES_MAX: u64 = 3 << 20;
const DEPTH_MAX: usize = 128;

impl Value<'_> {
    /// Converts the value to JSON.
    ///
    /// # Errors
    /// The value has no JSON form, is too large, or contains an `Object.x{}` at a path other than `x`.
    pub fn to_json(&self) -> Result<Json, String> {
        self.json_at(None, &Budget::new(BYTES_MAX), 0)
    }

    /// `expected_type` is the type name that an object at this path must have.
    fn json_at(&self, expected_type: Option<&str>, bytes: &Budget, depth: usize) -> Result<Json, String> {
        if bytes.spend(self.size() + 1).is_err() || depth > DEPTH_MAX {
            return Err("the value is too large".to_owned());
        }

        let no_json = || format!("a value of type {} cannot be converted to JSON", self.type_name());
        Ok(match self {
            Value::Null => Json::Null,
            Value::Bool(value) => (*value).into(),
            Value::Int(value) => (*value).into(),
            Value::Uint(value) => (*value).into(),
            // Go prints no fraction, so the value is valid in an integer field.
            Value::Double(value) if value.fract() == 0.0 && value.abs() < i64::MAX as f64 => (*value as i64).into(),
            Value::Double(value) => kuorum_schema::Number::from_f64(*value).ok_or_else(no_json)?.into(),
            Value::String(text) => (**text).into(),
            Value::Bytes(bytes) => STANDARD.encode(bytes).into(),
            Value::Time(..) | Value::Duration(_) => crate::functions::format_value(self).into(),
            Value::Optional(Some(value)) => value.json_at(expected_type, bytes, depth + 1)?,
            Value::List(items) => items
                .iter()
                .map(|item| item.json_at(expected_type, bytes, depth + 1))
                .collect::<Result<_, _>>()?,
            Value::Struct(name, _) if expected_type.is_some_and(|expected_type| expected_type != *name) => {
                let expected_type = expected_type.unwrap_or_default();
                return Err(format!(
                    "type mismatch: unexpected type name {name:?}, expected {expected_type:?}, which matches field name path from root Object type"
                ));
            }
            Value::Map(map) | Value::Struct(_, map) => {
                let mut members = kuorum_schema::Map::new();
                for (key, value) in map.entries() {
                    let Json::String(key) = key.json_at(None, bytes, depth + 1)? else {
                        return Err(no_json());
                    };

                    let inner = match self {
                        Value::Struct("JSONPatch", _) => None,
                        Value::Struct(name, _) => Some(format!("{name}.{key}")),
                        _ => expected_type.map(str::to_owned),
                    };
                    members.insert(key, value.json_at(inner.as_deref(), bytes, depth + 1)?);
                }
                Json::Object(members)
            }
            _ => return Err(no_json()),
        })
    }
}
